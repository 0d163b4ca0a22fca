//! The block cache.
//!
//! Inserting a block and evicting another costs about as much as reading the block from the page cache. In a store
//! larger than the cache, most blocks would be evicted before their next use. So a data block is admitted only when it
//! is read twice within a short time.

mod spares;

use std::{
    hash::{BuildHasher, Hasher},
    ops::Deref,
    sync::{
        Arc, Mutex, MutexGuard, OnceLock, PoisonError,
        atomic::{AtomicU32, AtomicUsize, Ordering},
    },
};

use quick_cache::{
    OptionsBuilder, Weighter,
    sync::{Cache, DefaultLifecycle},
};

use self::spares::Spares;
use super::block::{BLOCK_BYTES, Block, LONG_BYTES};
use crate::disk::MemoryGate;

/// The number of lock shards, chosen to exceed the number of concurrent readers.
const SHARDS: usize = 16;

/// The memory overhead of one cache entry.
const ENTRY_BYTES: u64 = 100;

/// The approximate number of recently read, uncached blocks that the admission policy tracks.
const RECENT_BLOCKS: usize = 8192;

/// The memory for the checksums of long values' pages. They cover a thousand times as much.
const CHECKSUMS_BYTES: u64 = 1 << 20;

/// Whether the cache keeps a block that was read.
#[derive(Clone, Copy, Debug)]
pub(super) enum Admission {
    Always,
    WhenReadAgain,
    Never,
}

impl Admission {
    /// Returns a scan's policy for a block at `height` above the data blocks. Scans always cache index blocks, because
    /// every read of a child needs them.
    pub(super) fn at(height: u32) -> Self {
        if height == 0 { Self::WhenReadAgain } else { Self::Always }
    }
}

/// Identifies a block by its run's number and its offset in the file.
pub(super) type BlockId = (u64, u64);

/// A cache of blocks, bounded in bytes. Scans do not evict frequently read blocks.
pub(in crate::disk) struct BlockCache {
    blocks: Cache<BlockId, Block, ByBytes, FixedHash>,
    /// A hash table of recently read blocks. One half of a block's hash selects the slot, which stores the other half.
    recent: Box<[AtomicU32]>,
    spares: Spares,
    checksums: Cache<BlockId, Arc<[u32]>, ByBytes, FixedHash>,
    bytes_max: usize,
    sizes: Mutex<Sizes>,
    /// Admits the long blocks that compaction reads.
    pub(in crate::disk) gate: OnceLock<Arc<dyn MemoryGate>>,
}

struct Sizes {
    /// The present bound.
    bytes: usize,
    /// The part of it that all [`CacheReservation`]s hold together.
    reserved_bytes: usize,
}

impl BlockCache {
    pub(super) fn new(bytes: usize) -> Self {
        let (blocks, checksums) = (by_bytes(SHARDS, bytes as u64), by_bytes(1, CHECKSUMS_BYTES));
        let recent = (0..RECENT_BLOCKS).map(|_| AtomicU32::new(0)).collect();
        let sizes = Sizes { bytes, reserved_bytes: 0 }.into();
        Self { blocks, recent, spares: Spares::default(), checksums, bytes_max: bytes, sizes, gate: OnceLock::new() }
    }

    /// The memory that it uses now.
    pub(in crate::disk) fn bytes(&self) -> usize {
        (self.blocks.weight() + self.checksums.weight()) as usize + self.sizes().reserved_bytes
    }

    /// Changes its bound, up to the size that it was created with.
    pub(in crate::disk) fn limit(&self, bytes: usize) {
        let mut sizes = self.sizes();
        sizes.bytes = bytes.min(self.bytes_max);
        self.resize(&sizes);
    }

    /// The checksums of the long value at this place of a file.
    pub(super) fn checksums<E>(
        &self,
        id: BlockId,
        compute: impl FnOnce() -> Result<Arc<[u32]>, E>,
    ) -> Result<Arc<[u32]>, E> {
        self.checksums.get(&id).map_or_else(|| compute().inspect(|new| self.checksums.insert(id, new.clone())), Ok)
    }

    pub(super) fn get(&self, id: BlockId) -> Option<Block> {
        self.blocks.get(&id)
    }

    pub(super) fn offer(&self, id: BlockId, admission: Admission, block: &Block<impl Deref<Target = [u8]>>) {
        let is_kept = match admission {
            Admission::Always => true,
            Admission::WhenReadAgain => {
                let hash = FixedHash.hash_one(id);
                let mark = (hash >> 32) as u32;
                self.recent[hash as usize % RECENT_BLOCKS].swap(mark, Ordering::Relaxed) == mark
            }
            Admission::Never => false,
        };
        if is_kept && block.bytes() <= LONG_BYTES {
            let mut evicted = [None, None];
            self.blocks.insert_with_lifecycle(
                id,
                block.copy_into(self.spares.take(block.indexed_bytes())),
                &mut evicted,
            );
            evicted.into_iter().flatten().for_each(|(_, block)| self.spares.keep(block.into_buffer()));
        }
    }

    /// Changes the reserved amount and returns true, unless that would leave less than half of the cache for blocks.
    fn set_reserved(&self, change: impl FnOnce(usize) -> usize) -> bool {
        let mut sizes = self.sizes();
        let wanted = change(sizes.reserved_bytes);
        if wanted > sizes.reserved_bytes.max(sizes.bytes / 2) {
            return false;
        }
        sizes.reserved_bytes = wanted;
        self.resize(&sizes);
        true
    }

    fn resize(&self, &Sizes { bytes, reserved_bytes }: &Sizes) {
        self.blocks.set_capacity((bytes - reserved_bytes.min(bytes / 2)) as u64);
    }

    fn sizes(&self) -> MutexGuard<'_, Sizes> {
        self.sizes.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn by_bytes<V: Clone>(shards: usize, bytes: u64) -> Cache<BlockId, V, ByBytes, FixedHash>
where
    ByBytes: Weighter<BlockId, V>,
{
    let options = OptionsBuilder::new()
        .shards(shards)
        .weight_capacity(bytes)
        .estimated_items_capacity(bytes as usize / BLOCK_BYTES)
        .build()
        .expect("both capacities are given");
    Cache::with_options(options, ByBytes, FixedHash, DefaultLifecycle::default())
}

/// Memory taken from the block cache's budget for another use. Dropping the reservation returns it.
#[derive(Debug)]
pub(super) struct CacheReservation {
    cache: Arc<BlockCache>,
    bytes: AtomicUsize,
}

impl CacheReservation {
    pub(super) fn new(cache: Arc<BlockCache>) -> Self {
        Self { cache, bytes: AtomicUsize::new(0) }
    }

    /// Tries to reserve `bytes` more, and returns whether it succeeded.
    pub(super) fn grow(&self, bytes: usize) -> bool {
        let is_reserved = self.cache.set_reserved(|reserved| reserved + bytes);
        if is_reserved {
            self.bytes.fetch_add(bytes, Ordering::Relaxed);
        }
        is_reserved
    }
}

impl Drop for CacheReservation {
    fn drop(&mut self) {
        self.cache.set_reserved(|reserved| reserved - *self.bytes.get_mut());
    }
}

impl std::fmt::Debug for BlockCache {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("BlockCache").field("bytes", &self.blocks.weight()).finish_non_exhaustive()
    }
}

#[derive(Clone)]
struct ByBytes;

impl Weighter<BlockId, Block> for ByBytes {
    fn weight(&self, _: &BlockId, block: &Block) -> u64 {
        block.buffer_bytes() as u64 + ENTRY_BYTES
    }
}

impl Weighter<BlockId, Arc<[u32]>> for ByBytes {
    fn weight(&self, _: &BlockId, checksums: &Arc<[u32]>) -> u64 {
        size_of_val(&**checksums) as u64 + ENTRY_BYTES
    }
}

/// An unseeded hash, so that simulations are reproducible. Clients cannot choose block offsets, so they cannot force
/// collisions.
#[derive(Clone)]
struct FixedHash;

impl BuildHasher for FixedHash {
    type Hasher = Mix;

    fn build_hasher(&self) -> Mix {
        Mix(0)
    }
}

struct Mix(u64);

impl Hasher for Mix {
    fn write(&mut self, bytes: &[u8]) {
        bytes.iter().for_each(|byte| self.write_u64(u64::from(*byte)));
    }

    fn write_u64(&mut self, number: u64) {
        // The multiplication mixes low bits into high ones, and the XOR folds the high half back into the low half.
        let product = u128::from(self.0 ^ number ^ 0x9E37_79B9_7F4A_7C15) * 0xA076_1D64_78BD_642F;
        self.0 = product as u64 ^ (product >> 64) as u64;
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::lsm::block::{BlockBuilder, Payload};

    /// Inserts a block with one row, whose length depends on `key`.
    fn keep(cache: &BlockCache, key: u64) -> Block {
        let mut builder = BlockBuilder::default();
        builder.push(&key.to_be_bytes(), Payload::Inline(&value(key)));
        let bytes = builder.finish(|pieces| pieces.concat());
        cache.offer((1, key), Admission::Always, &Block::parse(bytes).unwrap());
        cache.blocks.peek(&(1, key)).unwrap()
    }

    fn value(key: u64) -> Vec<u8> {
        vec![key as u8; 3_900 + key as usize % 100]
    }

    #[test]
    fn a_full_cache_uses_the_memory_of_the_blocks_that_it_evicts() {
        let cache = BlockCache::new(1 << 20);
        (0..1_000).for_each(|key| drop(keep(&cache, key)));
        // This is the shortest block. A newly allocated buffer would contain only zeros after it.
        let block = keep(&cache, 1_000);
        assert_eq!(block.get(&1_000_u64.to_be_bytes()), Some(Payload::Inline(&value(1_000))));
        let end = block.bytes();
        assert!(block.into_buffer()[end..].iter().any(|byte| *byte != 0));
    }

    #[test]
    fn a_block_that_is_evicted_stays_whole_for_its_reader() {
        let cache = BlockCache::new(1 << 20);
        let held: Vec<_> = (0..1_000).map(|key| (key, keep(&cache, key))).collect();
        assert!(cache.blocks.len() < 300);
        for (key, block) in held {
            assert_eq!(block.get(&key.to_be_bytes()), Some(Payload::Inline(&value(key))));
        }
    }

    #[test]
    fn blocks_that_are_read_again_are_kept_and_none_that_is_read_once() {
        let (cache, block) = (BlockCache::new(64 << 20), Block::parse(&[0; 6][..]).unwrap());
        for read in 0..20_000 {
            cache.offer((1, read % 100 * 4_100), Admission::WhenReadAgain, &block);
            cache.offer((2, read * 4_100), Admission::WhenReadAgain, &block);
        }
        let kept = (0..100).filter(|read| cache.get((1, read * 4_100)).is_some()).count();
        assert!(kept > 90, "{kept} of 100");
        assert_eq!(cache.blocks.len(), kept);
    }

    #[test]
    fn reservations_take_up_to_half_of_the_cache_until_they_are_dropped() {
        let cache = Arc::new(BlockCache::new(8 << 20));
        let (first, second) = (CacheReservation::new(cache.clone()), CacheReservation::new(cache.clone()));
        assert!(first.grow(1 << 20) && first.grow(2 << 20) && !second.grow(2 << 20) && second.grow(1 << 20));
        assert_eq!(cache.blocks.capacity(), 4 << 20);
        drop(first);
        assert_eq!(cache.blocks.capacity(), 7 << 20);
    }
}
