//! The operations of sorted sets. A range by score or by name begins at once. A rank is counted from the nearer end.

use std::ops::{Bound, Range};

use state::collection::{Member, Order, Score};

use crate::{
    collection::{Collection, Walk, index_range},
    error::Abort,
};

/// A range of a sorted set.
pub enum Span<'a> {
    /// The ranks from the first to the last, as Redis counts indexes. They count in the direction of the walk.
    Ranks(i64, i64),
    /// The scores from the lowest to the highest.
    Scores(Score, Score),
    /// The names between two bounds, in a set whose members all have the same score.
    Names(Bound<&'a [u8]>, Bound<&'a [u8]>),
    /// No member.
    Empty,
}

impl Collection<'_> {
    pub(crate) fn score(&self, name: &[u8]) -> Result<Option<Score>, Abort> {
        Ok(self.get(name)?.map(|value| Score::of_value(&value)))
    }

    /// All members, from the lowest or from the highest.
    pub(crate) fn ordered(&self, is_reverse: bool) -> Walk<'_> {
        self.scan(if is_reverse { Order::Descending(Score(u64::MAX), None) } else { Order::Ascending(Score(0), b"") })
    }

    /// The members of a range, from the lowest or from the highest.
    pub(crate) fn span<'s>(&'s self, span: &Span<'s>, is_reverse: bool) -> Result<Walk<'s>, Abort> {
        Ok(match *span {
            Span::Ranks(start, stop) => self.ranks(index_range(start, stop, self.len()), is_reverse)?,
            Span::Scores(min, max) => {
                let start = if is_reverse { Order::Descending(max, None) } else { Order::Ascending(min, b"") };
                while_within(self.scan(start), move |member| (min..=max).contains(&member.score()))
            }
            Span::Names(min, max) => self.names(min, max, is_reverse)?,
            Span::Empty => Box::new(std::iter::empty()),
        })
    }

    /// The number of members in a range. It reads them, unless the range has the whole set.
    pub(crate) fn count(&self, span: &Span<'_>) -> Result<u64, Abort> {
        let has_end = |is_reverse| -> Result<bool, Abort> {
            let first = |mut walk: Walk<'_>| walk.next().transpose().map(|member| member.map(Member::into_owned));
            Ok(first(self.span(span, is_reverse)?)? == first(self.ordered(is_reverse))?)
        };
        match *span {
            Span::Ranks(start, stop) => {
                let ranks = index_range(start, stop, self.len());
                Ok(ranks.end - ranks.start)
            }
            _ if !self.members.is_inline() && has_end(false)? && has_end(true)? => Ok(self.len()),
            _ => self.span(span, false)?.try_fold(0, |count, member| member.map(|_| count + 1)),
        }
    }

    /// Removes the members of a range, and returns their number. It removes them or writes a new set, whichever changes
    /// fewer.
    pub(crate) fn remove_span(&mut self, span: &Span<'_>) -> Result<u64, Abort> {
        let (old, count) = (self.copy(), self.count(span)?);
        let kept = old.len() - count;
        self.work.expect_changes(count.min(kept))?;
        if count <= kept {
            old.span(span, false)?.take(count as usize).try_for_each(|member| self.remove(&member?.name).map(drop))?;
            return Ok(count);
        }
        let first = old.span(span, false)?.next().transpose()?;
        self.clear();
        let below = while_within(old.ordered(false), move |member| Some(member) != first.as_ref());
        for walk in [below, old.ordered(true)] {
            for member in walk.take((kept - self.len()) as usize) {
                let member = member?;
                self.set(&member.name, &member.value)?;
            }
        }
        Ok(count)
    }

    /// The number of members below this one, which must exist.
    pub(crate) fn rank(&self, name: &[u8]) -> Result<u64, Abort> {
        for (passed, (from_lowest, from_highest)) in (0..).zip(self.ordered(false).zip(self.ordered(true))) {
            if *from_lowest?.name == *name {
                return Ok(passed);
            }
            if *from_highest?.name == *name {
                return Ok(self.len() - 1 - passed);
            }
        }
        Ok(self.len())
    }

    fn ranks(&self, ranks: Range<u64>, is_reverse: bool) -> Result<Walk<'_>, Abort> {
        let (count, after) = ((ranks.end - ranks.start) as usize, self.len() - ranks.end);
        if count == 0 || ranks.start <= after + count as u64 {
            return Ok(Box::new(skip(self.ordered(is_reverse), if count == 0 { 0 } else { ranks.start })?.take(count)));
        }
        // The range is nearer to the other end, so its first member is searched from there.
        let first = skip(self.ordered(!is_reverse), after + count as u64 - 1)?.next().transpose()?;
        let Some(first) = first else { return Ok(Box::new(std::iter::empty())) };
        let (score, name) = (first.score(), &*first.name);
        let start = if is_reverse { Order::Descending(score, Some(name)) } else { Order::Ascending(score, name) };
        Ok(Box::new(self.scan(start).take(count)))
    }

    fn names<'s>(&'s self, min: Bound<&'s [u8]>, max: Bound<&'s [u8]>, is_reverse: bool) -> Result<Walk<'s>, Abort> {
        let Some(first) = self.ordered(is_reverse).next().transpose()? else { return Ok(Box::new(std::iter::empty())) };
        let near = if is_reverse { max } else { min };
        let name = match near {
            Bound::Included(name) | Bound::Excluded(name) => Some(name),
            Bound::Unbounded => None,
        };
        let start = match is_reverse {
            true => Order::Descending(first.score(), name),
            false => Order::Ascending(first.score(), name.unwrap_or_default()),
        };
        let walk = self.scan(start).filter(move |it| !it.as_ref().is_ok_and(|it| near == Bound::Excluded(&*it.name)));
        Ok(while_within(Box::new(walk), move |member| {
            std::ops::RangeBounds::<[u8]>::contains(&(min, max), &*member.name)
        }))
    }
}

fn while_within<'a>(walk: Walk<'a>, is_within: impl Fn(&Member<'a>) -> bool + 'a) -> Walk<'a> {
    Box::new(walk.take_while(move |member| member.as_ref().map_or(true, &is_within)))
}

/// Skips members. Unlike [`Iterator::skip`], it passes an error on.
pub(crate) fn skip(mut walk: Walk<'_>, count: u64) -> Result<Walk<'_>, Abort> {
    walk.by_ref().take(usize::try_from(count).unwrap_or(usize::MAX)).try_for_each(|member| member.map(drop))?;
    Ok(walk)
}
