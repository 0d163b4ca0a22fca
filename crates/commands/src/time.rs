//! The times in the arguments and replies of commands, and their conversion to a store's time.

use crate::{
    arguments::integer,
    error::{Abort, Error},
    transaction::Transaction,
};

/// Later than any real time, in milliseconds. It stands in for the present where that is not known.
const LATEST_MS: i64 = 1 << 50;

/// The format of a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    Seconds,
    Millis,
    UnixSeconds,
    UnixMillis,
}

impl Unit {
    fn is_absolute(self) -> bool {
        matches!(self, Self::UnixSeconds | Self::UnixMillis)
    }

    fn millis(self) -> i64 {
        if matches!(self, Self::Seconds | Self::UnixSeconds) { 1_000 } else { 1 }
    }

    /// Expresses a time of the selected store in this unit, rounded to the nearest integer.
    pub(crate) fn express(self, at_ms: u64, tx: &Transaction<'_>) -> Result<u64, Abort> {
        let (time_ms, millis) = (at_ms.saturating_add_signed(self.origin_ms(tx)?.saturating_neg()), self.millis());
        Ok(time_ms.saturating_add(millis.unsigned_abs() / 2) / millis.unsigned_abs())
    }

    /// The store's time from which this unit counts: now, or the Unix epoch by the wall clock of the node that received
    /// the command.
    pub(crate) fn origin_ms(self, tx: &Transaction<'_>) -> Result<i64, Abort> {
        // This requests a view. The offset to Unix time is valid only once there is one.
        let now_ms = tx.now_ms()?;
        if !self.is_absolute() {
            return Ok(i64::try_from(now_ms).unwrap_or(i64::MAX));
        }
        let offset_ms =
            tx.context.host.unix_offset_ms(tx.database.store()).ok_or(Abort::NeedsView(tx.database.store()))?;
        Ok(offset_ms.saturating_add(tx.context.clock_skew_ms).saturating_neg())
    }
}

/// An expiry that a command names.
#[derive(Clone, Copy, Debug)]
pub struct Time {
    ms: i64,
    unit: Unit,
    /// The command, for the error after an overflow.
    command: &'static str,
}

impl Time {
    /// Parses a time, which may lie in the past.
    pub(crate) fn parse(text: &[u8], unit: Unit, command: &'static str) -> Result<Self, Error> {
        let ms = integer(text)?.checked_mul(unit.millis()).ok_or_else(|| invalid(command))?;
        Ok(Self { ms, unit, command })
    }

    /// Parses a time for a command such as `SET`, which requires a positive argument.
    pub(crate) fn positive(text: &[u8], unit: Unit, command: &'static str) -> Result<Self, Error> {
        let time = Self::parse(text, unit, command)?;
        let is_valid = time.ms > 0 && (unit.is_absolute() || time.ms.checked_add(LATEST_MS).is_some());
        if is_valid { Ok(time) } else { Err(invalid(command)) }
    }

    /// Parses the time of a field, which may be 0.
    pub(crate) fn unsigned(text: &[u8], unit: Unit, command: &'static str) -> Result<Self, Error> {
        if text == b"0" { Self::parse(text, unit, command) } else { Self::positive(text, unit, command) }
    }

    /// The time to live, if it does not depend on a clock.
    pub(crate) fn ttl_ms(self) -> Option<u64> {
        (!self.unit.is_absolute()).then_some(self.ms.max(0).cast_unsigned())
    }

    /// The moment in the selected store's time. It may lie in the past, and is clamped at 0.
    pub(crate) fn at_ms(self, tx: &Transaction<'_>) -> Result<u64, Abort> {
        let origin_ms = self.unit.origin_ms(tx)?;
        let at_ms = match self.ms.checked_add(origin_ms) {
            None if !self.unit.is_absolute() => return Err(invalid(self.command).into()),
            _ => self.ms.saturating_add(origin_ms),
        };
        Ok(at_ms.max(0).cast_unsigned())
    }
}

fn invalid(command: &str) -> Error {
    Error::invalid(format!("invalid expire time in '{command}' command"))
}
