//! The operations of sorted sets. A range by score or by name begins at once. A set that has no [`Ranks`] counts a rank
//! from the nearer end.

use std::ops::{Bound, Range};

use state::collection::{Gap, Member, Order, Ranks, Score};

use crate::{
    collection::{Collection, Walk, index_range, skip},
    error::Abort,
    portion::Portion,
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

    /// As [`Collection::span`], without the first `offset` members.
    pub(crate) fn span_from<'s>(&'s self, span: &Span<'s>, offset: u64, is_reverse: bool) -> Result<Walk<'s>, Abort> {
        match if offset > 0 { self.locate(span)? } else { None } {
            Some(ranks) => {
                let ranks = if is_reverse { self.len() - ranks.end..self.len() - ranks.start } else { ranks };
                self.ranks(ranks.start.saturating_add(offset).min(ranks.end)..ranks.end, is_reverse)
            }
            None => skip(self.span(span, is_reverse)?, offset),
        }
    }

    fn index(&self) -> Result<Option<Ranks<'_>>, Abort> {
        /// A descent costs about as much as a member of this size.
        const DESCENT_BYTES: usize = 512;
        self.work.item(if self.members.is_inline() { 0 } else { DESCENT_BYTES })?;
        Ok(self.members.ranks(self.source)?)
    }

    /// The ranks of a range by score or by name, unless they must be counted.
    fn locate(&self, span: &Span<'_>) -> Result<Option<Range<u64>>, Abort> {
        let Some(index) = self.index()? else { return Ok(None) };
        let (start, end) = match *span {
            Span::Scores(min, max) => (Gap::Before(min, b""), Gap::After(max, None)),
            Span::Names(min, max) => {
                let score = self.ordered(false).next().transpose()?.map_or(Score(0), |first| first.score());
                if index.of(Gap::After(score, None))? < self.len() {
                    return Ok(None);
                }
                let gap = |bound, is_end| match (bound, is_end) {
                    (Bound::Unbounded, _) => Gap::Rank(if is_end { u64::MAX } else { 0 }),
                    (Bound::Included(name), false) | (Bound::Excluded(name), true) => Gap::Before(score, name),
                    (Bound::Excluded(name), false) | (Bound::Included(name), true) => Gap::After(score, Some(name)),
                };
                (gap(min, false), gap(max, true))
            }
            Span::Ranks(..) | Span::Empty => return Ok(None),
        };
        let start = index.of(start)?;
        Ok(Some(start..index.of(end)?.max(start)))
    }

    /// The number of members in a range.
    pub(crate) fn count(&self, span: &Span<'_>) -> Result<u64, Abort> {
        if let Some(ranks) = self.locate(span)? {
            return Ok(ranks.end - ranks.start);
        }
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

    /// Removes a portion of a range. Its ranks count as before the first portion.
    pub(crate) fn remove_portion(&mut self, span: &Span<'_>, portion: &mut Portion) -> Result<(), Abort> {
        let (old, removed) = (self.copy(), portion.removed());
        let members = if let Span::Ranks(start, stop) = *span {
            let Range { start, end } = index_range(start, stop, old.len() + removed);
            let end = end.saturating_sub(removed);
            old.ranks(start.min(end)..end, false)?
        } else {
            old.span(span, false)?
        };
        for member in members {
            match member? {
                member if portion.take(member.name.len()) => self.remove(&member.name)?,
                _ => break,
            };
        }
        Ok(())
    }

    /// The number of members below this one, which must exist.
    pub(crate) fn rank(&self, score: Score, name: &[u8]) -> Result<u64, Abort> {
        if let Some(index) = self.index()? {
            return Ok(index.of(Gap::Before(score, name))?);
        }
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
        if let Some(index) = self.index()? {
            let gap = Gap::Rank(if is_reverse { self.len() - ranks.start } else { ranks.start });
            return Ok(Box::new(self.counted(index.members(gap, is_reverse)?).take(count)));
        }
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
