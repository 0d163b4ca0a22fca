//! The commands of hashes.

use state::collection::Kind::Hash;

use super::{Args, Call, is, members::Shape};
use crate::{decimal::Decimal, errors::Error, integer, views::Abort};

/// `HSET` and `HMSET`.
pub(super) fn set(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    let is_old = is(args[0], "HMSET");
    let (pairs, []) = args[2..].as_chunks() else {
        return Err(Error::arity(if is_old { "hmset" } else { "hset" }).into());
    };
    call.check_members(&args[2..])?;
    let added = call.change(args[1], Hash, |hash| {
        pairs.iter().try_fold(0, |added, [field, value]| Ok(added + u64::from(hash.set(field, value)?)))
    })?;
    if is_old { call.ok() } else { call.integer(added) }
}

/// `HSETNX`
pub(super) fn set_if_absent(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    call.check_members(&args[2..])?;
    let is_set = call.change(args[1], Hash, |hash| Ok(hash.get(args[2])?.is_none() && hash.set(args[2], args[3])?))?;
    call.integer(is_set)
}

/// `HGET`
pub(super) fn get(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    let (_, hash) = call.open(args[1], Hash)?;
    call.bytes_or_null(hash.get(args[2])?.as_deref())
}

/// `HMGET`
pub(super) fn get_many(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    let ((_, hash), start) = (call.open(args[1], Hash)?, call.out.len());
    call.reply().array(args.len() - 2);
    for field in &args[2..] {
        call.bytes_or_null(hash.get(field)?.as_deref())?;
        call.check_reply_bytes(start)?;
    }
    Ok(())
}

/// `HGETALL`, `HKEYS` and `HVALS`.
pub(super) fn all(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    let shape = match args[0][1].to_ascii_lowercase() {
        b'k' => Shape::Names,
        b'v' => Shape::Values,
        _ => Shape::Map,
    };
    let (_, hash) = call.open(args[1], Hash)?;
    call.reply_all(&hash, shape)
}

/// `HSTRLEN`
pub(super) fn value_length(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    let (_, hash) = call.open(args[1], Hash)?;
    call.integer(hash.get(args[2])?.map_or(0, |value| value.len()))
}

/// `HINCRBY`
pub(super) fn increment(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    let delta = integer::argument(args[3])?;
    call.check_members(&args[2..3])?;
    let sum = call.change(args[1], Hash, |hash| {
        let old = hash.get(args[2])?.map_or(Some(0), |old| integer::parse(&old));
        let sum = old.ok_or(Error::text("hash value is not an integer"))?.checked_add(delta).ok_or(Error::OVERFLOW)?;
        hash.set(args[2], sum.to_string().as_bytes()).map(|_| sum)
    })?;
    call.integer(sum)
}

/// `HINCRBYFLOAT`
pub(super) fn increment_by_fraction(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    let delta = Decimal::parse(args[3]).ok_or(Error::NOT_A_FLOAT)?;
    if matches!(delta, Decimal::Double(delta) if delta.is_infinite()) {
        return Err(Error::text("value is NaN or Infinity").into());
    }
    call.check_members(&args[2..3])?;
    let sum = call.change(args[1], Hash, |hash| {
        let old = Decimal::parse(hash.get(args[2])?.as_deref().unwrap_or(b"0"));
        let sum = old.ok_or(Error::text("hash value is not a float"))?.plus(delta);
        let sum = sum.ok_or(Error::text("increment would produce NaN or Infinity"))?.to_text();
        hash.set(args[2], sum.as_bytes()).map(|_| sum)
    })?;
    call.bytes_or_null(Some(sum.as_bytes()))
}
