//! Floating-point numbers as text.

use std::io::Write;

/// An upper bound on the text's length. The longest is `-1.2345678901234567e-308`.
const BYTES_MAX: usize = 32;

/// A formatted number. It is buffered because RESP2 sends its length first.
pub(super) struct Text {
    bytes: [u8; BYTES_MAX],
    length: usize,
}

impl Text {
    pub(super) fn of(value: f64) -> Self {
        let mut bytes = [0; BYTES_MAX];
        let mut rest = &mut bytes[..];
        let written = match value.abs() {
            // Rust's default format would write `NaN`, and very large or small numbers without an exponent.
            _ if value.is_nan() => write!(rest, "nan"),
            size if size == 0.0 || size.is_infinite() || (1e-5..1e17).contains(&size) => write!(rest, "{value}"),
            _ => write!(rest, "{value:e}"),
        };
        written.expect("every number is shorter");
        let length = BYTES_MAX - rest.len();
        Self { bytes, length }
    }

    pub(super) fn as_bytes(&self) -> &[u8] {
        &self.bytes[..self.length]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_short_and_exact() {
        for (value, text) in [
            (0.0, "0"),
            (-0.0, "-0"),
            (100.0, "100"),
            (0.1, "0.1"),
            (-2.75, "-2.75"),
            (1e16, "10000000000000000"),
            (1e21, "1e21"),
            (3e300, "3e300"),
            (1e-7, "1e-7"),
            (f64::MIN, "-1.7976931348623157e308"),
            (f64::MIN_POSITIVE, "2.2250738585072014e-308"),
            (f64::INFINITY, "inf"),
            (f64::NEG_INFINITY, "-inf"),
            (f64::NAN, "nan"),
        ] {
            assert_eq!(Text::of(value).as_bytes(), text.as_bytes());
        }
    }
}
