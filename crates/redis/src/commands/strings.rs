//! Commands on the string value of one key: `GET`, `SET`, `APPEND` and the like.

use state::{
    command::{self, Write},
    kv::Value,
};

use super::{
    Answer, Args, Call, Plain, is, key,
    options::{Condition, Expiry, Options, Unit},
};
use crate::{errors::Error, integer, store, views::Abort};

/// Redis's limit on the string that `SETRANGE` produces, in bytes.
const STRING_BYTES_MAX: i64 = 512 << 20;

pub(super) fn get(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    let entry = call.transaction.get_string(&call.key(args[1])?)?;
    call.bytes_or_null(entry.as_ref().map(|entry| entry.value()))
}

pub(super) fn set(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    let (key, value) = (call.key(args[1])?, call.value(args[2])?);
    let options = Options::of_set(&args[3..])?;
    let needs_old = options.returns_old || options.condition != Condition::Always || options.expiry == Expiry::Kept;
    let needs_string = options.returns_old || matches!(options.condition, Condition::Equals(_) | Condition::Differs(_));
    let old = match (needs_string, needs_old) {
        (true, _) => call.transaction.get_string(&key)?,
        (false, true) => call.transaction.get(&key)?,
        (false, false) => None,
    };
    let expires_at_ms = match options.expiry {
        Expiry::Unsaid | Expiry::Removed => None,
        Expiry::Kept => old.as_ref().and_then(|old| old.expires_at_ms),
        Expiry::At(unit, time) => Some(unit.positive(time, call.origin_ms(unit)?, "set")?),
    };
    let holds = options.condition.holds(old.as_ref().map(|old| old.value()));
    if holds {
        call.transaction.put(key, value, expires_at_ms)?;
    }
    match (options.returns_old, holds) {
        (true, _) => call.bytes_or_null(old.as_ref().map(|old| old.value())),
        (false, true) => call.ok(),
        (false, false) => call.bytes_or_null(None),
    }
}

/// Translates `SET` into a single write. Returns `None` for the options that must read the key or the clock first:
/// `GET`, `IFNE`, `EXAT` and `PXAT`.
pub(super) fn set_as_write(args: Args<'_>, value_bytes_max: usize) -> Result<Option<Plain>, Error> {
    let (key, value) = (key(args[1], value_bytes_max)?, Value::new(args[2], value_bytes_max)?);
    let options = Options::of_set(&args[3..])?;
    let condition = match options.condition {
        Condition::Always => command::Condition::Always,
        Condition::Absent => command::Condition::Absent,
        Condition::Exists => store::exists(),
        Condition::Equals(expected) => command::Condition::ValueIs(Value::new(expected, usize::MAX)?),
        Condition::Differs(_) => return Ok(None),
    };
    let expiry = match options.expiry {
        _ if options.returns_old => return Ok(None),
        Expiry::Unsaid | Expiry::Removed => None,
        Expiry::Kept => Some(command::Expiry::Kept),
        Expiry::At(unit, time) => match time_to_live_ms(unit, time, "set")? {
            Some(ttl_ms) => Some(command::Expiry::After(ttl_ms)),
            None => return Ok(None),
        },
    };
    Ok(Some(Plain { write: Write::Put { key, value, condition, expiry }, answer: Answer::OkOrNull }))
}

/// Parses an expiry argument into a TTL in milliseconds. Returns `None` for an absolute time, whose TTL depends on the
/// clock.
fn time_to_live_ms(unit: Unit, time: &[u8], command: &str) -> Result<Option<u64>, Error> {
    /// Later than any real time. It stands in for the current time in the overflow check.
    const LATEST_MS: i64 = 1 << 50;
    let ttl_ms = unit.positive(time, LATEST_MS, command)?;
    Ok((!unit.is_absolute).then(|| ttl_ms - LATEST_MS.cast_unsigned()))
}

pub(super) fn set_if_absent(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    let (key, value) = (call.key(args[1])?, call.value(args[2])?);
    let is_absent = call.transaction.get(&key)?.is_none();
    if is_absent {
        call.transaction.put(key, value, None)?;
    }
    call.integer(i64::from(is_absent))
}

pub(super) fn set_if_absent_as_write(args: Args<'_>, value_bytes_max: usize) -> Result<Option<Plain>, Error> {
    let (key, value) = (key(args[1], value_bytes_max)?, Value::new(args[2], value_bytes_max)?);
    let write = Write::put(key, value, command::Condition::Absent);
    Ok(Some(Plain { write, answer: Answer::OneOrZero }))
}

/// `SETEX` and `PSETEX`.
pub(super) fn set_expiring(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    let (unit, name) = unit_of_set(args);
    let at_ms = unit.positive(args[2], call.origin_ms(unit)?, name)?;
    let (key, value) = (call.key(args[1])?, call.value(args[3])?);
    call.transaction.put(key, value, Some(at_ms))?;
    call.ok()
}

pub(super) fn set_expiring_as_write(args: Args<'_>, value_bytes_max: usize) -> Result<Option<Plain>, Error> {
    let (unit, name) = unit_of_set(args);
    let Some(ttl_ms) = time_to_live_ms(unit, args[2], name)? else { return Ok(None) };
    let (key, value) = (key(args[1], value_bytes_max)?, Value::new(args[3], value_bytes_max)?);
    let expiry = Some(command::Expiry::After(ttl_ms));
    let write = Write::Put { key, value, condition: command::Condition::Always, expiry };
    Ok(Some(Plain { write, answer: Answer::OkOrNull }))
}

fn unit_of_set(args: Args<'_>) -> (Unit, &'static str) {
    let in_ms = is(args[0], "PSETEX");
    (Unit { in_ms, is_absolute: false }, if in_ms { "psetex" } else { "setex" })
}

pub(super) fn get_and_set(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    let (key, value) = (call.key(args[1])?, call.value(args[2])?);
    let old = call.transaction.get_string(&key)?;
    call.transaction.put(key, value, None)?;
    call.bytes_or_null(old.as_ref().map(|old| old.value()))
}

pub(super) fn get_and_delete(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    let key = call.key(args[1])?;
    let old = call.transaction.get_string(&key)?;
    call.transaction.delete(&key)?;
    call.bytes_or_null(old.as_ref().map(|old| old.value()))
}

/// `GETEX`: returns the value, and optionally changes the key's expiry.
pub(super) fn get_and_expire(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    let key = call.key(args[1])?;
    let options = Options::of_getex(&args[2..])?;
    let Some(entry) = call.transaction.get_string(&key)? else { return call.bytes_or_null(None) };
    match options.expiry {
        Expiry::Unsaid | Expiry::Kept => {}
        Expiry::Removed if entry.expires_at_ms.is_none() => {}
        Expiry::Removed => call.transaction.expire(&key, None)?,
        Expiry::At(unit, time) => {
            let at_ms = unit.positive(time, call.origin_ms(unit)?, "getex")?;
            call.transaction.expire(&key, Some(at_ms))?;
        }
    }
    call.bytes_or_null(Some(entry.value()))
}

pub(super) fn append(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    let key = call.key(args[1])?;
    let old = call.transaction.get_string(&key)?;
    let (value, expires_at_ms) = old.as_ref().map_or((&b""[..], None), |old| (old.value(), old.expires_at_ms));
    let value = call.value([value, args[2]].concat())?;
    let length = value.as_bytes().len();
    call.transaction.put(key, value, expires_at_ms)?;
    call.integer(length)
}

pub(super) fn length(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    let entry = call.transaction.get_string(&call.key(args[1])?)?;
    call.integer(entry.map_or(0, |entry| entry.value().len()))
}

pub(super) fn get_range(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    let (start, end) = (integer::argument(args[2])?, integer::argument(args[3])?);
    let entry = call.transaction.get_string(&call.key(args[1])?)?;
    let value = entry.as_ref().map_or(&b""[..], |entry| entry.value());
    call.reply().bytes(range(value, start, end));
    Ok(())
}

/// The substring for `GETRANGE`. Both offsets are inclusive, and negative offsets count from the end.
fn range(value: &[u8], start: i64, end: i64) -> &[u8] {
    let length = i64::try_from(value.len()).unwrap_or(i64::MAX);
    if start < 0 && end < 0 && start > end {
        return &[];
    }
    let from_begin = |at: i64| if at < 0 { at.saturating_add(length).max(0) } else { at };
    let (start, end) = (from_begin(start), from_begin(end).min(length - 1));
    if start > end { &[] } else { &value[start.unsigned_abs() as usize..=end.unsigned_abs() as usize] }
}

pub(super) fn set_range(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    let (key, offset, part) = (call.key(args[1])?, integer::argument(args[2])?, args[3]);
    if offset < 0 {
        return Err(Error::invalid("offset is out of range".to_owned()).into());
    }
    let old = call.transaction.get_string(&key)?;
    let (value, expires_at_ms) = old.as_ref().map_or((&b""[..], None), |old| (old.value(), old.expires_at_ms));
    if part.is_empty() {
        return call.integer(value.len());
    }
    let end = offset.saturating_add(i64::try_from(part.len()).unwrap_or(i64::MAX));
    if end > STRING_BYTES_MAX {
        let text = "string exceeds maximum allowed size (proto-max-bulk-len)";
        return Err(Error::invalid(text.to_owned()).into());
    }
    let (start, end) = (offset.unsigned_abs() as usize, end.unsigned_abs() as usize);
    if end > call.value_bytes_max() {
        return Err(state::kv::Invalid::ValueTooLarge.into());
    }
    let mut value = value.to_vec();
    value.resize(value.len().max(end), 0);
    value[start..end].copy_from_slice(part);
    let length = value.len();
    let value = call.value(value)?;
    call.transaction.put(key, value, expires_at_ms)?;
    call.integer(length)
}

/// `DELEX`: deletes the key, optionally only if its value equals (`IFEQ`) or differs from (`IFNE`) the argument.
pub(super) fn delete_if(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    let key = call.key(args[1])?;
    let condition = match args {
        [_, _] => None,
        [_, _, name, value] => Some((*name, *value)),
        _ => return Err(Error::arity("delex").into()),
    };
    // Redis validates the condition only if the key exists.
    let Some(entry) = call.transaction.get(&key)? else { return call.integer(0) };
    let holds = match condition {
        None => true,
        Some(_) if entry.members().is_some() => {
            return Err(Error::text("Key should be of string type if conditions are specified").into());
        }
        Some((name, value)) if is(name, "IFEQ") => entry.value() == value,
        Some((name, value)) if is(name, "IFNE") => entry.value() != value,
        Some(_) => return Err(Error::invalid("Invalid condition. Use IFEQ or IFNE".to_owned()).into()),
    };
    if holds {
        call.transaction.delete(&key)?;
    }
    call.integer(i64::from(holds))
}

pub(super) fn delete_if_equal(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    let key = call.key(args[1])?;
    let is_equal = call.transaction.get_string(&key)?.is_some_and(|entry| entry.value() == args[2]);
    if is_equal {
        call.transaction.delete(&key)?;
    }
    call.integer(i64::from(is_equal))
}
