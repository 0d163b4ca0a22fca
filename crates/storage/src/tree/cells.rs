//! Reads pages. The layout lets a search touch few cache lines and allocate nothing.
//!
//! 1. The *head* holds the number of keys, the number of strings, and the length of the keys' common prefix.
//! 2. The *ends* follow, which are the end offsets of the strings, and then the prefix.
//! 3. The *strings* come last: the key suffixes in ascending order, and in a leaf's page the values. Unused bytes may follow.
//!
//! [`super::page`] writes this layout.

use std::{cmp::Ordering, hint::select_unpredictable, ops::Range};

use crate::keys::shared_bytes_of_pieces;

/// The size of the head, which has three numbers.
pub(super) const HEAD_BYTES: usize = 3 * NUMBER_BYTES;
/// The size of a number in a page. Numbers are little-endian.
pub(super) const NUMBER_BYTES: usize = size_of::<u32>();

/// A string in two pieces, which avoids concatenating them before they are written to a page.
pub(super) type Pieces<'a> = [&'a [u8]; 2];

/// A parsed page. Its strings are the key suffixes, followed by the values if it has any.
#[derive(Clone, Copy)]
pub(super) struct Cells<'a> {
    keys: usize,
    /// The end offset of each string in `strings`.
    ends: &'a [[u8; NUMBER_BYTES]],
    prefix: &'a [u8],
    strings: &'a [u8],
}

impl<'a> Cells<'a> {
    #[inline]
    pub(super) fn new(page: &'a [u8]) -> Self {
        let (head, rest) = page.split_at(HEAD_BYTES);
        let (head, _) = head.as_chunks();
        let [keys, count, prefix_bytes] = [0, 1, 2].map(|number| u32::from_le_bytes(head[number]) as usize);
        let (ends, rest) = rest.split_at(count * NUMBER_BYTES);
        let (prefix, strings) = rest.split_at(prefix_bytes);
        Self { keys, ends: ends.as_chunks().0, prefix, strings }
    }

    /// Returns the number of keys.
    pub(super) fn len(self) -> usize {
        self.keys
    }

    /// Returns the common prefix of all keys.
    pub(super) fn prefix(self) -> &'a [u8] {
        self.prefix
    }

    /// The key at `slot` without the prefix.
    #[inline]
    pub(super) fn suffix(self, slot: usize) -> &'a [u8] {
        self.bytes_of(slot..slot + 1)
    }

    /// The length of the whole key at `slot`.
    pub(super) fn key_bytes(self, slot: usize) -> usize {
        self.prefix.len() + self.suffix(slot).len()
    }

    /// The whole key at `slot`.
    pub(super) fn key(self, slot: usize) -> Vec<u8> {
        [self.prefix, self.suffix(slot)].concat()
    }

    /// The length of the common prefix of the key at `slot` and the key of `other` at `other_slot`.
    pub(super) fn shared_bytes(self, slot: usize, other: Self, other_slot: usize) -> usize {
        shared_bytes_of_pieces([self.prefix, self.suffix(slot)], [other.prefix, other.suffix(other_slot)])
    }

    /// The value of the key at `slot`, in a page that has values.
    #[inline]
    pub(super) fn value(self, slot: usize) -> &'a [u8] {
        self.bytes_of(self.value_at(slot)..self.value_at(slot + 1))
    }

    /// Returns the size of the keys before `slot` and their values, excluding the prefix.
    pub(super) fn bytes_before(self, slot: usize) -> usize {
        let value = self.value_at(slot);
        let ends = (slot + value - self.value_at(0)) * NUMBER_BYTES;
        ends + self.offset(slot) + self.offset(value) - self.offset(self.value_at(0))
    }

    /// Searches for `key`. Returns `Ok` with its slot, or `Err` with the slot at which it would be inserted.
    pub(super) fn search(self, key: &[u8]) -> Result<usize, usize> {
        let Some(suffix) = key.strip_prefix(self.prefix) else {
            return Err(if key < self.prefix { 0 } else { self.keys });
        };
        let (mut low, mut high, wanted) = (0, self.keys, first_word(suffix, suffix.len()));
        while low < high {
            let middle = low.midpoint(high);
            let (start, end) = (self.offset(middle), self.offset(middle + 1));
            let found = first_word(&self.strings[start..], end - start);
            let is_less = if found == wanted {
                match self.strings[start..end].cmp(suffix) {
                    Ordering::Equal => return Ok(middle),
                    order => order.is_lt(),
                }
            } else {
                found < wanted
            };
            (low, high) = select_unpredictable(is_less, (middle + 1, high), (low, middle));
        }
        Err(low)
    }

    /// Whether there is a key at `slot`, and it is `key`.
    pub(super) fn has(self, slot: usize, key: &[u8]) -> bool {
        slot < self.keys && key.strip_prefix(self.prefix) == Some(self.suffix(slot))
    }

    /// Whether `key` is less than the key at `slot`.
    pub(super) fn is_before(self, key: &[u8], slot: usize) -> bool {
        key.strip_prefix(self.prefix).map_or_else(|| key < self.prefix, |key| key < self.suffix(slot))
    }

    /// Returns the number of strings.
    pub(super) fn strings(self) -> usize {
        self.ends.len()
    }

    /// Returns the total size of the strings.
    pub(super) fn strings_bytes(self) -> usize {
        self.offset(self.strings())
    }

    /// The size of the page without its slack.
    pub(super) fn bytes(self) -> usize {
        HEAD_BYTES + self.strings() * NUMBER_BYTES + self.prefix.len() + self.strings_bytes()
    }

    /// Returns the encoded end offsets of `strings`.
    pub(super) fn ends(self, strings: Range<usize>) -> &'a [u8] {
        self.ends[strings].as_flattened()
    }

    /// Returns the string index of the value at `slot`. In a page without values, this is the number of strings.
    pub(super) fn value_at(self, slot: usize) -> usize {
        (self.keys + slot).min(self.ends.len())
    }

    /// Returns the start offset of a string.
    #[inline]
    pub(super) fn offset(self, string: usize) -> usize {
        string.checked_sub(1).map_or(0, |former| u32::from_le_bytes(self.ends[former]) as usize)
    }

    /// Returns the bytes of consecutive strings.
    #[inline]
    pub(super) fn bytes_of(self, strings: Range<usize>) -> &'a [u8] {
        &self.strings[self.offset(strings.start)..self.offset(strings.end)]
    }

    /// The first `bytes` of the key at `slot`.
    pub(super) fn begin(self, slot: usize, bytes: usize) -> Pieces<'a> {
        let more = bytes.saturating_sub(self.prefix.len());
        [&self.prefix[..bytes - more], &self.suffix(slot)[..more]]
    }

    /// Returns the keys at `slots` without their first `bytes`, which must be the same in all of them.
    pub(super) fn suffixes(self, slots: Range<usize>, bytes: usize) -> impl Iterator<Item = Pieces<'a>> + Clone {
        let back = &self.prefix[bytes.min(self.prefix.len())..];
        let more = bytes.saturating_sub(self.prefix.len());
        slots.map(move |slot| [back, &self.suffix(slot)[more..]])
    }

    /// The values of the keys at `slots`, if the page has any.
    pub(super) fn values(self, slots: Range<usize>) -> impl Iterator<Item = Pieces<'a>> + Clone {
        (self.value_at(slots.start)..self.value_at(slots.end))
            .map(move |string| [self.bytes_of(string..string + 1), &[]])
    }
}

/// The first eight of the `count` bytes that `bytes` begins with, padded with zeros. Suffixes mostly differ there, and comparing
/// numbers is cheaper than calling `memcmp`.
#[inline]
fn first_word(bytes: &[u8], count: usize) -> u64 {
    match bytes.first_chunk() {
        Some(word) => u64::from_be_bytes(*word) & !u64::MAX.unbounded_shr(8 * count.min(8) as u32),
        None => bytes[..count].iter().rfold(0, |word, byte| word >> 8 | u64::from(*byte) << 56),
    }
}

/// The length of a string in pieces.
pub(super) fn len(string: Pieces<'_>) -> usize {
    string[0].len() + string[1].len()
}
