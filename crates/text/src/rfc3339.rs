//! Converts timestamps between RFC 3339, which the API uses, and milliseconds since the Unix epoch.
//!
//! Clients often write "never" as the last second of the year 9999. [`jiff::Timestamp`] ends about a day earlier, so
//! this module uses civil date-times, which cover the whole year.

use jiff::{SignedDuration, civil::DateTime, fmt::temporal::Pieces};

const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);

/// Reads an RFC 3339 time. A time before the epoch counts as the epoch.
pub fn parse(text: &str) -> Option<u64> {
    // jiff also takes a space for the `T`, and annotations in brackets. The grammar of RFC 3339 has neither.
    let looks_right = text.is_ascii() && matches!(text.as_bytes().get(10), Some(b'T' | b't')) && !text.ends_with(']');
    looks_right.then(|| unix_ms(text)).flatten()
}

fn unix_ms(text: &str) -> Option<u64> {
    let pieces = Pieces::parse(text).ok()?;
    let local = pieces.date().to_datetime(pieces.time()?);
    let offset = SignedDuration::from_secs(pieces.to_numeric_offset()?.seconds().into());
    Some(u64::try_from((local.duration_since(EPOCH) - offset).as_millis()).unwrap_or(0))
}

/// Writes a time as RFC 3339, in UTC. A time after the year 9999 is shown as the end of that year.
pub fn format(unix_ms: u64) -> String {
    let since_epoch = SignedDuration::from_millis(i64::try_from(unix_ms).unwrap_or(i64::MAX));
    format!("{}Z", EPOCH.checked_add(since_epoch).unwrap_or(DateTime::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_rfc_3339() {
        for (text, unix_ms) in [
            ("1970-01-01T00:00:01Z", Some(1_000)),
            ("2030-01-31T12:00:00.5+01:00", Some(1_896_087_600_500)),
            ("1969-12-31T23:59:59Z", Some(0)),
            ("0000-01-01T00:00:00Z", Some(0)),
            ("9999-12-31T23:59:59Z", Some(253_402_300_799_000)),
            ("9999-12-31T23:59:59-23:59", Some(253_402_387_139_000)),
            ("2030-01-31", None),
            ("2030-01-31T12:00:00", None),
            ("2030-01-31 12:00:00Z", None),
            ("2030-02-30T12:00:00Z", None),
            ("10000-01-01T00:00:00Z", None),
            ("2030-01-31T12:00:00+01:00[Europe/Rome]", None),
            ("tomorrow", None),
            ("", None),
        ] {
            assert_eq!(parse(text), unix_ms, "{text}");
        }
    }

    #[test]
    fn a_time_is_shown_as_it_was_given() {
        for text in ["1970-01-01T00:00:01Z", "2030-01-31T12:00:00.5Z", "9999-12-31T23:59:59Z"] {
            assert_eq!(format(parse(text).unwrap()), text);
        }
        assert!(format(parse("9999-12-31T23:59:59-23:59").unwrap()).starts_with("9999-12-31T23:59:59."));
        assert!(format(u64::MAX).starts_with("9999-12-31T23:59:59."));
    }
}
