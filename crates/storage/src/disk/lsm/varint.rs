//! Lengths in as few bytes as they need: seven bits each, the lowest first (LEB128).

/// Appends `number`.
#[inline]
pub(super) fn write(mut number: u64, out: &mut Vec<u8>) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

/// Reads a number from the front of `bytes`, or returns `None` if it is invalid.
#[inline]
pub(super) fn read(bytes: &mut &[u8]) -> Option<u64> {
    match **bytes {
        [byte @ ..0x80, ref rest @ ..] => {
            *bytes = rest;
            Some(byte.into())
        }
        _ => read_long(bytes),
    }
}

#[inline(never)]
fn read_long(bytes: &mut &[u8]) -> Option<u64> {
    let mut number = 0_u64;
    for shift in (0..u64::BITS).step_by(7) {
        let (byte, rest) = bytes.split_first()?;
        *bytes = rest;
        number |= u64::from(byte & 0x7F).checked_shl(shift)?;
        if byte & 0x80 == 0 {
            return Some(number);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_come_back_in_as_few_bytes_as_they_need() {
        for (number, bytes) in
            [(0, 1), (127, 1), (128, 2), (16_383, 2), (16_384, 3), (u64::from(u32::MAX), 5), (u64::MAX, 10)]
        {
            let mut out = Vec::new();
            write(number, &mut out);
            assert_eq!(out.len(), bytes);
            out.push(7);
            let mut rest = &out[..];
            assert_eq!((read(&mut rest), rest), (Some(number), &[7][..]));
        }
    }

    #[test]
    fn a_number_without_an_end_is_none() {
        assert_eq!(read(&mut &[0x80, 0x80][..]), None);
        assert_eq!(read(&mut &[0xFF; 20][..]), None);
    }
}
