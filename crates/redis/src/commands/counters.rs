//! Counter commands: `INCR`, `DECR`, `INCRBY`, `DECRBY` and `INCRBYFLOAT`.

use state::command::{Counter, Write};

use super::{Answer, Args, Call, Plain, key};
use crate::{decimal::Decimal, errors::Error, integer, views::Abort};

/// `INCR` and `INCRBY`.
pub(super) fn increment(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    add(call, args[1], up(args)?)
}

pub(super) fn increment_as_write(args: Args<'_>, value_bytes_max: usize) -> Result<Option<Plain>, Error> {
    add_as_write(args[1], up(args)?, value_bytes_max)
}

/// `DECR` and `DECRBY`.
pub(super) fn decrement(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    add(call, args[1], down(args)?)
}

pub(super) fn decrement_as_write(args: Args<'_>, value_bytes_max: usize) -> Result<Option<Plain>, Error> {
    add_as_write(args[1], down(args)?, value_bytes_max)
}

fn up(args: Args<'_>) -> Result<i64, Error> {
    args.get(2).map_or(Ok(1), |delta| integer::argument(delta))
}

fn down(args: Args<'_>) -> Result<i64, Error> {
    up(args)?.checked_neg().ok_or_else(|| Error::invalid("decrement would overflow".to_owned()))
}

fn add_as_write(name: &[u8], delta: i64, value_bytes_max: usize) -> Result<Option<Plain>, Error> {
    let write = Write::Add { key: key(name, value_bytes_max)?, delta, counter: Counter::Signed };
    Ok(Some(Plain { write, answer: Answer::Sum }))
}

fn add(call: &mut Call<'_>, key: &[u8], delta: i64) -> Result<(), Abort> {
    let key = call.key(key)?;
    let old = call.transaction.get_string(&key)?;
    let value = old.as_ref().map_or(Ok(0), |old| integer::argument(old.value()))?;
    let sum = value.checked_add(delta).ok_or(Error::OVERFLOW)?;
    let value = call.value(sum.to_string())?;
    call.transaction.put(key, value, old.and_then(|old| old.expires_at_ms))?;
    call.integer(sum)
}

pub(super) fn increment_by_fraction(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    let (key, delta) = (call.key(args[1])?, Decimal::parse(args[2]).ok_or(Error::NOT_A_FLOAT)?);
    let old = call.transaction.get_string(&key)?;
    let value = old.as_ref().map_or(&b"0"[..], |old| old.value());
    let sum = Decimal::parse(value).ok_or(Error::NOT_A_FLOAT)?.plus(delta);
    let sum = sum.ok_or_else(|| Error::invalid("increment would produce NaN or Infinity".to_owned()))?.to_text();
    let value = call.value(sum.as_bytes())?;
    call.transaction.put(key, value, old.and_then(|old| old.expires_at_ms))?;
    call.reply().bytes(sum.as_bytes());
    Ok(())
}
