//! The encoding of a row in the legacy redb file: a CRC-32C of key and value, then the value.
//!
//! redb verifies page checksums when it opens a file, but not on each read. Without the row checksum, later corruption
//! on the disk would be served as valid data.
//!
//! A *whole* value is stored as `checksum ‖ value`. A value *cut* into pieces (`pieces.rs`) is stored as
//! `checksum ‖ head ‖ tail`. The two forms seed the checksum differently, so their checksums differ for the same key
//! and bytes, and a value cannot be mistaken for a head.

pub(super) const CRC_BYTES: usize = 4;

/// The checksum seeds of the two forms of a row.
const WHOLE: u32 = 0;
pub(super) const CUT: u32 = 0x6375_7421;

/// A decoded row.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Opened<'a> {
    /// The value.
    Whole(&'a [u8]),
    /// The description of a value that is stored in pieces.
    Cut(Cut<'a>),
}

/// A value whose leading bytes are stored in the table of pieces.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Cut<'a> {
    /// The number of pieces.
    pub(super) pieces: u32,
    /// The length of the whole value, including the tail.
    pub(super) value_bytes: u64,
    /// The [`checksum`] of the whole value.
    pub(super) checksum: u32,
    /// The last bytes of the value, which are stored in the row.
    pub(super) tail: &'a [u8],
}

/// Decodes the stored row of `key`. Returns `None` if its checksum does not match.
pub(super) fn open<'a>(key: &[u8], sealed: &'a [u8]) -> Option<Opened<'a>> {
    let (crc, rest) = sealed.split_first_chunk::<CRC_BYTES>()?;
    let crc = u32::from_le_bytes(*crc);
    if crc == checksum(key, rest) {
        return Some(Opened::Whole(rest));
    }
    let (pieces, rest_of_head) = rest.split_first_chunk()?;
    let (value_bytes, rest_of_head) = rest_of_head.split_first_chunk()?;
    let (checksum, tail) = rest_of_head.split_first_chunk()?;
    let cut = Cut {
        pieces: u32::from_le_bytes(*pieces),
        value_bytes: u64::from_le_bytes(*value_bytes),
        checksum: u32::from_le_bytes(*checksum),
        tail,
    };
    (crc == checksum_from(CUT, key, rest)).then_some(Opened::Cut(cut))
}

/// The checksum covers the key too, so that one key's value is never returned for another key.
pub(super) fn checksum(key: &[u8], value: &[u8]) -> u32 {
    checksum_from(WHOLE, key, value)
}

pub(super) fn checksum_from(begin: u32, key: &[u8], bytes: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c_append(begin, key), bytes)
}
