//! Decimal arithmetic for `INCRBYFLOAT`, so that 0.1 + 0.2 gives 0.3.
//!
//! Redis adds in `long double` and rounds to 17 decimal places. This module uses fixed-point numbers, which are exact
//! with up to 21 digits before the point and 17 after it. Other numbers fall back to `f64`.

const FRACTION_DIGITS: i32 = 17;
const ONE: i128 = 10_i128.pow(FRACTION_DIGITS as u32);

/// A fixed-point number, or the nearest `f64` if the number has too many digits.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Decimal {
    /// In units of 10^-17.
    Exact(i128),
    Double(f64),
}

impl Decimal {
    /// Parses a number. Accepts infinity, but not NaN.
    pub(crate) fn parse(text: &[u8]) -> Option<Self> {
        let text = std::str::from_utf8(text).ok()?;
        let double: f64 = text.parse().ok()?;
        if double.is_nan() {
            return None;
        }
        Some(exact(text).map_or(Self::Double(double), Self::Exact))
    }

    /// Returns the sum, or `None` if it is not finite.
    pub(crate) fn plus(self, other: Self) -> Option<Self> {
        if let (Self::Exact(one), Self::Exact(other)) = (self, other)
            && let Some(sum) = one.checked_add(other)
        {
            return Some(Self::Exact(sum));
        }
        let sum = self.to_double() + other.to_double();
        sum.is_finite().then_some(Self::Double(sum))
    }

    fn to_double(self) -> f64 {
        match self {
            Self::Exact(units) => units as f64 / ONE as f64,
            Self::Double(double) => double,
        }
    }

    /// Formats the number without an exponent and without trailing zeros in the fraction.
    pub(crate) fn to_text(self) -> String {
        let text = match self {
            Self::Exact(units) => {
                let sign = if units < 0 { "-" } else { "" };
                let units = units.unsigned_abs();
                let one = ONE.unsigned_abs();
                format!("{sign}{}.{:017}", units / one, units % one)
            }
            Self::Double(double) => format!("{double:.17}"),
        };
        text.trim_end_matches('0').trim_end_matches('.').to_owned()
    }
}

/// Parses a number into units of 10^-17. Returns `None` if it cannot be represented exactly.
fn exact(text: &str) -> Option<i128> {
    let (mantissa, exponent) = match text.split_once(['e', 'E']) {
        Some((mantissa, exponent)) => (mantissa, exponent.parse::<i32>().ok()?),
        None => (text, 0),
    };
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let units: i128 = format!("{whole}{fraction}").parse().ok()?;
    let shift = exponent.checked_add(FRACTION_DIGITS)?.checked_sub(i32::try_from(fraction.len()).ok()?)?;
    let power = 10_i128.checked_pow(shift.unsigned_abs())?;
    if shift >= 0 { units.checked_mul(power) } else { (units % power == 0).then_some(units / power) }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn sum(one: &str, other: &str) -> String {
        let [one, other] = [one, other].map(|text| Decimal::parse(text.as_bytes()).unwrap());
        one.plus(other).map_or_else(|| "infinite".to_owned(), Decimal::to_text)
    }

    #[test]
    fn sums_are_those_of_decimal_numbers() {
        for (one, other, expected) in [
            ("0.1", "0.2", "0.3"),
            ("5.0e3", "2.0e2", "5200"),
            ("1", "1e-17", "1.00000000000000001"),
            ("9223372036854775807", "1", "9223372036854775808"),
            ("0", "1e20", "100000000000000000000"),
            ("-0.5", "0.5", "0"),
            (".5", "1.", "1.5"),
            ("+1", "-4", "-3"),
            ("1e300", "1e300", &format!("{:.0}", 2e300)),
            ("1", "inf", "infinite"),
            ("1e308", "1e308", "infinite"),
        ] {
            assert_eq!(sum(one, other), expected, "{one} + {other}");
        }
    }

    #[test]
    fn what_is_no_number_is_refused() {
        for text in ["", " 1", "abc", "nan", "1 ", "e5", "."] {
            assert_eq!(Decimal::parse(text.as_bytes()), None, "{text:?}");
        }
    }
}
