//! A segment: one fixed-size file of the log, and its header.
//!
//! A segment is filled with zeros under a temporary name, synced, and then renamed. So later writes neither grow the
//! file nor allocate blocks, and a sync need not write the file system's metadata. A copy-on-write file system still
//! allocates blocks for each write.

use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use storage::fs::{Disk, File, UNSYNCED_BYTES_MAX};

use super::identity::{ChecksumSeed, Identity};

/// The smallest size of a segment, in bytes.
pub const SEGMENT_BYTES_MIN: u64 = 64 << 10;
/// The greatest size of a segment, in bytes.
pub const SEGMENT_BYTES_MAX: u64 = 1 << 30;
/// The number of a new log's first segment.
pub(super) const FIRST_SEGMENT: u64 = 1;

/// The size of the header at the start of a segment.
pub(super) const HEADER_BYTES: usize = 128;
/// The page size of the operating system's cache. Segment sizes are multiples of it, and batches are padded to it.
pub(super) const PAGE_BYTES: u64 = 4096;

const MAGIC: [u8; 8] = *b"INSIDLOG";
const VERSION: u32 = 1;
const ZEROS: &[u8] = &[0; UNSYNCED_BYTES_MAX as usize];

/// Whether `bytes` is a valid segment size.
pub(super) fn is_size(bytes: u64) -> bool {
    (SEGMENT_BYTES_MIN..=SEGMENT_BYTES_MAX).contains(&bytes) && bytes.is_multiple_of(PAGE_BYTES)
}

/// An open segment.
#[derive(Debug)]
pub(super) struct Segment {
    /// The sequence number, which a log never reuses.
    pub(super) seq: u64,
    /// The seed of the segment's CRCs.
    pub(super) seed: ChecksumSeed,
    /// Its size.
    pub(super) bytes: u64,
    /// The file's path, for error messages and for recycling or removing it.
    pub(super) path: PathBuf,
    /// The open file.
    pub(super) file: Arc<dyn File>,
}

/// The role of a file in the log's directory, according to its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Name {
    /// The segment of this number, in use or next to be used.
    Segment(u64),
    /// A purged segment that is kept for reuse.
    Spare(u64),
    /// A segment that is still being filled with zeros.
    Unfinished(u64),
}

impl Name {
    /// Parses a file name. Returns `None` if the name does not belong to the log.
    pub(super) fn parse(name: &str) -> Option<Self> {
        let (number, kind) = name.split_once('.')?;
        let seq = u64::from_str_radix(number, 16).ok().filter(|seq| format!("{seq:016x}") == number)?;
        match kind {
            "log" => Some(Self::Segment(seq)),
            "spare" => Some(Self::Spare(seq)),
            "tmp" => Some(Self::Unfinished(seq)),
            _ => None,
        }
    }

    /// The file's path in `dir`.
    pub(super) fn path(self, dir: &Path) -> PathBuf {
        dir.join(match self {
            Self::Segment(seq) => format!("{seq:016x}.log"),
            Self::Spare(seq) => format!("{seq:016x}.spare"),
            Self::Unfinished(seq) => format!("{seq:016x}.tmp"),
        })
    }
}

/// Creates the segment `seq`, filled with `bytes` zeros. If filling fails, the temporary file is removed.
pub(super) fn create(disk: &dyn Disk, dir: &Path, identity: &Identity, seq: u64, bytes: u64) -> io::Result<Segment> {
    let unfinished = Name::Unfinished(seq).path(dir);
    let filled = fill(disk, &unfinished, bytes);
    let file = filled.inspect_err(|_| {
        // Free the space, because other writers may be waiting for it. If that fails too, the next startup removes the
        // file.
        let _ = disk.remove(&unfinished);
    })?;
    let path = Name::Segment(seq).path(dir);
    disk.rename(&unfinished, &path)?;
    disk.sync_dir(dir)?;
    Ok(Segment { seq, seed: ChecksumSeed::new(identity, seq), bytes, path, file })
}

/// Checks that the disk has space for `bytes`, by writing and removing a temporary file.
pub(super) fn probe(disk: &dyn Disk, dir: &Path, seq: u64, bytes: u64) -> io::Result<()> {
    let unfinished = Name::Unfinished(seq).path(dir);
    let filled = fill(disk, &unfinished, bytes);
    disk.remove(&unfinished)?;
    filled.map(drop)
}

fn fill(disk: &dyn Disk, path: &Path, bytes: u64) -> io::Result<Arc<dyn File>> {
    let file = disk.create(path)?;
    let mut offset = 0;
    while offset < bytes {
        let piece = usize::try_from(bytes - offset).map_or(ZEROS.len(), |left| left.min(ZEROS.len()));
        file.write_all_at(&ZEROS[..piece], offset)?;
        file.sync_data()?;
        offset += piece as u64;
    }
    Ok(file)
}

/// A segment's header.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Header {
    /// The format version.
    pub(super) version: u32,
    /// The segment's sequence number when the header was written.
    pub(super) seq: u64,
    /// The segment's size.
    pub(super) bytes: u64,
    /// The identity of the log's owner.
    pub(super) identity: Identity,
}

impl Header {
    /// Builds the header for a segment that is about to be used.
    pub(super) fn new(segment: &Segment, identity: &Identity) -> Self {
        Self { version: VERSION, seq: segment.seq, bytes: segment.bytes, identity: identity.clone() }
    }

    /// Whether this version can read the segment.
    pub(super) fn is_readable(&self) -> bool {
        self.version == VERSION
    }

    /// Encodes the header: magic, version, identity's length, sequence number, size, identity, zeros, and a CRC-32C of
    /// all these.
    pub(super) fn encode(&self) -> [u8; HEADER_BYTES] {
        let identity = self.identity.as_bytes();
        let length = u32::try_from(identity.len()).expect("an identity is short");
        let mut out = [0; HEADER_BYTES];
        out[..8].copy_from_slice(&MAGIC);
        out[8..12].copy_from_slice(&self.version.to_le_bytes());
        out[12..16].copy_from_slice(&length.to_le_bytes());
        out[16..24].copy_from_slice(&self.seq.to_le_bytes());
        out[24..32].copy_from_slice(&self.bytes.to_le_bytes());
        out[32..32 + identity.len()].copy_from_slice(identity);
        let crc = crc32c::crc32c(&out[..HEADER_BYTES - 4]);
        out[HEADER_BYTES - 4..].copy_from_slice(&crc.to_le_bytes());
        out
    }

    /// Parses the header at the start of `content`. Returns `None` if it is incomplete or invalid.
    pub(super) fn parse(content: &[u8]) -> Option<Self> {
        let header = content.first_chunk::<HEADER_BYTES>()?;
        let (fields, crc) = header.split_last_chunk::<4>()?;
        if fields[..8] != MAGIC || u32::from_le_bytes(*crc) != crc32c::crc32c(fields) {
            return None;
        }
        let length = usize::try_from(u32::from_le_bytes(fields[12..16].try_into().ok()?)).ok()?;
        Some(Self {
            version: u32::from_le_bytes(fields[8..12].try_into().ok()?),
            seq: u64::from_le_bytes(fields[16..24].try_into().ok()?),
            bytes: u64::from_le_bytes(fields[24..32].try_into().ok()?),
            identity: Identity::new(fields[32..].get(..length)?)?,
        })
    }
}
