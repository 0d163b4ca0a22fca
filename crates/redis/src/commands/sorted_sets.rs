//! The commands on single members of sorted sets. [`sorted_ranges`](super::sorted_ranges) has those on ranges.

use state::collection::{Kind::SortedSet, Member, Score};

use super::{
    Args, Call, is,
    members::{Shape, pop_count},
};
use crate::{collection::Collection, errors::Error, views::Abort};

/// Parses a floating-point number as Redis does: infinity is allowed, but NaN and numbers beyond a double's range are not.
pub(super) fn number(text: &[u8]) -> Option<f64> {
    let text = str::from_utf8(text).ok()?;
    let (number, mantissa) = (text.parse::<f64>().ok()?, text.split(['e', 'E']).next()?);
    let is_out_of_range =
        (number.is_infinite() || number == 0.0) && mantissa.contains(|digit| ('1'..='9').contains(&digit));
    (!number.is_nan() && !is_out_of_range).then_some(number)
}

/// The options of `ZADD`.
#[derive(Default)]
struct Add {
    if_absent: bool,
    if_present: bool,
    if_greater: bool,
    if_less: bool,
    counts_changes: bool,
    increments: bool,
}

impl Add {
    /// Returns the options, and the arguments after them.
    fn parse(mut args: Args<'_>) -> Result<(Self, Args<'_>), Error> {
        let mut add = Self::default();
        while let [option, rest @ ..] = args {
            let flags = [
                ("NX", &mut add.if_absent),
                ("XX", &mut add.if_present),
                ("GT", &mut add.if_greater),
                ("LT", &mut add.if_less),
                ("CH", &mut add.counts_changes),
                ("INCR", &mut add.increments),
            ];
            let Some((_, flag)) = flags.into_iter().find(|(name, _)| is(option, name)) else { break };
            (*flag, args) = (true, rest);
        }
        if args.is_empty() || args.len() % 2 == 1 {
            Err(Error::SYNTAX)
        } else if add.if_absent && add.if_present {
            Err(Error::text("XX and NX options at the same time are not compatible"))
        } else if [add.if_absent, add.if_greater, add.if_less].into_iter().filter(|flag| *flag).count() > 1 {
            Err(Error::text("GT, LT, and/or NX options at the same time are not compatible"))
        } else if add.increments && args.len() > 2 {
            Err(Error::text("INCR option supports a single increment-element pair"))
        } else {
            Ok((add, args))
        }
    }

    /// Sets one member, unless an option forbids it. Returns its score, and whether it counts in the reply.
    fn apply(&self, set: &mut Collection<'_>, name: &[u8], given: f64) -> Result<Option<(Score, bool)>, Abort> {
        let old = set.score(name)?;
        if if old.is_some() { self.if_absent } else { self.if_present } {
            return Ok(None);
        }
        let number = old.filter(|_| self.increments).map_or(given, |old| old.number() + given);
        if number.is_nan() {
            return Err(Error::text("resulting score is not a number (NaN)").into());
        }
        let new = Score::new(number);
        if old.is_some_and(|old| (self.if_greater && new <= old) || (self.if_less && new >= old)) {
            return Ok(None);
        }
        if old != Some(new) {
            set.set(name, &new.value())?;
        }
        Ok(Some((new, old.is_none() || (self.counts_changes && old != Some(new)))))
    }
}

/// `ZADD` and `ZINCRBY`.
pub(super) fn add(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    let (mut add, pairs) = Add::parse(&args[2..])?;
    add.increments |= is(args[0], "ZINCRBY");
    call.check_members(pairs)?;
    let pairs = pairs.chunks(2).map(|pair| Some((number(pair[0])?, pair[1])));
    let pairs = pairs.collect::<Option<Vec<_>>>().ok_or(Error::NOT_A_FLOAT)?;
    let (count, last) = call.change(args[1], SortedSet, |set| {
        pairs.iter().try_fold((0, None), |(count, _), (number, name)| {
            let (score, counts) = add.apply(set, name, *number)?.unzip();
            Ok((count + u64::from(counts == Some(true)), score))
        })
    })?;
    if add.increments { reply_score(call, last) } else { call.integer(count) }
}

fn reply_score(call: &mut Call<'_>, score: Option<Score>) -> Result<(), Abort> {
    match score {
        Some(score) => call.reply().double(score.number()),
        None => call.reply().null(),
    }
    Ok(())
}

/// `ZSCORE` and `ZMSCORE`.
pub(super) fn score(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    let (_, set) = call.open(args[1], SortedSet)?;
    if is(args[0], "ZMSCORE") {
        call.reply().array(args.len() - 2);
    }
    args[2..].iter().try_for_each(|name| reply_score(call, set.score(name)?))
}

/// `ZRANK` and `ZREVRANK`.
pub(super) fn rank(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    let is_reverse = is(args[0], "ZREVRANK");
    let with_score = match &args[3..] {
        [] => false,
        [option] if is(option, "WITHSCORE") => true,
        [_] => return Err(Error::SYNTAX.into()),
        _ => return Err(Error::arity(if is_reverse { "zrevrank" } else { "zrank" }).into()),
    };
    let (_, set) = call.open(args[1], SortedSet)?;
    let Some(score) = set.score(args[2])? else {
        if with_score {
            call.reply().null_array()
        } else {
            call.reply().null()
        }
        return Ok(());
    };
    let rank = set.rank(args[2])?;
    let rank = if is_reverse { set.len() - 1 - rank } else { rank };
    if !with_score {
        return call.integer(rank);
    }
    call.reply().array(2);
    call.integer(rank)?;
    reply_score(call, Some(score))
}

/// `ZPOPMIN` and `ZPOPMAX`.
pub(super) fn pop(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    if args.len() > 3 {
        return Err(Error::SYNTAX.into());
    }
    let count = args.get(2).map(|count| pop_count(count)).transpose()?;
    let (key, mut set) = call.open(args[1], SortedSet)?;
    let popped = take(call, &mut set, is(args[0], "ZPOPMAX"), count.unwrap_or(1))?;
    call.transaction.store(&key, set)?;
    call.write_members(SortedSet, &popped, if count.is_some() { Shape::Pairs } else { Shape::Flat });
    Ok(())
}

/// Removes up to `count` members with the lowest or the highest scores.
pub(super) fn take(
    call: &Call<'_>,
    set: &mut Collection<'_>,
    is_max: bool,
    count: u64,
) -> Result<Vec<Member<'static>>, Abort> {
    let members = set.ordered(is_max).take(count.min(set.len()) as usize).map(|member| member.map(Member::into_owned));
    let popped = call.collect(SortedSet, members)?;
    if popped.len() as u64 == set.len() {
        set.clear();
    } else {
        popped.iter().try_for_each(|member| set.remove(&member.name).map(drop))?;
    }
    Ok(popped)
}
