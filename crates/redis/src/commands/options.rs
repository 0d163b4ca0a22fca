//! Parses expiry times, and the options of `SET` and `GETEX`.

use super::{Args, is};
use crate::{errors::Error, integer};

/// The format of an expiry argument: seconds or milliseconds, relative or absolute.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Unit {
    pub(super) in_ms: bool,
    /// Whether the argument is a Unix time, as opposed to a duration from now.
    pub(super) is_absolute: bool,
}

impl Unit {
    /// The unit of the option `EX`, `PX`, `EXAT` or `PXAT`.
    fn of_option(option: &[u8]) -> Option<Self> {
        let units = [("EX", false, false), ("PX", true, false), ("EXAT", false, true), ("PXAT", true, true)];
        let found = units.into_iter().find(|(name, ..)| is(option, name));
        found.map(|(_, in_ms, is_absolute)| Self { in_ms, is_absolute })
    }

    /// Converts an expiry argument to the store's time, in milliseconds. The result may lie in the past, and is clamped
    /// at 0. `origin_ms` is the store's time from which the unit counts (`Call::origin_ms`).
    ///
    /// # Errors
    /// If `text` is not an integer, or the time overflows.
    pub(super) fn moment(self, text: &[u8], origin_ms: i64, command: &str) -> Result<u64, Error> {
        let time = integer::argument(text)?;
        let time_ms = if self.in_ms { Some(time) } else { time.checked_mul(1_000) };
        let at_ms = match time_ms {
            Some(time_ms) if self.is_absolute => Some(time_ms.saturating_add(origin_ms)),
            _ => time_ms.and_then(|time_ms| time_ms.checked_add(origin_ms)),
        };
        Ok(at_ms.ok_or_else(|| Error::expire_time(command))?.max(0).cast_unsigned())
    }

    /// Like [`Unit::moment`], for commands such as `SET` that require a positive argument.
    ///
    /// # Errors
    /// As [`Unit::moment`], and if the argument is zero or negative.
    pub(super) fn positive(self, text: &[u8], origin_ms: i64, command: &str) -> Result<u64, Error> {
        if integer::argument(text)? <= 0 {
            return Err(Error::expire_time(command));
        }
        self.moment(text, origin_ms, command)
    }
}

/// The expiry option of `SET` or `GETEX`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Expiry<'a> {
    /// No expiry option was given.
    Unsaid,
    Kept,
    Removed,
    At(Unit, &'a [u8]),
}

/// The condition of `SET`: none, `NX`, `XX`, `IFEQ` or `IFNE`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Condition<'a> {
    Always,
    Absent,
    Exists,
    Equals(&'a [u8]),
    Differs(&'a [u8]),
}

impl Condition<'_> {
    /// Whether the condition holds for the key's current value, which is `None` if the key does not exist.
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

/// The options that follow the value of `SET`, or the key of `GETEX`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Options<'a> {
    pub(super) expiry: Expiry<'a>,
    pub(super) condition: Condition<'a>,
    /// The option `GET`: reply with the key's previous value.
    pub(super) returns_old: bool,
}

impl<'a> Options<'a> {
    /// Parses the options of `SET`.
    ///
    /// # Errors
    /// If an option is unknown, lacks its argument, or conflicts with another option.
    pub(super) fn of_set(args: Args<'a>) -> Result<Self, Error> {
        Self::parse(args, true)
    }

    /// Parses the options of `GETEX`, which affect only the expiry.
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

    /// An expiry option may be repeated, and its last value wins. Two different expiry options are a syntax error.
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
