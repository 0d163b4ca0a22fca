//! Parses byte counts with units, such as `10MB`.

/// Describes the input of [`parse`], for error messages. It is worded to follow "must be".
pub const EXPECTED: &str = "a whole number of bytes, as in 1048576, 10MB or 1GiB";

/// Parses `1048576`, `10MB` or `1GiB`: an integer with an optional case-insensitive unit, which may follow a space.
/// `MB` is 1,000,000 bytes and `MiB`, or Kubernetes' `Mi`, is 1,048,576. Returns `None` for other text, and above [`u64::MAX`] bytes.
pub fn parse(text: &str) -> Option<u64> {
    let unit_at = text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len());
    let (count, unit) = text.split_at(unit_at);
    let unit: u64 = match unit.trim_start().to_ascii_lowercase().as_str() {
        "" | "b" => 1,
        "kb" => 1_000,
        "mb" => 1_000_000,
        "gb" => 1_000_000_000,
        "tb" => 1_000_000_000_000,
        "kib" | "ki" => 1 << 10,
        "mib" | "mi" => 1 << 20,
        "gib" | "gi" => 1 << 30,
        "tib" | "ti" => 1 << 40,
        _ => return None,
    };
    count.parse::<u64>().ok()?.checked_mul(unit)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_have_units_of_either_kind() {
        for (text, expected) in [
            ("0", Some(0)),
            ("1048577", Some(1_048_577)),
            ("10MB", Some(10_000_000)),
            ("10 mib", Some(10_485_760)),
            ("3kb", Some(3_000)),
            ("3KiB", Some(3_072)),
            ("2Gb", Some(2_000_000_000)),
            ("2GIB", Some(2 << 30)),
            ("2Gi", Some(2 << 30)),
            ("1TB", Some(1_000_000_000_000)),
            ("16777215TiB", Some(16_777_215 << 40)),
            ("16777216TiB", None),
            ("18446744073709551616", None),
            ("", None),
            ("MB", None),
            ("-1", None),
            ("+1", None),
            ("1.5MB", None),
            ("10M", None),
        ] {
            assert_eq!(parse(text), expected, "{text:?}");
        }
    }
}
