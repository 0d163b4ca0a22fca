//! The times in bodies, which are RFC 3339.

pub(crate) use text::rfc3339::format;

use crate::error::Error;

/// Reads an expiry, in milliseconds since the Unix epoch.
///
/// # Errors
/// 400 if the text is not an RFC 3339 time.
pub(crate) fn parse(text: &str) -> Result<u64, Error> {
    text::rfc3339::parse(text)
        .ok_or_else(|| Error::invalid("Field `expires_at` must be an RFC 3339 time: 2030-01-31T12:00:00Z"))
}
