//! Integers as the protocol writes them: decimal, without a plus sign or leading zeros.

/// Parses a canonical decimal integer. `+5`, `05`, `-0` and values outside `i64` are refused.
pub fn parse(text: &[u8]) -> Option<i64> {
    let (negative, digits) = match text {
        [b'0'] => return Some(0),
        [b'-', digits @ ..] => (true, digits),
        digits => (false, digits),
    };
    if !matches!(digits, [b'1'..=b'9', ..]) {
        return None;
    }
    // Accumulate a negative value, because `i64::MIN` has no positive counterpart.
    let mut value = 0_i64;
    for digit in digits {
        let digit = digit.wrapping_sub(b'0');
        if digit > 9 {
            return None;
        }
        value = value.checked_mul(10)?.checked_sub(i64::from(digit))?;
    }
    if negative { Some(value) } else { value.checked_neg() }
}

/// Appends `value`.
pub(crate) fn write(buffer: &mut Vec<u8>, value: i64) {
    if value < 0 {
        buffer.push(b'-');
    }
    write_unsigned(buffer, value.unsigned_abs());
}

/// Appends a line with a length, such as `$5` or `*2`.
pub(crate) fn write_length(buffer: &mut Vec<u8>, kind: u8, length: usize) {
    buffer.push(kind);
    write_unsigned(buffer, length as u64);
    buffer.extend_from_slice(b"\r\n");
}

fn write_unsigned(buffer: &mut Vec<u8>, value: u64) {
    // `u64::MAX` has twenty digits.
    let mut digits = [0; 20];
    let mut start = digits.len();
    let mut rest = value;
    loop {
        start -= 1;
        digits[start] = b'0' + (rest % 10) as u8;
        rest /= 10;
        if rest == 0 {
            break;
        }
    }
    buffer.extend_from_slice(&digits[start..]);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_written_is_parsed() {
        for value in [0, 1, -1, 9, 10, -10, 1_234_567_890, i64::MAX, i64::MIN] {
            let mut text = Vec::new();
            write(&mut text, value);
            assert_eq!(text, value.to_string().as_bytes());
            assert_eq!(parse(&text), Some(value));
        }
    }

    #[test]
    fn what_redis_refuses_is_refused() {
        for text in
            ["", "-", "+5", "05", "00", "-0", "-01", " 1", "1 ", "1a", "9223372036854775808", "-9223372036854775809"]
        {
            assert_eq!(parse(text.as_bytes()), None, "{text:?}");
        }
    }
}
