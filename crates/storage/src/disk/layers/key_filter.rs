//! A Bloom filter for a memtable, filled as keys are inserted.
//!
//! In a large store most reads are of rows that have not changed recently. The filter lets them skip the layer's tree,
//! which is mostly not in the CPU caches.
//!
//! All clones of a layer share one filter, and bits are never cleared. So the filter may contain keys that a clone
//! lacks, which only costs a lookup. A key is added before its transaction is published, so any reader that can see the
//! row also sees its bits.

use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use xxhash_rust::xxh3::xxh3_64;

/// 512 KiB, or ten bits for each of the 400,000 rows of a typical checkpoint. More rows raise the false positive rate.
const WORDS: usize = 1 << 16;

#[derive(Clone)]
pub(super) struct KeyFilter(Arc<[AtomicU64]>);

impl KeyFilter {
    pub(super) fn new() -> Self {
        Self((0..WORDS).map(|_| AtomicU64::new(0)).collect())
    }

    pub(super) fn insert(&self, key: &[u8]) {
        let (word, bits) = self.word_and_bits(key);
        // Every transaction writes some of the same keys. Skipping the redundant store keeps their words in the
        // readers' CPU caches.
        if word.load(Ordering::Relaxed) & bits != bits {
            word.fetch_or(bits, Ordering::Relaxed);
        }
    }

    /// Whether the layer may contain `key`. There are no false negatives.
    pub(super) fn may_have(&self, key: &[u8]) -> bool {
        let (word, bits) = self.word_and_bits(key);
        word.load(Ordering::Relaxed) & bits == bits
    }

    fn word_and_bits(&self, key: &[u8]) -> (&AtomicU64, u64) {
        let hash = xxh3_64(key);
        let bits = hash.to_be_bytes()[..4].iter().fold(0, |bits, byte| bits | 1 << (byte % 64));
        (&self.0[hash as usize % WORDS], bits)
    }
}

impl fmt::Debug for KeyFilter {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("KeyFilter").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_key_of_a_checkpoint_is_found_and_few_others() {
        let filter = KeyFilter::new();
        (0..400_000_u32).for_each(|number| filter.insert(&number.to_be_bytes()));
        assert!((0..400_000_u32).all(|number| filter.may_have(&number.to_be_bytes())));
        let wrong = (400_000..500_000_u32).filter(|number| filter.may_have(&number.to_be_bytes())).count();
        assert!(wrong < 3_000, "{wrong} of 100,000");
    }
}
