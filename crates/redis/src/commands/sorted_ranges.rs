//! The commands on ranges of sorted sets: by rank, by score and by name.

use std::ops::Bound;

use state::collection::{Kind::SortedSet, Score};

use super::{Args, Call, is, members::Shape};
use crate::{
    collection::{
        Collection, Walk,
        sorted::{Span, skip},
    },
    errors::Error,
    integer,
    views::Abort,
};

/// What the two ends of a range are.
#[derive(Clone, Copy, PartialEq, Eq)]
enum By {
    Rank,
    Score,
    Name,
}

impl By {
    /// What the command's name says, if anything.
    fn of(name: &[u8]) -> Option<Self> {
        let ends = [
            ("BYRANK", Self::Rank),
            ("BYSCORE", Self::Score),
            ("ZCOUNT", Self::Score),
            ("BYLEX", Self::Name),
            ("LEXCOUNT", Self::Name),
        ];
        let ends_with = |end: &str| name.len().checked_sub(end.len()).is_some_and(|at| is(&name[at..], end));
        ends.into_iter().find(|(end, _)| ends_with(end)).map(|(_, by)| by)
    }

    fn span<'a>(self, min: &'a [u8], max: &'a [u8]) -> Result<Span<'a>, Error> {
        match self {
            Self::Rank => Ok(Span::Ranks(integer::argument(min)?, integer::argument(max)?)),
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
struct Query<'a> {
    span: Span<'a>,
    is_reverse: bool,
    with_scores: bool,
    offset: i64,
    /// A negative count means all.
    count: i64,
}

impl<'a> Query<'a> {
    /// `args` begins with the two ends. Only `ZRANGE` and `ZRANGESTORE` take the kind of range and `REV` as options.
    fn parse(name: &[u8], args: Args<'a>) -> Result<Self, Error> {
        let is_store = is(name, "ZRANGESTORE");
        let is_general = is_store || is(name, "ZRANGE");
        let (mut by, mut is_reverse) = (By::of(name), is(&name[..4], "ZREV"));
        let (mut with_scores, mut offset, mut count, mut options) = (false, 0, -1, &args[2..]);
        while let [option, rest @ ..] = options {
            options = rest;
            match rest {
                [first, second, rest @ ..] if is(option, "LIMIT") => {
                    (offset, count, options) = (integer::argument(first)?, integer::argument(second)?, rest);
                }
                _ if is(option, "WITHSCORES") && !is_store => with_scores = true,
                _ if is(option, "REV") && is_general && !is_reverse => is_reverse = true,
                _ if is(option, "BYSCORE") && is_general && by.is_none() => by = Some(By::Score),
                _ if is(option, "BYLEX") && is_general && by.is_none() => by = Some(By::Name),
                _ => return Err(Error::SYNTAX),
            }
        }
        let span = match by {
            None if count != -1 => {
                return Err(Error::text(
                    "syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX",
                ));
            }
            Some(By::Name) if with_scores => {
                return Err(Error::text("syntax error, WITHSCORES not supported in combination with BYLEX"));
            }
            None => By::Rank.span(args[0], args[1])?,
            Some(by) if is_reverse => by.span(args[1], args[0])?,
            Some(by) => by.span(args[0], args[1])?,
        };
        Ok(Self { span, is_reverse, with_scores, offset: if by.is_some() { offset } else { 0 }, count })
    }

    fn run<'s>(&self, set: &'s Collection<'_>) -> Result<Walk<'s>, Abort>
    where
        'a: 's,
    {
        let Ok(offset) = u64::try_from(self.offset) else { return Ok(Box::new(std::iter::empty())) };
        let members = skip(set.span(&self.span, self.is_reverse)?, offset)?;
        Ok(Box::new(members.take(usize::try_from(self.count).unwrap_or(usize::MAX))))
    }
}

/// `ZRANGE`, `ZREVRANGE`, and their forms `BYSCORE` and `BYLEX`.
pub(super) fn range(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    let query = Query::parse(args[0], &args[2..])?;
    let (_, set) = call.open(args[1], SortedSet)?;
    call.reply_members(SortedSet, query.run(&set)?, if query.with_scores { Shape::Pairs } else { Shape::Names })
}

/// `ZRANGESTORE`
pub(super) fn store(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    let (query, key) = (Query::parse(args[0], &args[3..])?, call.key(args[1])?);
    let ((_, source), mut stored) = (call.open(args[2], SortedSet)?, call.transaction.new_collection(SortedSet)?);
    for member in query.run(&source)? {
        let member = member?;
        stored.set(&member.name, &member.value)?;
    }
    let length = stored.len();
    call.transaction.replace(&key, stored, None)?;
    call.integer(length)
}

/// `ZCOUNT` and `ZLEXCOUNT`.
pub(super) fn count(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    let span = By::of(args[0]).unwrap_or(By::Rank).span(args[2], args[3])?;
    let (_, set) = call.open(args[1], SortedSet)?;
    call.integer(set.count(&span)?)
}

/// `ZREMRANGEBYRANK`, `ZREMRANGEBYSCORE` and `ZREMRANGEBYLEX`.
pub(super) fn remove(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    let span = By::of(args[0]).unwrap_or(By::Rank).span(args[2], args[3])?;
    let count = call.change(args[1], SortedSet, |set| set.remove_span(&span))?;
    call.integer(count)
}
