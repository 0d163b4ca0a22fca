//! A Bloom filter, which lets a lookup skip most runs that do not contain the key.
//!
//! All bits of a key lie in one group of 64 bytes, so a lookup touches one cache line (Putze, Sanders, Singler:
//! "Cache-, Hash- and Space-Efficient Bloom Filters"). With twelve bits for each key, the false positive rate is about
//! 1 in 150.

use xxhash_rust::xxh3::xxh3_64;

const BITS_PER_KEY: usize = 12;
const BITS_SET: u32 = 7;
const GROUP_BYTES: usize = 64;
const GROUP_BITS: u32 = 8 * GROUP_BYTES as u32;

/// The hash of a key, computed once for all filters.
#[derive(Clone, Copy, Debug)]
pub(super) struct KeyHash(u64);

impl KeyHash {
    pub(super) fn of(key: &[u8]) -> Self {
        Self(xxh3_64(key))
    }

    /// Whether the key belongs to a sample of one in `count` keys.
    pub(super) fn is_one_in(self, count: u64) -> bool {
        self.0.is_multiple_of(count)
    }
}

/// The Bloom filter of one run. Its bytes are part of the disk format.
#[derive(Debug)]
pub(super) struct Filter(Vec<Group>);

#[derive(Clone, Copy, Debug)]
#[repr(align(64))]
struct Group([u8; GROUP_BYTES]);

impl Filter {
    /// Creates an empty filter sized for `count` keys. More keys only raise the false positive rate.
    pub(super) fn for_keys(count: u64) -> Self {
        let groups =
            usize::try_from(count).unwrap_or(usize::MAX / BITS_PER_KEY) * BITS_PER_KEY / GROUP_BITS as usize + 1;
        Self(vec![Group([0; GROUP_BYTES]); groups])
    }

    /// Parses a stored filter. Returns `None` if its length is invalid.
    pub(super) fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (groups, rest) = bytes.as_chunks();
        (!groups.is_empty() && rest.is_empty()).then(|| Self(groups.iter().copied().map(Group).collect()))
    }

    pub(super) fn into_bytes(self) -> Vec<u8> {
        self.0.iter().flat_map(|group| group.0).collect()
    }

    pub(super) fn insert(&mut self, key: KeyHash) {
        let group = self.group(key);
        for bit in bits(key) {
            self.0[group].0[bit as usize / 8] |= 1 << (bit % 8);
        }
    }

    /// Whether the run may contain the key. There are no false negatives.
    pub(super) fn may_have(&self, key: KeyHash) -> bool {
        let Group(group) = &self.0[self.group(key)];
        // Without a branch for each bit, the CPU can load the groups of several filters in parallel.
        bits(key).fold(1, |all, bit| all & group[bit as usize / 8] >> (bit % 8)) == 1
    }

    /// Returns the index of the group that holds the key's bits.
    fn group(&self, KeyHash(hash): KeyHash) -> usize {
        let groups = self.0.len() as u64;
        (((hash >> 32) * groups) >> 32) as usize
    }
}

/// The bits of a key within its group.
fn bits(KeyHash(hash): KeyHash) -> impl Iterator<Item = u32> {
    let (start, step) = (hash as u32, (hash >> 16) as u32 | 1);
    (0..BITS_SET).map(move |number| start.wrapping_add(number.wrapping_mul(step)) % GROUP_BITS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_key_is_found_and_few_others() {
        let key = |number: u64| KeyHash::of(&number.to_be_bytes());
        for count in [0, 1, 100, 50_000] {
            let mut filter = Filter::for_keys(count);
            (0..count).for_each(|number| filter.insert(key(number)));
            assert!((0..count).all(|number| filter.may_have(key(number))));
            let wrong = (0..100_000).filter(|number| filter.may_have(key(1 << 40 | number))).count();
            assert!(wrong < 1_500, "{wrong} of 100,000 beside {count}");
        }
    }

    #[test]
    fn the_bytes_are_a_format() {
        let mut filter = Filter::for_keys(100);
        (0..100_u64).for_each(|number| filter.insert(KeyHash::of(&number.to_be_bytes())));
        let bytes = filter.into_bytes();
        assert_eq!((bytes.len(), xxh3_64(&bytes)), (192, 9_864_243_194_213_763_470));
    }
}
