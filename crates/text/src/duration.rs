//! Parses and formats durations with units.

use std::time::Duration;

const UNITS: [(&str, u64); 5] = [("d", 86_400_000), ("h", 3_600_000), ("m", 60_000), ("s", 1_000), ("ms", 1)];

/// Reads `90s`, `30m`, `1h30m` or `500ms`.
pub fn parse(text: &str) -> Result<Duration, String> {
    let refused = || "it must be a time with its unit, such as 500ms, 90s, 30m, 12h or 7d".to_owned();
    let (mut rest, mut total_ms) = (text, 0_u64);
    while !rest.is_empty() {
        let digits = rest.bytes().take_while(u8::is_ascii_digit).count();
        let unit = rest[digits..].bytes().take_while(u8::is_ascii_alphabetic).count();
        let (number, name) = (&rest[..digits], &rest[digits..digits + unit]);
        let (_, unit_ms) = UNITS.iter().find(|(known, _)| *known == name).ok_or_else(refused)?;
        let ms = number.parse::<u64>().ok().and_then(|number| number.checked_mul(*unit_ms));
        total_ms = ms.and_then(|ms| total_ms.checked_add(ms)).ok_or_else(refused)?;
        rest = &rest[digits + unit..];
    }
    if text.is_empty() { Err(refused()) } else { Ok(Duration::from_millis(total_ms)) }
}

/// Formats a duration with its largest unit and the next smaller one, such as `1h30m`. The remainder is dropped.
pub fn show(time: Duration) -> String {
    let mut left = u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    let mut parts = Vec::new();
    for (name, unit_ms) in UNITS {
        if left >= unit_ms && parts.len() < 2 {
            parts.push(format!("{}{name}", left / unit_ms));
            left %= unit_ms;
        } else if !parts.is_empty() {
            break;
        }
    }
    if parts.is_empty() { "0ms".to_owned() } else { parts.concat() }
}

/// Lists named times, as in `rate limit 3 ms, leader 1 s`. `None` if there are none.
pub fn list<'a>(
    times: impl IntoIterator<Item = (&'a String, &'a u64)>,
    show: impl Fn(u64) -> String,
) -> Option<String> {
    let times = times.into_iter().map(|(name, time)| format!("{} {}", name.replace('_', " "), show(*time)));
    times.reduce(|all, next| format!("{all}, {next}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_have_units() {
        for (text, ms) in [("500ms", 500), ("90s", 90_000), ("1h30m", 5_400_000), ("7d", 604_800_000), ("0s", 0)] {
            assert_eq!(parse(text), Ok(Duration::from_millis(ms)), "{text}");
        }
        for refused in ["", "5", "m", "-5s", "1.5h", "5 m", "5min", "99999999999999999999s", "1000000000000000d", "ä"]
        {
            assert!(parse(refused).is_err(), "{refused}");
        }
    }

    #[test]
    fn times_are_shown_short() {
        for (ms, text) in [(0, "0ms"), (999, "999ms"), (90_500, "1m30s"), (3_600_000, "1h"), (90_061_001, "1d1h")] {
            assert_eq!(show(Duration::from_millis(ms)), text);
        }
    }
}
