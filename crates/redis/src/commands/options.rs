//! Times, and the options that `SET` and `GETEX` share.

use super::{Args, is};
use crate::{errors::Error, integer};

/// In what unit a command gives a time, and from when on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Unit {
    pub(super) in_ms: bool,
    /// Whether it is a time of day, and no time from now.
    pub(super) is_absolute: bool,
}

impl Unit {
    /// `EX`, `PX`, `EXAT` and `PXAT`.
    fn of_option(option: &[u8]) -> Option<Self> {
        let units = [("EX", false, false), ("PX", true, false), ("EXAT", false, true), ("PXAT", true, true)];
        let found = units.into_iter().find(|(name, ..)| is(option, name));
        found.map(|(_, in_ms, is_absolute)| Self { in_ms, is_absolute })
    }

    /// The moment that `text` says, in milliseconds of the store's time; 0 if it is before that. It may have passed.
    /// `origin_ms` is the store's time from which the unit counts (`Call::origin_ms`).
    ///
    /// # Errors
    /// When it is no integer, or too far away for one.
    pub(super) fn moment(self, text: &[u8], origin_ms: i64, command: &str) -> Result<u64, Error> {
        let time = integer::argument(text)?;
        let time_ms = if self.in_ms { Some(time) } else { time.checked_mul(1_000) };
        let at_ms = match time_ms {
            Some(time_ms) if self.is_absolute => Some(time_ms.saturating_add(origin_ms)),
            _ => time_ms.and_then(|time_ms| time_ms.checked_add(origin_ms)),
        };
        Ok(at_ms.ok_or_else(|| Error::expire_time(command))?.max(0).cast_unsigned())
    }

    /// As [`Unit::moment`], for commands that take no time before now, or before the beginning of time.
    ///
    /// # Errors
    /// Also for a time that is not above 0.
    pub(super) fn positive(self, text: &[u8], origin_ms: i64, command: &str) -> Result<u64, Error> {
        if integer::argument(text)? <= 0 {
            return Err(Error::expire_time(command));
        }
        self.moment(text, origin_ms, command)
    }
}

/// What becomes of the key's expiry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Expiry<'a> {
    /// Nothing is said.
    Unsaid,
    Kept,
    Removed,
    At(Unit, &'a [u8]),
}

/// What must hold for the key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Condition<'a> {
    Always,
    Absent,
    Exists,
    Equals(&'a [u8]),
    Differs(&'a [u8]),
}

impl Condition<'_> {
    /// Whether it holds of this value.
    pub(super) fn holds(self, value: Option<&[u8]>) -> bool {
        match self {
            Self::Always => true,
            Self::Absent => value.is_none(),
            Self::Exists => value.is_some(),
            Self::Equals(expected) => value == Some(expected),
            Self::Differs(refused) => value != Some(refused),
        }
    }
}

/// The options behind the value of `SET`, or behind the key of `GETEX`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Options<'a> {
    pub(super) expiry: Expiry<'a>,
    pub(super) condition: Condition<'a>,
    /// Whether the former value is the reply.
    pub(super) returns_old: bool,
}

impl<'a> Options<'a> {
    /// Those of `SET`.
    ///
    /// # Errors
    /// When one is unknown, lacks its value, or excludes another.
    pub(super) fn of_set(args: Args<'a>) -> Result<Self, Error> {
        Self::parse(args, true)
    }

    /// Those of `GETEX`, which only changes the expiry.
    ///
    /// # Errors
    /// As [`Options::of_set`].
    pub(super) fn of_getex(args: Args<'a>) -> Result<Self, Error> {
        Self::parse(args, false)
    }

    fn parse(args: Args<'a>, is_set: bool) -> Result<Self, Error> {
        let mut options = Self { expiry: Expiry::Unsaid, condition: Condition::Always, returns_old: false };
        let mut args = args.iter().copied();
        while let Some(option) = args.next() {
            if let Some(unit) = Unit::of_option(option) {
                let time = args.next().ok_or(Error::SYNTAX)?;
                options.set_expiry(Expiry::At(unit, time))?;
            } else if is_set && is(option, "KEEPTTL") {
                options.set_expiry(Expiry::Kept)?;
            } else if !is_set && is(option, "PERSIST") {
                options.set_expiry(Expiry::Removed)?;
            } else if is_set && is(option, "GET") {
                options.returns_old = true;
            } else if is_set && is(option, "NX") {
                options.set_condition(Condition::Absent)?;
            } else if is_set && is(option, "XX") {
                options.set_condition(Condition::Exists)?;
            } else if is_set && is(option, "IFEQ") {
                options.set_condition(Condition::Equals(args.next().ok_or(Error::SYNTAX)?))?;
            } else if is_set && is(option, "IFNE") {
                options.set_condition(Condition::Differs(args.next().ok_or(Error::SYNTAX)?))?;
            } else {
                return Err(Error::SYNTAX);
            }
        }
        Ok(options)
    }

    /// The same option may come again, and then its last time counts.
    fn set_expiry(&mut self, expiry: Expiry<'a>) -> Result<(), Error> {
        let is_same = match (self.expiry, expiry) {
            (Expiry::Unsaid, _) => true,
            (Expiry::At(before, _), Expiry::At(now, _)) => before == now,
            (before, now) => before == now,
        };
        self.expiry = expiry;
        if is_same { Ok(()) } else { Err(Error::SYNTAX) }
    }

    fn set_condition(&mut self, condition: Condition<'a>) -> Result<(), Error> {
        let is_same = self.condition == Condition::Always || self.condition == condition;
        self.condition = condition;
        if is_same { Ok(()) } else { Err(Error::SYNTAX) }
    }
}
