//! The commands of one or two sets. [`algebra`](super::algebra) combines several.

use state::collection::Kind::Set;

use super::{
    Args, Call,
    members::{Shape, pop_count},
};
use crate::{errors::Error, views::Abort};

/// `SADD`
pub(super) fn add(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    call.check_members(&args[2..])?;
    // Adding a member again is no write, and does not disturb a `WATCH`.
    let added = call.change(args[1], Set, |set| {
        args[2..]
            .iter()
            .try_fold(0, |added, name| Ok(added + u64::from(set.get(name)?.is_none() && set.set(name, b"")?)))
    })?;
    call.integer(added)
}

/// `SMEMBERS`
pub(super) fn all(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    let (_, set) = call.open(args[1], Set)?;
    call.reply_all(&set, Shape::Set)
}

/// `SMISMEMBER`
pub(super) fn contains_each(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    let (_, set) = call.open(args[1], Set)?;
    call.reply().array(args.len() - 2);
    args[2..].iter().try_for_each(|name| call.integer(set.get(name)?.is_some()))
}

/// `SPOP`
pub(super) fn pop(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    if args.len() > 3 {
        return Err(Error::SYNTAX.into());
    }
    let count = args.get(2).map(|count| pop_count(count)).transpose()?;
    let (key, mut set) = call.open(args[1], Set)?;
    let before = set.copy();
    let popped = call.collect(Set, before.sample(count.unwrap_or(1), call.random())?)?;
    if popped.len() as u64 == set.len() {
        set.clear();
    } else {
        popped.iter().try_for_each(|member| set.remove(&member.name).map(drop))?;
    }
    call.transaction.store(&key, set)?;
    if count.is_none() {
        return call.bytes_or_null(popped.first().map(|member| &*member.name));
    }
    call.write_members(Set, &popped, Shape::Set);
    Ok(())
}

/// `SMOVE`
pub(super) fn move_member(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    let ((from, mut source), name) = (call.open(args[1], Set)?, args[3]);
    if source.is_empty() {
        return call.integer(0);
    }
    let (to, mut target) = call.open(args[2], Set)?;
    if from == to {
        return call.integer(source.get(name)?.is_some());
    }
    let is_moved = source.remove(name)?;
    if is_moved && target.get(name)?.is_none() {
        target.set(name, b"")?;
    }
    call.transaction.store(&from, source)?;
    call.transaction.store(&to, target)?;
    call.integer(is_moved)
}
