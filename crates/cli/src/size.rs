//! Parses and formats byte counts.

const UNITS: [(&str, u64); 4] = [("TiB", 1 << 40), ("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10)];

/// Reads `1048576`, `10MB` or `1MiB`.
pub(crate) fn parse(text: &str) -> Result<i64, String> {
    let bytes = text::size::parse(text).and_then(|bytes| i64::try_from(bytes).ok());
    bytes.ok_or_else(|| format!("it must be {}, and less than 8388608TiB", text::size::EXPECTED))
}

/// Formats `bytes` in the largest binary unit that divides it, so that [`parse`] reads it back exactly.
pub(crate) fn show(bytes: u64) -> String {
    match UNITS.iter().find(|(_, unit)| bytes != 0 && bytes.is_multiple_of(*unit)) {
        Some((name, unit)) => format!("{}{name}", bytes / unit),
        None => bytes.to_string(),
    }
}

/// Formats `bytes` for people, with a unit and at most one decimal.
pub(crate) fn round(bytes: u64) -> String {
    let (name, unit) = UNITS.into_iter().find(|(_, unit)| bytes >= *unit).unwrap_or(("B", 1));
    format!("{}{name}", (bytes as f64 / unit as f64 * 10.0).round() / 10.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_read_exactly() {
        assert_eq!(parse("0").unwrap(), 0);
        assert_eq!(parse("1048577").unwrap(), 1_048_577);
        assert_eq!(parse("250MiB").unwrap(), 262_144_000);
        assert_eq!(parse("8388607TiB").unwrap(), 8_388_607 << 40);
        assert_eq!(parse("10MB").unwrap(), 10_000_000);
        for refused in ["", "MiB", "-1", "+1", "1.5MiB", "8388608TiB", "18446744073709551616"] {
            assert!(parse(refused).is_err(), "{refused:?}");
        }
    }

    #[test]
    fn usage_is_rounded() {
        assert_eq!([0, 103, 678_694, 1 << 30].map(round), ["0B", "103B", "662.8KiB", "1GiB"]);
    }

    #[test]
    fn sizes_are_shown_as_they_can_be_typed() {
        for (bytes, text) in
            [(0, "0"), (1023, "1023"), (1024, "1KiB"), (1 << 30, "1GiB"), ((1 << 30) + 1, "1073741825")]
        {
            assert_eq!(show(bytes), text);
            assert_eq!(parse(text).unwrap(), i64::try_from(bytes).unwrap());
        }
    }
}
