//! The commands on ranges of sorted sets: by rank, by score and by name.

use std::ops::Bound;

use resp::reply::Sink;
use state::{
    collection::{Kind::SortedSet, Score},
    kv::Key,
};

use super::{Op, Order, Parsed, spans::Span};
use crate::{
    arguments::{Args, integer},
    collection::{Collection, Walk},
    error::{Abort, Done, Error},
    members::{Shape, reply_members},
    options::Options,
    transaction::Transaction,
};

const LIMIT_BY_RANK: &str = "syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX";
const SCORES_BY_NAME: &str = "syntax error, WITHSCORES not supported in combination with BYLEX";

/// `ZRANGE key start stop [BYSCORE | BYLEX] [REV] [LIMIT offset count] [WITHSCORES]`, and its older forms, whose names have
/// `fixed` the kind of range and the order.
pub(crate) fn range(args: Args<'_>, fixed: Option<(By, Order)>) -> Parsed<'_> {
    Query::parse(&args[2..], fixed, false).map(Op::Range)
}

/// `ZRANGESTORE destination source start stop [BYSCORE | BYLEX] [REV] [LIMIT offset count]`
pub(crate) fn store(args: Args<'_>) -> Parsed<'_> {
    Ok(Op::Store(args[2], Query::parse(&args[3..], None, true)?))
}

/// `<ZCOUNT | ZLEXCOUNT> key min max`
pub(crate) fn count(args: Args<'_>, by: By) -> Parsed<'_> {
    by.span(args[2], args[3]).map(Op::Count)
}

/// `<ZREMRANGEBYRANK | ZREMRANGEBYSCORE | ZREMRANGEBYLEX> key min max`
pub(crate) fn remove(args: Args<'_>, by: By) -> Parsed<'_> {
    by.span(args[2], args[3]).map(Op::Remove)
}

/// What the two ends of a range are.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum By {
    Rank,
    Score,
    Name,
}

impl By {
    fn span<'a>(self, min: &'a [u8], max: &'a [u8]) -> Result<Span<'a>, Error> {
        match self {
            Self::Rank => Ok(Span::Ranks(integer(min)?, integer(max)?)),
            Self::Score => {
                let ends = score_bound(min, 1).zip(score_bound(max, -1));
                ends.map(|(min, max)| Span::Scores(min, max)).ok_or(Error::text("min or max is not a float"))
            }
            Self::Name => match name_bound(min).zip(name_bound(max)) {
                None => Err(Error::text("min or max not valid string range item")),
                Some(_) if min == b"+" || max == b"-" => Ok(Span::Empty),
                Some((min, max)) => Ok(Span::Names(min, max)),
            },
        }
    }
}

/// Parses an end of a range of scores. One that is excluded by `(` is moved inwards by `step`.
fn score_bound(text: &[u8], step: i64) -> Option<Score> {
    let (text, step) = text.strip_prefix(b"(").map_or((text, 0), |rest| (rest, step));
    // Redis reads these with `strtod`, which takes an empty text for 0 and skips leading spaces.
    let number: f64 = if text.is_empty() { 0.0 } else { str::from_utf8(text).ok()?.trim_start().parse().ok()? };
    (!number.is_nan()).then(|| Score(Score::new(number).0.wrapping_add_signed(step)))
}

fn name_bound(text: &[u8]) -> Option<Bound<&[u8]>> {
    match text {
        b"-" | b"+" => Some(Bound::Unbounded),
        [b'[', name @ ..] => Some(Bound::Included(name)),
        [b'(', name @ ..] => Some(Bound::Excluded(name)),
        _ => None,
    }
}

/// The arguments of `ZRANGE` and its older forms.
pub struct Query<'a> {
    span: Span<'a>,
    is_reverse: bool,
    with_scores: bool,
    offset: i64,
    /// A negative count means all.
    count: i64,
}

impl<'a> Query<'a> {
    /// `args` begins with the two ends. `fixed` is what the older forms say in their names, and the others in options.
    fn parse(args: Args<'a>, fixed: Option<(By, Order)>, is_store: bool) -> Result<Self, Error> {
        let (is_general, mut by) = (fixed.is_none(), fixed.map(|(by, _)| by).filter(|by| *by != By::Rank));
        let mut is_reverse = fixed.is_some_and(|(_, order)| order == Order::Descending);
        let (mut with_scores, mut offset, mut count, mut options) = (false, 0, -1, Options::new(&args[2..]));
        while options.advance() {
            match options.name() {
                b"LIMIT" if options.has(2) => {
                    (offset, count) = (integer(options.value()?)?, integer(options.value()?)?)
                }
                b"WITHSCORES" if !is_store => with_scores = true,
                b"REV" if is_general && !is_reverse => is_reverse = true,
                b"BYSCORE" if is_general && by.is_none() => by = Some(By::Score),
                b"BYLEX" if is_general && by.is_none() => by = Some(By::Name),
                _ => return Err(Error::SYNTAX),
            }
        }
        let span = match by {
            None if count != -1 => return Err(Error::text(LIMIT_BY_RANK)),
            Some(By::Name) if with_scores => return Err(Error::text(SCORES_BY_NAME)),
            None => By::Rank.span(args[0], args[1])?,
            Some(by) if is_reverse => by.span(args[1], args[0])?,
            Some(by) => by.span(args[0], args[1])?,
        };
        Ok(Self { span, is_reverse, with_scores, offset: if by.is_some() { offset } else { 0 }, count })
    }

    fn members<'s>(&self, set: &'s Collection<'_>) -> Result<Walk<'s>, Abort>
    where
        'a: 's,
    {
        let Ok(offset) = u64::try_from(self.offset) else { return Ok(Box::new(std::iter::empty())) };
        let members = set.span_from(&self.span, offset, self.is_reverse)?;
        Ok(Box::new(members.take(usize::try_from(self.count).unwrap_or(usize::MAX))))
    }

    pub(super) fn reply(&self, set: &Collection<'_>, tx: &Transaction<'_>, reply: &mut dyn Sink) -> Done {
        let shape = if self.with_scores { Shape::Pairs } else { Shape::Names };
        reply_members(SortedSet, self.members(set)?, shape, tx, reply)
    }

    /// Stores the range of one set as another, and returns its length.
    pub(super) fn store(&self, from: &Key, to: &Key, tx: &mut Transaction<'_>) -> Result<u64, Abort> {
        let (source, mut stored) = (tx.open(from, SortedSet)?, tx.new_collection(SortedSet)?);
        for member in self.members(&source)? {
            let member = member?;
            stored.set(&member.name, &member.value)?;
        }
        let length = stored.len();
        tx.replace(to, stored, None, "zrangestore").map(|()| length)
    }
}
