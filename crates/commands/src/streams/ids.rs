//! The ids of entries in arguments.

use state::collection::stream::Id;

use crate::error::Error;

const INVALID: Error = Error::text("Invalid stream ID specified as stream command argument");
/// Redis refuses a longer id, even if it only has leading zeros.
const TEXT_BYTES_MAX: usize = 127;

/// The ids from the first to the second, both included.
#[derive(Clone, Copy)]
pub struct Interval(pub(super) Id, pub(super) Id);

impl Interval {
    pub(super) const ALL: Self = Self(Id::ZERO, Id::MAX);

    /// Parses two ends, each of which `(` excludes.
    pub(super) fn parse(start: &[u8], end: &[u8]) -> Result<Self, Error> {
        let start = match start {
            [b'(', id @ ..] => parse(id, 0)?.next().ok_or(Error::text("invalid start ID for the interval"))?,
            id => or_extreme(id, 0)?,
        };
        let end = match end {
            [b'(', id @ ..] => parse(id, u64::MAX)?.previous().ok_or(Error::text("invalid end ID for the interval"))?,
            id => or_extreme(id, u64::MAX)?,
        };
        Ok(Self(start, end))
    }

    /// All ids above one.
    pub(super) fn after(id: Id) -> Self {
        id.next().map_or(Self(Id::MAX, Id::ZERO), |next| Self(next, Id::MAX))
    }
}

/// Parses `ms-sequence`, or `ms` for `ms-0`.
pub(super) fn exact(text: &[u8]) -> Result<Id, Error> {
    parse(text, 0)
}

/// Also takes `-` for the lowest id, and `+` for the highest. A time alone gets this sequence number.
pub(super) fn or_extreme(text: &[u8], sequence: u64) -> Result<Id, Error> {
    match text {
        b"-" => Ok(Id::ZERO),
        b"+" => Ok(Id::MAX),
        _ => parse(text, sequence),
    }
}

fn parse(text: &[u8], sequence: u64) -> Result<Id, Error> {
    match text.iter().position(|byte| *byte == b'-') {
        _ if text.len() > TEXT_BYTES_MAX => Err(INVALID),
        Some(at) => Ok(Id::new(half(&text[..at])?, half(&text[at + 1..])?)),
        None => Ok(Id::new(half(text)?, sequence)),
    }
}

/// Parses a time or a sequence number.
pub(super) fn half(text: &[u8]) -> Result<u64, Error> {
    str::from_utf8(text.trim_ascii_start()).ok().and_then(|text| text.parse().ok()).ok_or(INVALID)
}
