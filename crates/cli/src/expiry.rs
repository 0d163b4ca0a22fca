//! The expiry of an API key.

/// Whether an RFC 3339 time has passed, by this machine's clock. The node validates the text.
pub(crate) fn is_past(time: &str) -> bool {
    time.parse::<jiff::Timestamp>().is_ok_and(|time| time <= jiff::Timestamp::now())
}
