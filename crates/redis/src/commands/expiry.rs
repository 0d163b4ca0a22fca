//! When keys expire.

use super::{Args, Call, is, options::Unit};
use crate::{errors::Error, views::Abort};

impl Call<'_> {
    /// The store's time from which a unit counts: now, or the Unix epoch by this node's wall clock.
    pub(super) fn origin_ms(&self, unit: Unit) -> Result<i64, Abort> {
        // This asks for a view, and the node knows the store's time only once it has one.
        let now_ms = self.transaction.now_ms()?;
        if unit.is_absolute {
            Ok(self.redis.service.unix_offset_ms(self.transaction.database)?.saturating_neg())
        } else {
            Ok(i64::try_from(now_ms).unwrap_or(i64::MAX))
        }
    }
}

/// `EXPIRE`, `PEXPIRE`, `EXPIREAT` and `PEXPIREAT`. A time that has passed deletes the key, and counts as set.
pub(super) fn expire(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    let only = Only::parse(&args[3..])?;
    let units = [("expire", false, false), ("pexpire", true, false), ("expireat", false, true)];
    let found = units.into_iter().find(|(name, ..)| is(args[0], name));
    let (name, in_ms, is_absolute) = found.unwrap_or(("pexpireat", true, true));
    let unit = Unit { in_ms, is_absolute };
    let at_ms = unit.moment(args[2], call.origin_ms(unit)?, name)?;
    let key = call.key(args[1])?;
    let entry = call.transaction.get(&key)?;
    let is_set = entry.is_some_and(|entry| only.allows(entry.expires_at_ms, at_ms));
    if is_set {
        call.transaction.expire(&key, Some(at_ms))?;
    }
    call.integer(i64::from(is_set))
}

/// On which former expiry the new one depends.
#[derive(Clone, Copy, Debug, Default)]
struct Only {
    /// `NX`
    if_none: bool,
    /// `XX`
    if_any: bool,
    /// `GT`
    if_later: bool,
    /// `LT`
    if_earlier: bool,
}

impl Only {
    fn parse(options: Args<'_>) -> Result<Self, Error> {
        let mut only = Self::default();
        for option in options {
            let flags = [
                ("NX", &mut only.if_none),
                ("XX", &mut only.if_any),
                ("GT", &mut only.if_later),
                ("LT", &mut only.if_earlier),
            ];
            match flags.into_iter().find(|(name, _)| is(option, name)) {
                Some((_, flag)) => *flag = true,
                None => {
                    return Err(Error::invalid(format!("Unsupported option {}", String::from_utf8_lossy(option))));
                }
            }
        }
        let Self { if_none, if_any, if_later, if_earlier } = only;
        if if_none && (if_any || if_later || if_earlier) {
            let text = "NX and XX, GT or LT options at the same time are not compatible";
            return Err(Error::invalid(text.to_owned()));
        }
        if if_later && if_earlier {
            return Err(Error::invalid("GT and LT options at the same time are not compatible".to_owned()));
        }
        Ok(only)
    }

    /// A key without an expiry counts as one that never ends.
    fn allows(self, before_ms: Option<u64>, at_ms: u64) -> bool {
        !(self.if_none && before_ms.is_some()
            || self.if_any && before_ms.is_none()
            || self.if_later && before_ms.is_none_or(|before_ms| at_ms <= before_ms)
            || self.if_earlier && before_ms.is_some_and(|before_ms| at_ms >= before_ms))
    }
}

/// What `TTL` and its like say of a key that does not exist.
const ABSENT: i64 = -2;
/// What they say of a key that never expires.
const NEVER: i64 = -1;

/// `TTL` and `PTTL`.
pub(super) fn time_left(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    tell_time(call, args, Unit { in_ms: is(args[0], "PTTL"), is_absolute: false })
}

/// `EXPIRETIME` and `PEXPIRETIME`.
pub(super) fn expires_at(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    tell_time(call, args, Unit { in_ms: is(args[0], "PEXPIRETIME"), is_absolute: true })
}

/// Seconds are rounded to the nearest one.
fn tell_time(call: &mut Call<'_>, args: Args<'_>, unit: Unit) -> Result<(), Abort> {
    let Some(entry) = call.transaction.get(&call.key(args[1])?)? else { return call.integer(ABSENT) };
    let Some(at_ms) = entry.expires_at_ms else { return call.integer(NEVER) };
    let time_ms = at_ms.saturating_add_signed(call.origin_ms(unit)?.saturating_neg());
    call.integer(if unit.in_ms { time_ms } else { time_ms.saturating_add(500) / 1_000 })
}

pub(super) fn persist(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    let key = call.key(args[1])?;
    let expires = call.transaction.get(&key)?.is_some_and(|entry| entry.expires_at_ms.is_some());
    if expires {
        call.transaction.expire(&key, None)?;
    }
    call.integer(i64::from(expires))
}
