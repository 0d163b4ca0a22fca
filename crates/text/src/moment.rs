//! Parses the moment that a restore goes back to, and formats times of day.

use std::time::Duration;

use jiff::{Timestamp, fmt::temporal::Pieces, tz::Offset};

/// A moment as a person names it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Moment {
    /// A position in the log.
    Position(u64),
    /// A time of day, in milliseconds since the Unix epoch.
    UnixMs(u64),
    /// So long before now.
    Ago(Duration),
}

const FORMS: &str = "a time such as \"2026-03-01 14:02:59\" (UTC, unless it ends in an offset such as +01:00), \"10m ago\", \
    \"now\", or a position such as 18344";

/// Reads `2026-03-01 14:02:59`, an RFC 3339 time, `10m ago`, `now` or a position.
///
/// # Errors
/// A description of the accepted forms.
pub fn parse(text: &str) -> Result<Moment, &'static str> {
    let text = text.trim();
    if text == "now" {
        Ok(Moment::Ago(Duration::ZERO))
    } else if let Some(time) = text.strip_suffix(" ago") {
        crate::duration::parse(&time.replace(' ', "")).map(Moment::Ago).map_err(|_| FORMS)
    } else {
        text.parse().map(Moment::Position).ok().or_else(|| unix_ms(text).map(Moment::UnixMs)).ok_or(FORMS)
    }
}

fn unix_ms(text: &str) -> Option<u64> {
    let text = text.strip_suffix(" UTC").unwrap_or(text).replace(" +", "+").replace(" -", "-");
    let pieces = Pieces::parse(&text).ok()?;
    let offset = match pieces.to_numeric_offset() {
        None if pieces.time_zone_annotation().is_some() => return None,
        offset => offset.unwrap_or(Offset::UTC),
    };
    let time = offset.to_timestamp(pieces.date().to_datetime(pieces.time()?)).ok()?;
    Some(time.as_millisecond().try_into().unwrap_or(0))
}

/// Formats milliseconds since the Unix epoch in RFC 3339, which [`parse`] reads.
pub fn show(unix_ms: u64) -> String {
    format!("{:.3}", Timestamp::from_millisecond(unix_ms.try_into().unwrap_or(i64::MAX)).unwrap_or(Timestamp::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_is_in_utc_unless_it_has_an_offset() {
        const AT_MS: u64 = 1_772_373_779_000;
        for text in [
            "2026-03-01 14:02:59",
            " 2026-03-01T14:02:59Z ",
            "2026-03-01 14:02:59 UTC",
            "2026-03-01 15:02:59+01:00",
            "2026-03-01 09:02:59 -0500",
            &show(AT_MS),
        ] {
            assert_eq!(parse(text), Ok(Moment::UnixMs(AT_MS)), "{text}");
        }
        assert_eq!(parse("2026-03-01 14:02"), Ok(Moment::UnixMs(AT_MS - 59_000)));
        assert_eq!(parse("1h 30m ago"), Ok(Moment::Ago(Duration::from_secs(5_400))));
        assert_eq!(parse("18344"), Ok(Moment::Position(18_344)));
    }

    #[test]
    fn a_time_that_could_mean_several_is_refused() {
        for text in
            ["", "2026-03-01", "14:02:59", "10m", "-5", "2026-03-01 14:02:59 CET", "2026-03-01 14:02[Europe/Oslo]"]
        {
            assert_eq!(parse(text), Err(FORMS), "{text}");
        }
    }
}
