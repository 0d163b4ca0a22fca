//! Commands that set and read a key's expiry: `EXPIRE`, `TTL`, `PERSIST` and their variants.

use super::{Args, Call, is, options::Unit};
use crate::{errors::Error, views::Abort};

impl Call<'_> {
    /// The store's time from which an expiry argument counts: now for a relative time, or the Unix epoch (by the
    /// wall clock of the node that received the command) for an absolute time.
    pub(super) fn origin_ms(&self, unit: Unit) -> Result<i64, Abort> {
        // Called in both cases because it requests a view. The offset to Unix time is valid only once there is a view.
        let now_ms = self.transaction.now_ms()?;
        if unit.is_absolute {
            let offset_ms = self.redis.service.unix_offset_ms(self.transaction.database)?;
            Ok(offset_ms.saturating_add(self.clock_skew_ms).saturating_neg())
        } else {
            Ok(i64::try_from(now_ms).unwrap_or(i64::MAX))
        }
    }
}

/// `EXPIRE`, `PEXPIRE`, `EXPIREAT` and `PEXPIREAT`. A time in the past deletes the key, and the reply is still 1.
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

/// The options of `EXPIRE` that make it conditional on the key's current expiry.
#[derive(Clone, Copy, Debug, Default)]
struct Only {
    /// `NX`: only if the key has no expiry.
    if_none: bool,
    /// `XX`: only if the key has an expiry.
    if_any: bool,
    /// `GT`: only if the new expiry is later.
    if_later: bool,
    /// `LT`: only if the new expiry is earlier.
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

    /// Whether the expiry may change from `before_ms` to `at_ms`. For `GT` and `LT`, no expiry counts as an infinite
    /// TTL.
    fn allows(self, before_ms: Option<u64>, at_ms: u64) -> bool {
        !(self.if_none && before_ms.is_some()
            || self.if_any && before_ms.is_none()
            || self.if_later && before_ms.is_none_or(|before_ms| at_ms <= before_ms)
            || self.if_earlier && before_ms.is_some_and(|before_ms| at_ms >= before_ms))
    }
}

/// The reply of `TTL` and its variants for a key that does not exist.
const ABSENT: i64 = -2;
/// The reply of `TTL` and its variants for a key without an expiry.
const NEVER: i64 = -1;

/// `TTL` and `PTTL`.
pub(super) fn time_left(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    tell_time(call, args, Unit { in_ms: is(args[0], "PTTL"), is_absolute: false })
}

/// `EXPIRETIME` and `PEXPIRETIME`.
pub(super) fn expires_at(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    tell_time(call, args, Unit { in_ms: is(args[0], "PEXPIRETIME"), is_absolute: true })
}

/// Replies with the key's expiry in `unit`. Seconds are rounded to the nearest integer.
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
