//! A block: the unit in which a run stores rows, in ascending key order.
//!
//! ```text
//! rows     for each: length of the suffix, suffix, payload
//! offsets  where each row begins, 2 bytes each
//! prefix   the common prefix of all keys
//! lengths  of the prefix, 4 bytes; the number of rows, 2 bytes
//! ```
//!
//! The prefix is stored once, and the offsets allow a binary search. Lengths in rows are [varints](varint), and all
//! other numbers are little-endian. A block accepts no more rows once its suffixes and payloads reach [`BLOCK_BYTES`],
//! so 2 bytes are enough for an offset. The exception is an index block, which always takes a second row: if its first
//! key is too long for that, the offsets have 4 bytes, and the number of rows has the bit [`WIDE`].

mod hash_index;

use std::{
    ops::{Deref, Range},
    sync::Arc,
};

use super::{long_values::LongValue, varint};
use crate::keys::shared_bytes;

/// A block accepts no more rows once it has reached this size.
pub(super) const BLOCK_BYTES: usize = 4096;

/// A key or block above this size is *long*. It may have megabytes, so it is in memory only while it is used.
pub(super) const LONG_BYTES: usize = 64 << 10;

/// So much of a long key stands in for it as a lower bound.
pub(super) const BOUND_BYTES: usize = 256;

/// The size of the two length fields at the end of a block.
const LENGTHS_BYTES: usize = 4 + 2;

/// The most bytes for a row's offset and the length of its suffix.
const ROW_OVERHEAD_BYTES_MAX: usize = 4 + 5;

/// Marks a block whose offsets have 4 bytes. No block has this many rows.
const WIDE: u16 = 1 << 15;

/// The part of a row that follows its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Payload<'a> {
    /// A tombstone: the key is deleted.
    Removed,
    /// The value, stored in the block.
    Inline(&'a [u8]),
    /// The address of a value in a value file.
    Long(LongValue),
}

// The tag that starts a payload. These numbers are part of the disk format. New tags must be below `TAG_INLINE`.
const TAG_REMOVED: u64 = 0;
const TAG_LONG: u64 = 1;
/// Earlier releases wrote this for a tombstone with a hint for scans, which is ignored.
const TAG_GAP: u64 = 2;
/// The tag of an inline value is this number plus the value's length.
const TAG_INLINE: u64 = 8;

impl<'a> Payload<'a> {
    pub(super) fn is_removal(&self) -> bool {
        matches!(self, Self::Removed)
    }

    fn write(&self, out: &mut Vec<u8>) {
        match self {
            Self::Removed => varint::write(TAG_REMOVED, out),
            Self::Inline(value) => {
                varint::write(TAG_INLINE + value.len() as u64, out);
                out.extend_from_slice(value);
            }
            Self::Long(value) => {
                varint::write(TAG_LONG, out);
                out.extend_from_slice(&value.to_bytes());
            }
        }
    }

    /// Parses a payload that spans all of `bytes`.
    #[inline]
    fn read(mut bytes: &'a [u8]) -> Option<Self> {
        match varint::read(&mut bytes)? {
            TAG_REMOVED if bytes.is_empty() => Some(Self::Removed),
            TAG_GAP => Some(Self::Removed),
            TAG_LONG => LongValue::from_bytes(bytes).map(Self::Long),
            tag => (tag.checked_sub(TAG_INLINE)? == bytes.len() as u64).then_some(Self::Inline(bytes)),
        }
    }
}

/// Collects the rows of a block.
#[derive(Debug, Default)]
pub(super) struct BlockBuilder {
    first_key: Vec<u8>,
    /// The keys and payloads, one after the other. A key lacks the prefix that it shares with the first key.
    raw: Vec<u8>,
    rows: Vec<RawRow>,
    /// The size of all whole keys and payloads.
    whole_bytes: usize,
    /// The buffer in which blocks are encoded.
    encoded: Vec<u8>,
}

#[derive(Debug)]
struct RawRow {
    /// The length of the prefix that its key shares with the first key. That of the last row is common to all keys.
    shared_bytes: usize,
    /// Where the rest of its key lies in `raw`. The payload follows up to `end`.
    key: Range<usize>,
    end: usize,
}

impl BlockBuilder {
    /// Whether the block can accept a row with `key`. A key that shortens the common prefix makes every row longer. A long
    /// key begins a block, so that reads of other rows do not pay for it.
    pub(super) fn accepts(&self, key: &[u8]) -> bool {
        let shared = self.shared_bytes(key);
        self.whole_bytes - self.rows.len() * shared < BLOCK_BYTES && key.len() - shared <= LONG_BYTES
    }

    /// Appends a row. Keys must be added in ascending order.
    pub(super) fn push(&mut self, key: &[u8], payload: Payload<'_>) {
        if self.rows.is_empty() {
            self.first_key.reserve_exact(key.len() + LENGTHS_BYTES);
            self.first_key.extend_from_slice(key);
        }
        let (shared_bytes, start) = (self.shared_bytes(key), self.raw.len());
        self.raw.extend_from_slice(&key[shared_bytes..]);
        let key = start..self.raw.len();
        payload.write(&mut self.raw);
        self.rows.push(RawRow { shared_bytes, key, end: self.raw.len() });
        self.whole_bytes += shared_bytes + self.raw.len() - start;
    }

    pub(super) fn count(&self) -> usize {
        self.rows.len()
    }

    /// Returns about the size of the encoded block.
    pub(super) fn bytes(&self) -> usize {
        self.rows.last().map_or(0, |last| self.whole_bytes - (self.rows.len() - 1) * last.shared_bytes)
    }

    /// Returns the last key in two pieces.
    pub(super) fn last_key(&self) -> [&[u8]; 2] {
        let last = self.rows.last().expect("the block has a row");
        [&self.first_key[..last.shared_bytes], &self.raw[last.key.clone()]]
    }

    /// Returns the length that the common prefix would have after adding `key`.
    fn shared_bytes(&self, key: &[u8]) -> usize {
        let Some(last) = self.rows.last() else { return key.len() };
        let prefix = &self.first_key[..last.shared_bytes];
        if key.starts_with(prefix) { prefix.len() } else { shared_bytes(prefix, key) }
    }

    /// Passes the encoded block to `write` in two pieces, and resets the builder.
    pub(super) fn finish<T>(&mut self, write: impl FnOnce([&[u8]; 2]) -> T) -> T {
        let prefix_bytes = self.rows.last().map_or(0, |last| last.shared_bytes);
        let mut out = std::mem::take(&mut self.encoded);
        out.reserve(self.bytes() - prefix_bytes + ROW_OVERHEAD_BYTES_MAX * self.rows.len());
        let mut offsets = Vec::with_capacity(self.rows.len());
        for row in &self.rows {
            offsets.push(u32::try_from(out.len()).expect("keys are shorter than 4 GiB"));
            let shared = &self.first_key[prefix_bytes..row.shared_bytes];
            varint::write((shared.len() + row.key.len()) as u64, &mut out);
            out.extend_from_slice(shared);
            out.extend_from_slice(&self.raw[row.key.start..row.end]);
        }
        let is_wide = offsets.last().is_some_and(|last| *last > u16::MAX.into());
        offsets.iter().for_each(|offset| out.extend_from_slice(&offset.to_le_bytes()[..if is_wide { 4 } else { 2 }]));

        let mut end = std::mem::take(&mut self.first_key);
        end.truncate(prefix_bytes);
        end.extend_from_slice(&u32::try_from(prefix_bytes).expect("keys are shorter than 4 GiB").to_le_bytes());
        let count = u16::try_from(self.rows.len()).expect("a full block takes no more rows");
        end.extend_from_slice(&(if is_wide { count | WIDE } else { count }).to_le_bytes());
        self.raw.clear();
        self.raw.shrink_to(LONG_BYTES);
        self.rows.clear();
        self.whole_bytes = 0;
        let written = write([&out, &end]);
        out.clear();
        out.shrink_to(LONG_BYTES);
        self.encoded = out;
        written
    }
}

/// A parsed and validated block. Clones share the bytes.
#[derive(Clone)]
pub(super) struct Block<B = Arc<[u8]>> {
    /// The buffer, which may be longer than the block.
    bytes: B,
    offsets_start: usize,
    prefix_start: usize,
    lengths_start: usize,
    is_wide: bool,
    /// The size of the [hash index](hash_index), which follows the block in its buffer.
    index_bytes: u16,
}

impl Block {
    pub(super) fn buffer_bytes(&self) -> usize {
        self.bytes.len()
    }

    pub(super) fn into_buffer(self) -> Arc<[u8]> {
        self.bytes
    }
}

impl<B: Deref<Target = [u8]>> Block<B> {
    /// Validates the layout of `bytes` and every row in it. The other methods rely on this check.
    pub(super) fn parse(bytes: B) -> Option<Self> {
        let lengths_start = bytes.len().checked_sub(LENGTHS_BYTES)?;
        let (prefix_bytes, count) = bytes[lengths_start..].split_first_chunk::<4>()?;
        let count = u16::from_le_bytes(count.try_into().ok()?);
        let (count, is_wide) = (usize::from(count & !WIDE), count & WIDE != 0);
        let prefix_start = lengths_start.checked_sub(u32::from_le_bytes(*prefix_bytes) as usize)?;
        let offsets_start = prefix_start.checked_sub((2 * count) << u8::from(is_wide))?;
        let block = Self { bytes, offsets_start, prefix_start, lengths_start, is_wide, index_bytes: 0 };
        (0..count).all(|at| block.try_row(at).is_some()).then_some(block)
    }

    pub(super) fn bytes(&self) -> usize {
        self.lengths_start + LENGTHS_BYTES
    }

    /// The size of the block with its [hash index](hash_index).
    pub(super) fn indexed_bytes(&self) -> usize {
        self.bytes() + hash_index::bytes_for(self.count())
    }

    /// Copies the block to the start of a buffer of its [indexed size](Block::indexed_bytes) or more. A shared buffer is cloned first.
    pub(super) fn copy_into(&self, mut buffer: Arc<[u8]>) -> Block {
        let Self { offsets_start, prefix_start, lengths_start, is_wide, .. } = *self;
        let (copy, index) = Arc::make_mut(&mut buffer)[..self.indexed_bytes()].split_at_mut(self.bytes());
        copy.copy_from_slice(&self.bytes[..self.bytes()]);
        hash_index::build(index, (0..self.count()).map(|at| self.suffix(at)));
        let index_bytes = index.len() as u16;
        Block { bytes: buffer, offsets_start, prefix_start, lengths_start, is_wide, index_bytes }
    }

    /// Returns the number of rows.
    pub(super) fn count(&self) -> usize {
        ((self.prefix_start - self.offsets_start) / 2) >> u8::from(self.is_wide)
    }

    /// Returns the common prefix of all keys.
    pub(super) fn prefix(&self) -> &[u8] {
        &self.bytes[self.prefix_start..self.lengths_start]
    }

    /// Returns the key suffix and the payload of row `at`.
    pub(super) fn row(&self, at: usize) -> (&[u8], Payload<'_>) {
        self.try_row(at).expect("all rows were checked when the block was read")
    }

    /// About the disk space of a row, with its long value.
    pub(super) fn row_bytes(&self, at: usize) -> u64 {
        /// Its offset, the length of its suffix, and its tag.
        const FRAME_BYTES: usize = 5;
        let (suffix, payload) = self.row(at);
        let payload_bytes = match payload {
            Payload::Removed => 0,
            Payload::Inline(value) => value.len(),
            Payload::Long(value) => value.to_bytes().len() + value.bytes as usize,
        };
        (FRAME_BYTES + suffix.len() + payload_bytes) as u64
    }

    /// Returns the payload of `key`, if the block has a row for it.
    pub(super) fn get(&self, key: &[u8]) -> Option<Payload<'_>> {
        if self.index_bytes == 0 {
            let (at, is_there) = self.search(key);
            return is_there.then(|| self.row(at).1);
        }
        let (suffix, index) =
            (key.strip_prefix(self.prefix())?, &self.bytes[self.bytes()..][..self.index_bytes.into()]);
        hash_index::candidates(index, suffix).map(|at| self.row(at)).find(|row| row.0 == suffix).map(|row| row.1)
    }

    /// Returns the index of the last row whose key is at most `key`, or 0 if there is none.
    pub(super) fn last_up_to(&self, key: &[u8]) -> usize {
        let (at, is_there) = self.search(key);
        (at + usize::from(is_there)).saturating_sub(1)
    }

    /// Returns the index of the first row whose key is at least `key`, and whether the keys are equal.
    pub(super) fn search(&self, key: &[u8]) -> (usize, bool) {
        let Some(suffix) = key.strip_prefix(self.prefix()) else {
            return (if key < self.prefix() { 0 } else { self.count() }, false);
        };
        let (mut low, mut high) = (0, self.count());
        while low < high {
            let middle = low.midpoint(high);
            match self.suffix(middle).cmp(suffix) {
                std::cmp::Ordering::Less => low = middle + 1,
                std::cmp::Ordering::Equal => return (middle, true),
                std::cmp::Ordering::Greater => high = middle,
            }
        }
        (low, false)
    }

    /// Returns the key of row `at` without the common prefix.
    pub(super) fn suffix(&self, at: usize) -> &[u8] {
        self.split(at).expect("all rows were checked when the block was read").0
    }

    #[inline]
    fn try_row(&self, at: usize) -> Option<(&[u8], Payload<'_>)> {
        let (suffix, payload) = self.split(at)?;
        Some((suffix, Payload::read(payload)?))
    }

    #[inline]
    fn split(&self, at: usize) -> Option<(&[u8], &[u8])> {
        let offset = |at: usize| {
            let place = self.offsets_start + ((2 * at) << u8::from(self.is_wide));
            if place == self.prefix_start {
                return self.offsets_start;
            }
            let half = |place: usize| usize::from(u16::from_le_bytes([self.bytes[place], self.bytes[place + 1]]));
            if self.is_wide { half(place) | half(place + 2) << 16 } else { half(place) }
        };
        let mut row = self.bytes.get(offset(at)..offset(at + 1))?;
        let suffix_bytes = usize::try_from(varint::read(&mut row)?).ok()?;
        row.split_at_checked(suffix_bytes)
    }
}

impl std::fmt::Debug for Block {
    /// Prints only the row count, because tenants' data must not reach a log.
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Block").field("count", &self.count()).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::{collection::vec, prelude::*};

    use super::*;

    #[derive(Clone, Debug, PartialEq)]
    enum Owned {
        Removed,
        Inline(Vec<u8>),
        Long(LongValue),
    }

    impl Owned {
        fn payload(&self) -> Payload<'_> {
            match self {
                Self::Removed => Payload::Removed,
                Self::Inline(value) => Payload::Inline(value),
                Self::Long(value) => Payload::Long(*value),
            }
        }
    }

    fn payloads() -> impl Strategy<Value = Owned> {
        prop_oneof![
            Just(Owned::Removed),
            vec(any::<u8>(), 0..200).prop_map(Owned::Inline),
            any::<(u64, u64, u32, u32)>().prop_map(|(file, offset, bytes, checksum)| Owned::Long(LongValue {
                file,
                offset,
                bytes,
                checksum
            })),
        ]
    }

    fn built(rows: &BTreeMap<Vec<u8>, Owned>) -> Vec<u8> {
        let mut builder = BlockBuilder::default();
        rows.iter().for_each(|(key, payload)| builder.push(key, payload.payload()));
        builder.finish(|pieces| pieces.concat())
    }

    proptest! {
        #[test]
        fn what_was_put_in_is_found(
            prefix in vec(any::<u8>(), 0..30),
            rows in proptest::collection::btree_map(vec(0_u8..4, 0..6), payloads(), 0..20),
            others in vec(vec(0_u8..4, 0..6), 0..20),
        ) {
            let rows: BTreeMap<_, _> =
                rows.into_iter().map(|(key, payload)| ([&prefix[..], &key].concat(), payload)).collect();
            let block = Block::parse(built(&rows)).unwrap();
            prop_assert_eq!(block.count(), rows.len());
            for (at, (key, payload)) in rows.iter().enumerate() {
                let (suffix, found) = block.row(at);
                prop_assert_eq!([block.prefix(), suffix].concat(), key.clone());
                prop_assert_eq!(found, payload.payload());
                prop_assert_eq!(block.search(key), (at, true));
            }
            for key in others.iter().flat_map(|key| [key.clone(), [&prefix[..], key].concat()]) {
                let at = rows.range::<[u8], _>((std::ops::Bound::Unbounded, std::ops::Bound::Excluded(&key[..]))).count();
                prop_assert_eq!(block.search(&key), (at, rows.contains_key(&key)));
            }
            let indexed = block.copy_into(vec![7; block.indexed_bytes() + 5].into());
            for key in rows.keys().cloned().chain(others.iter().map(|key| [&prefix[..], key].concat())) {
                prop_assert_eq!(indexed.get(&key), rows.get(&key).map(Owned::payload));
            }
        }

        /// Checksums protect blocks, but parsing arbitrary bytes must still not panic.
        #[test]
        fn any_bytes_are_a_block_that_can_be_read_or_none(
            mut bytes in vec(any::<u8>(), 0..200), rows in 0_u16..9, prefix in 0_u32..9,
        ) {
            bytes.extend(prefix.to_le_bytes());
            bytes.extend(rows.to_le_bytes());
            if let Some(block) = Block::parse(bytes) {
                (0..block.count()).for_each(|at| assert!(block.row(at).0.len() <= block.bytes()));
                block.search(b"key");
            }
        }

        #[test]
        fn a_damaged_block_can_be_read_or_is_none(
            rows in proptest::collection::btree_map(vec(any::<u8>(), 0..6), payloads(), 1..20),
            at: prop::sample::Index, bit in 0..8_u32,
        ) {
            let mut bytes = built(&rows);
            let at = at.index(bytes.len());
            bytes[at] ^= 1 << bit;
            if let Some(block) = Block::parse(bytes) {
                (0..block.count()).for_each(|at| assert!(block.row(at).0.len() <= block.bytes()));
                rows.keys().for_each(|key| assert!(block.search(key).0 <= block.count()));
            }
        }
    }

    #[test]
    fn a_block_is_full_by_what_it_stores() {
        let mut builder = BlockBuilder::default();
        let key = |number: u32| format!("{:0100}{number:04}", 0).into_bytes();
        let rows = (0..).take_while(|number| {
            let fits = builder.accepts(&key(*number));
            if fits {
                builder.push(&key(*number), Payload::Inline(b"1234"));
            }
            fits
        });
        let rows = rows.count();
        assert!(!builder.accepts(b"1"));
        let out = builder.finish(|pieces| pieces.concat());
        assert!(
            rows > 300 && (BLOCK_BYTES..2 * BLOCK_BYTES).contains(&out.len()),
            "{rows} rows in {} bytes",
            out.len()
        );
    }

    #[test]
    fn a_key_that_shares_nothing_may_not_join_many_long_ones() {
        let mut builder = BlockBuilder::default();
        (0..20_u8).for_each(|last| builder.push(&[&[1; 1_000][..], &[last]].concat(), Payload::Removed));
        assert!(builder.accepts(&[1; 1_001]) && !builder.accepts(&[2]));
    }
}
