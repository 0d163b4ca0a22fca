//! A run: an immutable file of rows in ascending key order, known elsewhere as an SSTable.
//!
//! 1. The rows are stored in data [blocks](super::block). Index blocks above them hold each child block's *separator*,
//!    [`Address`] and row count, up to a single *root*. So a run is a B+tree built bottom-up. A separator is above all earlier
//!    keys, and at most the child's first key.
//! 2. An address includes the checksum of its block, and the [manifest](super::manifest) has the address of the root.
//!    So a reader detects corruption anywhere, and also a file that belongs to another version of the store.
//! 3. The root, and an upper run's Bloom filter and [range tombstones](super::ranges), stay in memory. All other blocks are read through the block cache.
//! 4. Lookups build [summaries](summary) of the index blocks, in memory reserved from the block cache.
//! 5. Compaction *trims* a run as it merges it: the rows below a *floor* no longer count. Every block is written after its children, so
//!    the start of the file is then never read again, and its disk space is freed.

mod cursor;
mod look_up;
mod summary;
mod writer;

use std::{
    ops::Deref,
    path::{Path, PathBuf},
    sync::{Arc, OnceLock},
    task::Poll,
};

pub(super) use self::{cursor::RunCursor, writer::RunWriter};
use super::{
    block::{Block, LONG_BYTES, Payload},
    cache::{Admission, BlockCache, BlockId, CacheReservation},
    filter::{Filter, KeyHash},
    ranges::Ranges,
};
use crate::{
    disk::error::{corrupt, unreadable},
    engine::{Bytes, Result},
    fs::File,
};

/// The position, length and checksum of a block or filter in a run's file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Address {
    pub(super) offset: u64,
    pub(super) bytes: u32,
    /// CRC-32C.
    pub(super) checksum: u32,
}

impl Address {
    fn to_bytes(self) -> [u8; 16] {
        let mut bytes = [0; 16];
        bytes[..8].copy_from_slice(&self.offset.to_le_bytes());
        bytes[8..12].copy_from_slice(&self.bytes.to_le_bytes());
        bytes[12..].copy_from_slice(&self.checksum.to_le_bytes());
        bytes
    }

    fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (offset, rest) = bytes.split_first_chunk()?;
        let (bytes, checksum) = rest.split_first_chunk()?;
        Some(Self {
            offset: u64::from_le_bytes(*offset),
            bytes: u32::from_le_bytes(*bytes),
            checksum: u32::from_le_bytes(checksum.try_into().ok()?),
        })
    }
}

/// An index block's entry for one child block.
#[derive(Clone, Copy, Debug)]
struct Child {
    address: Address,
    /// The number of data rows in the child's subtree.
    rows: u32,
}

impl Child {
    fn to_bytes(self) -> [u8; 20] {
        let mut bytes = [0; 20];
        bytes[..16].copy_from_slice(&self.address.to_bytes());
        bytes[16..].copy_from_slice(&self.rows.to_le_bytes());
        bytes
    }

    fn from_payload(payload: Payload<'_>) -> Option<Self> {
        let Payload::Inline(bytes) = payload else { return None };
        let (address, rows) = bytes.split_at_checked(16)?;
        Some(Self { address: Address::from_bytes(address)?, rows: u32::from_le_bytes(rows.try_into().ok()?) })
    }
}

/// The manifest's entry for a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct RunInfo {
    /// The file number. It is never reused within a store.
    pub(super) number: u64,
    /// The file's length.
    pub(super) bytes: u64,
    pub(super) rows: u64,
    /// The number of rows that are tombstones.
    pub(super) removals: u64,
    /// The total size of the run's long values, which are stored in value files.
    pub(super) long_bytes: u64,
    /// How many levels of blocks lie below the root.
    pub(super) height: u32,
    pub(super) root: Address,
    pub(super) filter: Option<Address>,
    pub(super) ranges: Option<Address>,
}

/// A run as one version of the tree has it.
#[derive(Clone, Debug)]
pub(super) struct Run {
    content: Arc<RunFile>,
    /// At most the first key. In the bottom level, it is above all keys of the run before.
    pub(super) start: Bytes,
    /// If the run is trimmed, `start` is its floor, and so many bytes at the start of the file are never read.
    pub(super) trimmed_bytes: Option<u64>,
}

impl Deref for Run {
    type Target = RunFile;

    fn deref(&self) -> &RunFile {
        &self.content
    }
}

/// What an upper run does to the older runs' data, as compaction has estimated it.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Shadow {
    /// The bytes by which tombstones and shorter values shrink the data.
    pub(super) shrinkage_bytes: u64,
    /// The bytes of the older rows that it hides, and of its own tombstones.
    pub(super) garbage_bytes: u64,
}

/// The open file of a run.
#[derive(Debug)]
pub(super) struct RunFile {
    pub(super) info: RunInfo,
    pub(super) path: PathBuf,
    pub(super) file: Arc<dyn File>,
    pub(super) shadow: OnceLock<Shadow>,
    ranges: Ranges,
    root: Block,
    summary: summary::SummaryCell,
    filter: Option<Filter>,
    cache: Arc<BlockCache>,
    /// The memory reserved for the index summaries.
    reservation: CacheReservation,
}

/// A reference to one row of a block.
#[derive(Clone, Debug)]
pub(in crate::disk) struct FoundRow {
    block: Block,
    at: usize,
}

impl FoundRow {
    pub(super) fn payload(&self) -> Payload<'_> {
        self.block.row(self.at).1
    }

    /// As [`Block::row_bytes`].
    pub(super) fn bytes(&self) -> u64 {
        self.block.row_bytes(self.at)
    }
}

impl Run {
    /// Opens the run that `info` describes, and reads its root and filter.
    pub(super) fn open(info: RunInfo, file: Arc<dyn File>, path: PathBuf, cache: Arc<BlockCache>) -> Result<Self> {
        let bytes = file.len().map_err(unreadable(&path))?;
        if bytes != info.bytes {
            return Err(corrupt(&path, format_args!("it has {bytes} bytes, not {}", info.bytes)));
        }
        let read = |address| read(&*file, &path, address, Wait::Yes).map(waited);
        let root = parse(read(info.root)?, &path)?;
        let filter = info.filter.map(|address| {
            let filter = Filter::from_bytes(&read(address)?);
            filter.ok_or_else(|| corrupt(&path, "its filter is none"))
        });
        let ranges = info.ranges.map(|address| {
            let ranges = Ranges::from_bytes(&read(address)?);
            ranges.ok_or_else(|| corrupt(&path, "its range tombstones are cut short"))
        });
        let start = [root.prefix(), root.row(0).0].concat().into();
        let (summary, reservation) = (summary::SummaryCell::new(), CacheReservation::new(cache.clone()));
        let (filter, ranges, shadow) = (filter.transpose()?, ranges.transpose()?.unwrap_or_default(), OnceLock::new());
        let content = RunFile { info, filter, path, file, shadow, ranges, root, summary, cache, reservation };
        Ok(Self { content: Arc::new(content), start, trimmed_bytes: None })
    }

    /// The same run without the rows below `floor`.
    pub(super) fn trimmed(&self, floor: &[u8]) -> Result<Self> {
        let floor = floor.max(self.floor());
        Ok(Self { content: self.content.clone(), start: floor.into(), trimmed_bytes: Some(self.offset_of(floor)?) })
    }

    /// No row below this key counts.
    pub(super) fn floor(&self) -> &[u8] {
        if self.trimmed_bytes.is_some() { &self.start } else { &[] }
    }

    /// Returns the size of the run, including its long values. For a trimmed run it is an estimate.
    pub(super) fn bytes(&self) -> u64 {
        let left_bytes = self.info.bytes - self.trimmed_bytes.unwrap_or(0);
        left_bytes + (u128::from(self.info.long_bytes) * u128::from(left_bytes) / u128::from(self.info.bytes)) as u64
    }

    pub(super) fn has_ranges(&self) -> bool {
        !self.ranges.is_empty()
    }

    /// The range tombstones that end after `key`, without what lies below the floor.
    pub(super) fn ranges_from(&self, key: &[u8]) -> impl Iterator<Item = (&[u8], &[u8])> + use<'_> {
        let ranges = self.ranges.ending_after(key.max(self.floor()));
        ranges.iter().map(|(start, end)| (self.floor().max(start), &end[..]))
    }

    /// Whether a range tombstone deletes `key` from the older runs.
    pub(super) fn removes(&self, key: &[u8]) -> bool {
        self.has_ranges() && self.ranges_from(key).next().is_some_and(|(start, _)| start <= key)
    }

    /// Whether the run may contain the key. There are no false negatives.
    pub(super) fn may_have(&self, key: KeyHash) -> bool {
        self.filter.as_ref().is_none_or(|filter| filter.may_have(key))
    }

    fn child_info(&self, block: &Block, at: usize) -> Result<Child> {
        Child::from_payload(block.row(at).1).ok_or_else(|| corrupt(&self.path, "a block leads nowhere"))
    }

    /// Reads the child block that row `at` of an index block points to.
    fn child(&self, block: &Block, at: usize, admission: Admission) -> Result<Block> {
        let address = self.child_info(block, at)?.address;
        let read = || self.block(address, admission, Wait::Yes).map(waited);
        let is_gated = matches!(admission, Admission::Never) && address.bytes as usize > LONG_BYTES;
        let Some(gate) = self.cache.gate.get().filter(|_| is_gated) else { return read() };
        let mut found = None;
        // The new run's writer copies the key.
        gate.pass(2 * address.bytes as usize, &mut || found = Some(read()));
        found.expect("the gate lets every caller pass")
    }

    fn block(&self, address: Address, admission: Admission, wait: Wait) -> Result<Poll<Block>> {
        if let Some(block) = self.block_in_memory(address) {
            return Ok(Poll::Ready(block));
        }
        if matches!(wait, Wait::UpTo(bytes) if address.bytes > bytes) {
            return Ok(Poll::Pending);
        }
        let Poll::Ready(bytes) = read(&*self.file, &self.path, address, wait)? else { return Ok(Poll::Pending) };
        let block = parse(bytes, &self.path)?;
        self.cache.offer(self.block_id(address), admission, &block);
        Ok(Poll::Ready(block))
    }

    fn block_in_memory(&self, address: Address) -> Option<Block> {
        if address == self.info.root { Some(self.root.clone()) } else { self.cache.get(self.block_id(address)) }
    }

    fn block_id(&self, address: Address) -> BlockId {
        (self.info.number, address.offset)
    }
}

/// Whether a read blocks until the disk answers. See [`File::poll_read_exact_at`].
#[derive(Clone, Copy, Debug)]
pub(super) enum Wait {
    Yes,
    No,
    /// As `Yes`, but a block above this size is not read, and stays pending.
    UpTo(u32),
}

/// Unwraps the result of a read with [`Wait::Yes`], which is never pending.
pub(super) fn waited<T>(read: Poll<T>) -> T {
    let Poll::Ready(found) = read else { unreachable!("a read that waits is never pending") };
    found
}

fn read(file: &dyn File, path: &Path, address: Address, wait: Wait) -> Result<Poll<Arc<[u8]>>> {
    // The length is safe to allocate, because the address comes from data whose checksum was verified.
    let mut bytes: Arc<[u8]> = std::iter::repeat_n(0, address.bytes as usize).collect();
    let buffer = Arc::get_mut(&mut bytes).expect("nobody else has it yet");
    Ok(read_into(buffer, file, path, address, wait)?.map(|()| bytes))
}

fn read_into(buffer: &mut [u8], file: &dyn File, path: &Path, address: Address, wait: Wait) -> Result<Poll<()>> {
    let read = match wait {
        Wait::Yes | Wait::UpTo(_) => file.read_exact_at(buffer, address.offset).map(Poll::Ready),
        Wait::No => file.poll_read_exact_at(buffer, address.offset),
    };
    if read.map_err(unreadable(path))?.is_pending() {
        return Ok(Poll::Pending);
    }
    if crc32c::crc32c(buffer) == address.checksum {
        Ok(Poll::Ready(()))
    } else {
        Err(corrupt(path, format_args!("the checksum at {} does not fit", address.offset)))
    }
}

fn parse<B: Deref<Target = [u8]>>(bytes: B, path: &Path) -> Result<Block<B>> {
    let block = Block::parse(bytes).filter(|block| block.count() > 0);
    block.ok_or_else(|| corrupt(path, "a block contradicts itself"))
}
