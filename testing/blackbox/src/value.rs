//! Encodes values: the history's number, padded with zeros to a length that depends on the number.
//!
//! Varying lengths exercise quotas and usage. Each number has exactly one text, so `cas` agrees with the history's
//! comparison. The server still parses the text as that number for a bump.

/// Written values are multiples of this, so that bumps never turn one into another.
const STEP: i64 = 1_000_000;
/// One in this many multiples of [`STEP`] is a long value.
const KINDS: i64 = 16;

/// The unique value that operation `number` writes. Long values push the log into new segments, which are at least 4.3
/// MiB.
pub(crate) fn written(number: i64, is_long: bool) -> i64 {
    (number * KINDS + if is_long { KINDS - 1 } else { number % (KINDS - 1) }) * STEP
}

/// The text of a number.
pub(crate) fn text(value: i64) -> String {
    let written = value / STEP;
    if value <= 0 || value % STEP != 0 {
        // A bump stores the bare number.
        return value.to_string();
    }
    let is_long = written % KINDS == KINDS - 1;
    let length = if is_long { 40_000 + written * 7_919 % 160_000 } else { 20 + written * 7_919 % 600 };
    let digits = value.to_string();
    // `format!` limits a width to 65,535.
    "0".repeat(usize::try_from(length).unwrap_or(20).saturating_sub(digits.len())) + &digits
}

/// The number of a text.
pub(crate) fn number(text: &str) -> Option<i64> {
    text.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_has_one_text_and_a_text_its_number() {
        for value in [0, 1, 999_999, STEP, written(1, false), written(2, true), written(2, true) + 2, -4] {
            assert_eq!(number(&text(value)), Some(value));
        }
        assert_eq!(text(STEP + 1), "1000001");
        for number in 1..1_000 {
            let (short, long) = (written(number, false), written(number, true));
            assert!(text(short).len() < 1_000 && text(long).len() >= 40_000);
            assert!(short < written(number + 1, true) && long < written(number + 1, false) && short != long);
        }
    }
}
