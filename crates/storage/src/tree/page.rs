//! Builds pages: ascending keys in one buffer, with a value for each key in a leaf's page.
//!
//! 1. A change builds a new page of exactly the required size, because spare capacity would cost more memory than it
//!    saves time.
//! 2. Unchanged rows are copied in bulk. They are repacked key by key only if the common prefix changes
//!    ([`Page::pack`]).
//! 3. Only one change is made in place: overwriting a value with one of equal length. A shared page is copied first.

use std::{iter, mem, ops::Range, sync::Arc};

use super::cells::{Cells, HEAD_BYTES, NUMBER_BYTES, Pieces, len};
use crate::keys::shared_bytes;

/// Ascending keys, optionally with values. Clones share the buffer.
#[derive(Clone, Debug)]
pub(super) struct Page(Arc<[u8]>);

/// Removes a range of strings from a page, and optionally inserts one in their place.
struct Edit<'a> {
    strings: Range<usize>,
    new: Option<Pieces<'a>>,
}

impl Page {
    /// Builds a page from the common `prefix`, the key suffixes `keys`, and their `values`.
    fn pack<'a>(
        prefix: Pieces<'a>,
        keys: impl Iterator<Item = Pieces<'a>> + Clone,
        values: impl Iterator<Item = Pieces<'a>> + Clone,
    ) -> Self {
        let key_count = keys.clone().count();
        let strings = keys.chain(values);
        let (count, bytes) = strings.clone().fold((0, 0), |(count, bytes), string| (count + 1, bytes + len(string)));
        Self::make(HEAD_BYTES + count * NUMBER_BYTES + len(prefix) + bytes, |draft| {
            draft.head(key_count, count, len(prefix));
            let mut end = 0;
            for string in strings.clone() {
                end += len(string);
                draft.number(end);
            }
            prefix.into_iter().chain(strings.flatten()).for_each(|piece| draft.bytes(piece));
        })
    }

    /// Allocates a page of `bytes`, which `fill` must write completely.
    fn make(bytes: usize, fill: impl FnOnce(&mut Draft<'_>)) -> Self {
        let mut page: Arc<[u8]> = iter::repeat_n(0, bytes).collect();
        let mut draft = Draft(Arc::get_mut(&mut page).expect("nobody else has seen it yet"));
        fill(&mut draft);
        debug_assert!(draft.0.is_empty(), "a page has no slack");
        Self(page)
    }

    /// Parses the page for reading.
    #[inline]
    pub(super) fn cells(&self) -> Cells<'_> {
        Cells::new(&self.0)
    }

    /// The size of the page.
    pub(super) fn bytes(&self) -> usize {
        self.0.len()
    }

    /// Returns a copy of the page with `key` inserted at `slot`, as [`Cells::search`] returned it. `value` must be
    /// given for a leaf's page, and not for a branch's.
    pub(super) fn insert(&self, slot: usize, key: &[u8], value: Option<Pieces<'_>>) -> Self {
        let cells = self.cells();
        if cells.len() > 0
            && let Some(suffix) = key.strip_prefix(cells.prefix())
        {
            let at = cells.value_at(slot);
            let edits = [Edit { strings: slot..slot, new: Some([suffix, &[]]) }, Edit { strings: at..at, new: value }];
            return self.edit(cells.len() + 1, edits);
        }
        let shared = if cells.len() > 0 { shared_bytes(key, cells.prefix()) } else { key.len() };
        let (prefix, suffix) = key.split_at(shared);
        let keys =
            cells.suffixes(0..slot, shared).chain([[suffix, &[]]]).chain(cells.suffixes(slot..cells.len(), shared));
        let values = cells.values(0..slot).chain(value).chain(cells.values(slot..cells.len()));
        Self::pack([prefix, &[]], keys, values)
    }

    /// Returns a copy of the page without the keys at `slots` and their values.
    pub(super) fn remove(&self, slots: Range<usize>) -> Self {
        let cells = self.cells();
        let values = cells.value_at(slots.start)..cells.value_at(slots.end);
        let keys = cells.len() - slots.len();
        self.edit(keys, [Edit { strings: slots, new: None }, Edit { strings: values, new: None }])
    }

    /// Returns a copy of the page in which `keys` replace those at `slots`, each with `value`. `keys` must not be
    /// empty.
    pub(super) fn splice<K: AsRef<[u8]>>(&self, slots: Range<usize>, keys: &[K], value: Pieces<'_>) -> Self {
        let cells = self.cells();
        let (before, behind) = (0..slots.start, slots.end..cells.len());
        let end_of = |kept: &Range<usize>, slot, new: Option<&K>| match new {
            Some(key) if kept.is_empty() => key.as_ref().to_vec(),
            _ => cells.key(slot),
        };
        let first = end_of(&before, 0, keys.first());
        let shared = shared_bytes(&first, &end_of(&behind, cells.len().saturating_sub(1), keys.last()));
        let new = keys.iter().map(|key| [&key.as_ref()[shared..], &[]]);
        let keys_all = cells.suffixes(before.clone(), shared).chain(new).chain(cells.suffixes(behind.clone(), shared));
        let new = iter::repeat_n(value, keys.len());
        let values = cells.values(before).chain(new).chain(cells.values(behind));
        Self::pack([&first[..shared], &[]], keys_all, values)
    }

    /// Returns a copy of the page with a new value for the key at `slot`.
    pub(super) fn replace(&self, slot: usize, value: Pieces<'_>) -> Self {
        let cells = self.cells();
        let at = cells.value_at(slot);
        let nothing = Edit { strings: 0..0, new: None };
        self.edit(cells.len(), [nothing, Edit { strings: at..at + 1, new: Some(value) }])
    }

    /// Overwrites the value at `slot` with one of equal length, and returns true. A shared page is copied first.
    pub(super) fn overwrite(&mut self, slot: usize, value: Pieces<'_>) -> bool {
        let cells = self.cells();
        let at = cells.value_at(slot);
        let begin = self.bytes() - cells.strings_bytes() + cells.offset(at);
        if cells.value(slot).len() != len(value) {
            return false;
        }
        let (first, second) = Arc::make_mut(&mut self.0)[begin..begin + len(value)].split_at_mut(value[0].len());
        first.copy_from_slice(value[0]);
        second.copy_from_slice(value[1]);
        true
    }

    /// Returns a copy of the page with the ascending `edits` applied. `keys` is the resulting number of keys.
    fn edit(&self, keys: usize, edits: [Edit<'_>; 2]) -> Self {
        let cells = self.cells();
        let removed: usize = edits.iter().map(|edit| edit.strings.len()).sum();
        let removed_bytes: usize = edits.iter().map(|edit| cells.bytes_of(edit.strings.clone()).len()).sum();
        let added = edits.iter().filter_map(|edit| edit.new);
        let added_bytes: usize = added.clone().map(len).sum();
        let count = cells.strings() + added.count() - removed;
        let bytes = HEAD_BYTES + count * NUMBER_BYTES + cells.prefix().len() + cells.strings_bytes();
        Self::make(bytes + added_bytes - removed_bytes, |draft| {
            draft.head(keys, count, cells.prefix().len());
            let (mut next, mut removed, mut added) = (0, 0, 0);
            for edit in &edits {
                draft.ends(cells, next..edit.strings.start, added, removed);
                if let Some(new) = edit.new {
                    added += len(new);
                    draft.number(cells.offset(edit.strings.start) + added - removed);
                }
                removed += cells.bytes_of(edit.strings.clone()).len();
                next = edit.strings.end;
            }
            draft.ends(cells, next..cells.strings(), added, removed);

            draft.bytes(cells.prefix());
            next = 0;
            for edit in &edits {
                draft.bytes(cells.bytes_of(next..edit.strings.start));
                edit.new.into_iter().flatten().for_each(|piece| draft.bytes(piece));
                next = edit.strings.end;
            }
            draft.bytes(cells.bytes_of(next..cells.strings()));
        })
    }

    /// Returns a page of the keys at `slots` and their values. `slots` must not be empty.
    pub(super) fn part(&self, slots: Range<usize>) -> Self {
        let cells = self.cells();
        let shared = cells.prefix().len() + shared_bytes(cells.suffix(slots.start), cells.suffix(slots.end - 1));
        let keys = cells.suffixes(slots.clone(), shared);
        Self::pack(cells.begin(slots.start, shared), keys, cells.values(slots))
    }

    /// The size that [`Page::join`] would return, if neither page is empty.
    pub(super) fn joined_bytes(&self, right: &Self) -> usize {
        let (first, last) = (self.cells(), right.cells());
        let shared = first.shared_bytes(0, last, last.len() - 1);
        let whole_bytes =
            |page: &Self| page.bytes() - HEAD_BYTES + (page.cells().len() - 1) * page.cells().prefix().len();
        HEAD_BYTES + whole_bytes(self) + whole_bytes(right) - (first.len() + last.len() - 1) * shared
    }

    /// Concatenates this page, which must not be empty, and its `right` neighbour.
    pub(super) fn join(&self, right: &Self) -> Self {
        let (left, right) = (self.cells(), right.cells());
        let Some(last) = right.len().checked_sub(1) else { return self.clone() };
        let shared = left.shared_bytes(0, right, last);
        let keys = left.suffixes(0..left.len(), shared).chain(right.suffixes(0..right.len(), shared));
        let values = left.values(0..left.len()).chain(right.values(0..right.len()));
        Self::pack(left.begin(0, shared), keys, values)
    }
}

impl Default for Page {
    fn default() -> Self {
        Self::pack([&[]; 2], iter::empty(), iter::empty())
    }
}

/// The unwritten rest of a page that is being built.
struct Draft<'a>(&'a mut [u8]);

impl Draft<'_> {
    fn bytes(&mut self, bytes: &[u8]) {
        let (next, rest) = mem::take(&mut self.0).split_at_mut(bytes.len());
        next.copy_from_slice(bytes);
        self.0 = rest;
    }

    fn number(&mut self, number: usize) {
        // Offsets fit into 32 bits. A key has at most a few MiB, and a page with many keys is split as soon as it is
        // too large. Until then it exceeds its bound by one key, or by its short prefix repeated for each key.
        let number = u32::try_from(number).expect("a page is far smaller than 4 GiB");
        self.bytes(&number.to_le_bytes());
    }

    fn head(&mut self, keys: usize, strings: usize, prefix_bytes: usize) {
        [keys, strings, prefix_bytes].into_iter().for_each(|number| self.number(number));
    }

    /// Copies the end offsets of `strings`, shifted by the bytes `added` and `removed` before them.
    fn ends(&mut self, cells: Cells<'_>, strings: Range<usize>, added: usize, removed: usize) {
        let old = cells.ends(strings);
        let (new, rest) = mem::take(&mut self.0).split_at_mut(old.len());
        self.0 = rest;
        if added == removed {
            return new.copy_from_slice(old);
        }
        // A leaf of short rows has hundreds of offsets. Wrapping arithmetic has no overflow checks, so the loop is
        // vectorized.
        let shift = added.wrapping_sub(removed) as u32;
        for (new, old) in new.as_chunks_mut().0.iter_mut().zip(old.as_chunks().0) {
            *new = u32::from_le_bytes(*old).wrapping_add(shift).to_le_bytes();
        }
    }
}
