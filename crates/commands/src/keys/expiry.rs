//! `EXPIRE` and its variants, and `PERSIST`.

use state::kv::Key;

use super::{Op, Parsed};
use crate::{
    arguments::{Args, choice},
    error::{Abort, Error},
    options::Options,
    time::{Time, Unit},
    transaction::Transaction,
};

/// Gives a key an expiry, on conditions about its current one.
#[derive(Clone, Copy)]
pub struct Expire {
    pub(crate) time: Time,
    /// `NX`: only if the key has no expiry.
    if_none: bool,
    /// `XX`: only if the key has an expiry.
    if_any: bool,
    /// `GT`: only if the new expiry is later.
    if_later: bool,
    /// `LT`: only if the new expiry is earlier.
    if_earlier: bool,
}

/// `<EXPIRE | PEXPIRE | EXPIREAT | PEXPIREAT> key time [NX | XX] [GT | LT]`
pub(crate) fn expire<'a>(args: Args<'a>, unit: Unit, name: &'static str) -> Parsed<'a> {
    Ok(Op::Expire(args[1], conditional(&args[3..], Time::parse(args[2], unit, name))?))
}

/// Parses the conditions of an expiry.
pub(crate) fn conditional(args: Args<'_>, time: Result<Time, Error>) -> Result<Expire, Error> {
    let ([mut if_none, mut if_any, mut if_later, mut if_earlier], mut options) = ([false; 4], Options::new(args));
    while options.advance() {
        let flags = [("NX", &mut if_none), ("XX", &mut if_any), ("GT", &mut if_later), ("LT", &mut if_earlier)];
        let unsupported = || Error::invalid(format!("Unsupported option {}", String::from_utf8_lossy(options.given)));
        *choice(options.name(), flags).ok_or_else(unsupported)? = true;
    }
    if if_none && (if_any || if_later || if_earlier) {
        return Err(Error::text("NX and XX, GT or LT options at the same time are not compatible"));
    }
    if if_later && if_earlier {
        return Err(Error::text("GT and LT options at the same time are not compatible"));
    }
    Ok(Expire { time: time?, if_none, if_any, if_later, if_earlier })
}

impl Expire {
    /// Returns whether the expiry was set. A time in the past deletes the key.
    pub(super) fn run(self, key: &Key, tx: &mut Transaction<'_>) -> Result<bool, Abort> {
        let at_ms = self.time.at_ms(tx)?;
        let is_set = tx.peek(key)?.is_some_and(|entry| self.allows(entry.expires_at_ms, at_ms));
        if is_set {
            tx.expire(key, at_ms)?;
        }
        Ok(is_set)
    }

    /// Whether the expiry may change from `before_ms` to `at_ms`. For `GT` and `LT`, no expiry counts as an infinite
    /// TTL.
    pub(crate) fn allows(self, before_ms: Option<u64>, at_ms: u64) -> bool {
        !(self.if_none && before_ms.is_some()
            || self.if_any && before_ms.is_none()
            || self.if_later && before_ms.is_none_or(|before_ms| at_ms <= before_ms)
            || self.if_earlier && before_ms.is_some_and(|before_ms| at_ms >= before_ms))
    }
}

/// Removes a key's expiry, and returns whether it had one.
pub(super) fn persist(key: &Key, tx: &mut Transaction<'_>) -> Result<bool, Abort> {
    let expires = tx.peek(key)?.is_some_and(|entry| entry.expires_at_ms.is_some());
    if expires {
        tx.set_expiry(key, None)?;
    }
    Ok(expires)
}
