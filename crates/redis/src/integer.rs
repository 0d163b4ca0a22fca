//! Integers as Redis takes them in arguments and values: decimal, without a plus sign, spaces or leading zeros.

use super::errors::Error;

/// The integer that `text` is, if it is one.
pub(super) fn parse(text: &[u8]) -> Option<i64> {
    let is_canonical = matches!(text, [b'0'] | [b'1'..=b'9', ..] | [b'-', b'1'..=b'9', ..]);
    if !is_canonical {
        return None;
    }
    std::str::from_utf8(text).ok()?.parse().ok()
}

/// The integer that an argument must be.
///
/// # Errors
/// When it is none.
pub(super) fn argument(text: &[u8]) -> Result<i64, Error> {
    parse(text).ok_or(Error::NOT_AN_INTEGER)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_redis_writes_is_an_integer() {
        for (text, expected) in [("0", 0), ("-1", -1), ("9223372036854775807", i64::MAX), ("-10", -10)] {
            assert_eq!(parse(text.as_bytes()), Some(expected), "{text}");
        }
        for text in ["", "-", "+1", "01", "-0", " 1", "1 ", "1.5", "0x10", "9223372036854775808"] {
            assert_eq!(parse(text.as_bytes()), None, "{text}");
        }
    }
}
