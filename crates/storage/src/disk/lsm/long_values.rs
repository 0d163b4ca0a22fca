//! Value files hold long values apart from their keys, so that a merge of runs copies only their addresses.
//!
//! A checkpoint writes the long values of its rows into one new file. [Compaction](super::compaction) combines small
//! files, and empties those that are mostly unused. A file is kept as long as any run refers to it, even from a
//! shadowed row.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use super::cache::BlockCache;
use crate::{
    disk::error::{corrupt, unreadable},
    engine::{Bytes, Result, copy_part},
    fs::File,
};

/// The longest value that is stored in the run next to its key.
pub(super) const INLINE_BYTES_MAX: usize = 4096;

/// A part of a value is read and verified in pages of this size.
const PAGE_BYTES: usize = 4096;
/// A whole value is verified in chunks of this size.
const CHUNK_BYTES: usize = 16 * PAGE_BYTES;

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
    pub(super) cache: Arc<BlockCache>,
}

impl LongValues {
    pub(super) fn get(&self, key: &[u8], value: &LongValue) -> Result<Bytes> {
        let read = |buffer: &mut [u8]| self.file.read_exact_at(buffer, value.offset);
        let found = Bytes::filled(value.bytes as usize, read).map_err(unreadable(&self.path))?;
        if checksum(key, &found) == value.checksum { Ok(found) } else { Err(damaged(&self.path)) }
    }

    /// As [`View::read_part`](crate::View::read_part). The file has one checksum for each value, so the first read verifies all of it.
    pub(super) fn read_part(&self, key: &[u8], value: &LongValue, offset: usize, out: &mut [u8]) -> Result<bool> {
        let (first, end) = (offset / PAGE_BYTES, (offset + out.len()).div_ceil(PAGE_BYTES));
        let checksums = self.cache.checksums((self.number, value.offset), || self.page_checksums(key, value))?;
        let Some(expected) = checksums.get(end) else { return Ok(false) };
        let pages = self.read(value, first * PAGE_BYTES, (end - first) * PAGE_BYTES)?;
        if crc32c::crc32c_append(checksums[first], &pages) != *expected {
            return Err(damaged(&self.path));
        }
        Ok(copy_part(&pages, offset % PAGE_BYTES, out))
    }

    /// Verifies a value, and returns the state of its checksum before each page and at its end.
    fn page_checksums(&self, key: &[u8], value: &LongValue) -> Result<Arc<[u32]>> {
        let (mut all, mut last) = (Vec::new(), checksum(key, &[]));
        for offset in (0..value.bytes as usize).step_by(CHUNK_BYTES) {
            for page in self.read(value, offset, CHUNK_BYTES)?.chunks(PAGE_BYTES) {
                all.push(last);
                last = crc32c::crc32c_append(last, page);
            }
        }
        all.push(last);
        if last == value.checksum { Ok(all.into()) } else { Err(damaged(&self.path)) }
    }

    fn read(&self, value: &LongValue, offset: usize, bytes_max: usize) -> Result<Vec<u8>> {
        let mut bytes = vec![0; bytes_max.min((value.bytes as usize).saturating_sub(offset))];
        self.file.read_exact_at(&mut bytes, value.offset + offset as u64).map_err(unreadable(&self.path))?;
        Ok(bytes)
    }
}

fn damaged(path: &Path) -> crate::Error {
    corrupt(path, "a value's checksum does not fit")
}
