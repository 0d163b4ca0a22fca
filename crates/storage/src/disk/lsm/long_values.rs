//! Value files hold long values apart from their keys, so that a merge of runs copies only their addresses.
//!
//! A checkpoint writes the long values of its rows into one new file. [Compaction](super::compaction) combines small
//! files, and empties those that are mostly unused. A file is kept as long as any run refers to it, even from a
//! shadowed row.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use crate::{
    disk::error::{corrupt, unreadable},
    engine::{Bytes, Result},
    fs::File,
};

/// The longest value that is stored in the run next to its key.
pub(super) const INLINE_BYTES_MAX: usize = 4096;

/// The address of a long value in a value file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LongValue {
    /// The number of the file.
    pub(super) file: u64,
    pub(super) offset: u64,
    pub(super) bytes: u32,
    /// CRC-32C of key and value.
    pub(super) checksum: u32,
}

impl LongValue {
    pub(super) fn to_bytes(self) -> [u8; 24] {
        let mut bytes = [0; 24];
        bytes[..8].copy_from_slice(&self.file.to_le_bytes());
        bytes[8..16].copy_from_slice(&self.offset.to_le_bytes());
        bytes[16..20].copy_from_slice(&self.bytes.to_le_bytes());
        bytes[20..].copy_from_slice(&self.checksum.to_le_bytes());
        bytes
    }

    pub(super) fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (file, rest) = bytes.split_first_chunk()?;
        let (offset, rest) = rest.split_first_chunk()?;
        let (bytes, checksum) = rest.split_first_chunk()?;
        Some(Self {
            file: u64::from_le_bytes(*file),
            offset: u64::from_le_bytes(*offset),
            bytes: u32::from_le_bytes(*bytes),
            checksum: u32::from_le_bytes(checksum.try_into().ok()?),
        })
    }
}

/// The checksum covers the key too, so that one key's value is never returned for another key.
pub(super) fn checksum(key: &[u8], value: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(key), value)
}

/// An open value file.
#[derive(Clone, Debug)]
pub(super) struct LongValues {
    pub(super) number: u64,
    pub(super) file: Arc<dyn File>,
    pub(super) path: PathBuf,
    pub(super) bytes: u64,
    /// The bytes in use, as of the last count. Some of them may have become garbage since.
    pub(super) used_bytes: u64,
}

impl LongValues {
    pub(super) fn get(&self, key: &[u8], value: &LongValue) -> Result<Bytes> {
        let mut found: Bytes = std::iter::repeat_n(0, value.bytes as usize).collect();
        let buffer = Arc::get_mut(&mut found).expect("nobody else has it yet");
        self.file.read_exact_at(buffer, value.offset).map_err(unreadable(&self.path))?;
        if checksum(key, &found) == value.checksum { Ok(found) } else { Err(damaged(&self.path)) }
    }
}

fn damaged(path: &Path) -> crate::Error {
    corrupt(path, "a value's checksum does not fit")
}
