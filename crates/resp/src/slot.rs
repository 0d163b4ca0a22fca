//! The hash slots of Redis Cluster.

/// The number of slots.
pub const SLOTS: u16 = 16_384;

/// The slot of a key: the CRC-16/XMODEM of its hash tag, which is between its first braces, or else of all of it.
pub fn slot_of(key: &[u8]) -> u16 {
    let after = key.iter().position(|byte| *byte == b'{').map_or(&[][..], |open| &key[open + 1..]);
    let hashed =
        after.iter().position(|byte| *byte == b'}').filter(|close| *close > 0).map_or(key, |close| &after[..close]);
    let step = |crc: u16, byte: &u8| {
        let high = (crc >> 8) ^ u16::from(*byte);
        let high = high ^ (high >> 4);
        (crc << 8) ^ (high << 12) ^ (high << 5) ^ high
    };
    hashed.iter().fold(0, step) % SLOTS
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_tag_counts_unless_it_is_empty() {
        assert_eq!(slot_of(b"123456789"), 0x31c3);
        assert_eq!(slot_of(b"a{b}{c}"), slot_of(b"b"));
        assert_eq!(slot_of(b"a{{b}}"), slot_of(b"{b"));
        assert_ne!(slot_of(b"a{}{b}"), slot_of(b"b"));
    }
}
