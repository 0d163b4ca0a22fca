//! Builds pages: ascending keys in one buffer, with a value for each key in a leaf's page.
//!
//! 1. A change builds a new page. Unchanged rows are copied in bulk. They are repacked key by key only if the common prefix changes
//!    ([`Page::pack`]).
//! 2. A page that grows may get *slack*. While that lasts and no clone shares the page, its next versions use the same buffer.
//! 3. A value that replaces one of equal length is written in place. A shared page is copied first.

use std::{iter, mem, ops::Range, sync::Arc};

use super::{
    cells::{Cells, HEAD_BYTES, NUMBER_BYTES, Pieces, len},
    spares,
};
use crate::keys::shared_bytes;

/// The largest page that is rebuilt on the stack.
const REBUILT_BYTES_MAX: usize = 4096;

/// Ascending keys, optionally with values. Clones share the buffer.
#[derive(Clone, Debug)]
pub(super) struct Page(Arc<[u8]>);

/// Removes a range of strings from a page, and optionally inserts one in their place.
struct Edit<'a> {
    strings: Range<usize>,
    new: Option<Pieces<'a>>,
}

/// An edit among the keys, and one among the values.
type Edits<'a> = [Edit<'a>; 2];

/// The size of a page after `edits`.
fn edited_bytes(cells: Cells<'_>, edits: &Edits<'_>) -> usize {
    let added = |edit: &Edit<'_>| edit.new.map_or(0, |new| NUMBER_BYTES + len(new));
    let removed = |edit: &Edit<'_>| edit.strings.len() * NUMBER_BYTES + cells.bytes_of(edit.strings.clone()).len();
    edits.iter().fold(cells.bytes(), |bytes, edit| bytes + added(edit) - removed(edit))
}

impl Page {
    /// Builds a page from the common `prefix`, the key suffixes `keys`, and their `values`. Its buffer has a multiple of `step` bytes.
    fn pack<'a>(
        prefix: Pieces<'a>,
        keys: impl Iterator<Item = Pieces<'a>> + Clone,
        values: impl Iterator<Item = Pieces<'a>> + Clone,
        step: usize,
    ) -> Self {
        let key_count = keys.clone().count();
        let strings = keys.chain(values);
        let (count, bytes) = strings.clone().fold((0, 0), |(count, bytes), string| (count + 1, bytes + len(string)));
        Self::make((HEAD_BYTES + count * NUMBER_BYTES + len(prefix) + bytes).next_multiple_of(step), |mut draft| {
            draft.head(key_count, count, len(prefix));
            let mut end = 0;
            for string in strings.clone() {
                end += len(string);
                draft.number(end);
            }
            prefix.into_iter().chain(strings.flatten()).for_each(|piece| draft.bytes(piece));
        })
    }

    /// Allocates a buffer of `bytes`, whose start `fill` writes.
    fn make(bytes: usize, fill: impl FnOnce(Draft<'_>)) -> Self {
        let mut page = spares::take(bytes).unwrap_or_else(|| iter::repeat_n(0, bytes).collect());
        fill(Draft(Arc::get_mut(&mut page).expect("nobody else has seen it yet")));
        Self(page)
    }

    /// Parses the page for reading.
    #[inline]
    pub(super) fn cells(&self) -> Cells<'_> {
        Cells::new(&self.0)
    }

    /// The size of the page without its slack.
    pub(super) fn bytes(&self) -> usize {
        self.cells().bytes()
    }

    /// Inserts `key` at `slot`, as [`Cells::search`] returned it. `value` must be given for a leaf's page, and not for a branch's. A new
    /// buffer has a multiple of `step` bytes.
    pub(super) fn insert(&mut self, slot: usize, key: &[u8], value: Option<Pieces<'_>>, step: usize) {
        let cells = self.cells();
        if cells.len() > 0
            && let Some(suffix) = key.strip_prefix(cells.prefix())
        {
            let at = cells.value_at(slot);
            let edits = [Edit { strings: slot..slot, new: Some([suffix, &[]]) }, Edit { strings: at..at, new: value }];
            return self.edit(cells.len() + 1, &edits, step);
        }
        let shared = if cells.len() > 0 { shared_bytes(key, cells.prefix()) } else { key.len() };
        let (prefix, suffix) = key.split_at(shared);
        let keys =
            cells.suffixes(0..slot, shared).chain([[suffix, &[]]]).chain(cells.suffixes(slot..cells.len(), shared));
        let values = cells.values(0..slot).chain(value).chain(cells.values(slot..cells.len()));
        *self = Self::pack([prefix, &[]], keys, values, 1);
    }

    /// Returns a copy of the page without the keys at `slots` and their values.
    pub(super) fn remove(&self, slots: Range<usize>) -> Self {
        let cells = self.cells();
        let values = cells.value_at(slots.start)..cells.value_at(slots.end);
        let keys = cells.len() - slots.len();
        let edits = [Edit { strings: slots, new: None }, Edit { strings: values, new: None }];
        Self::make(edited_bytes(cells, &edits), |draft| draft.edited(cells, keys, &edits))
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
        Self::pack([&first[..shared], &[]], keys_all, values, 1)
    }

    /// Gives the key at `slot` a new value. `step` is as for [`Page::insert`].
    pub(super) fn replace(&mut self, slot: usize, value: Pieces<'_>, step: usize) {
        let cells = self.cells();
        let at = cells.value_at(slot);
        let nothing = Edit { strings: 0..0, new: None };
        self.edit(cells.len(), &[nothing, Edit { strings: at..at + 1, new: Some(value) }], step);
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

    /// Applies the ascending `edits`. `keys` is the resulting number of keys.
    fn edit(&mut self, keys: usize, edits: &Edits<'_>, step: usize) {
        let cells = self.cells();
        let bytes = edited_bytes(cells, edits);
        let buffer_bytes = bytes.next_multiple_of(step);
        if buffer_bytes != self.0.len() || buffer_bytes > REBUILT_BYTES_MAX || Arc::strong_count(&self.0) > 1 {
            return *self = Self::make(buffer_bytes, |draft| draft.edited(cells, keys, edits));
        }
        let rebuilt = &mut [0; REBUILT_BYTES_MAX][..bytes];
        Draft(rebuilt).edited(cells, keys, edits);
        Arc::make_mut(&mut self.0)[..bytes].copy_from_slice(rebuilt);
    }

    /// Returns a page of the keys at `slots` and their values. `slots` must not be empty. `step` is as for [`Page::insert`].
    pub(super) fn part(&self, slots: Range<usize>, step: usize) -> Self {
        let cells = self.cells();
        let shared = cells.prefix().len() + shared_bytes(cells.suffix(slots.start), cells.suffix(slots.end - 1));
        let keys = cells.suffixes(slots.clone(), shared);
        Self::pack(cells.begin(slots.start, shared), keys, cells.values(slots), step)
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
        Self::pack(left.begin(0, shared), keys, values, 1)
    }
}

impl Default for Page {
    fn default() -> Self {
        Self::pack([&[]; 2], iter::empty(), iter::empty(), 1)
    }
}

impl Drop for Page {
    #[inline]
    fn drop(&mut self) {
        spares::keep(&mut self.0);
    }
}

/// The unwritten rest of a page that is being built.
struct Draft<'a>(&'a mut [u8]);

impl Draft<'_> {
    /// Writes the page `cells` as it is after `edits`, with so many `keys`.
    fn edited(mut self, cells: Cells<'_>, keys: usize, edits: &Edits<'_>) {
        let count = |count, edit: &Edit<'_>| count + usize::from(edit.new.is_some()) - edit.strings.len();
        self.head(keys, edits.iter().fold(cells.strings(), count), cells.prefix().len());
        let (mut next, mut removed, mut added) = (0, 0, 0);
        for edit in edits {
            self.ends(cells, next..edit.strings.start, added, removed);
            if let Some(new) = edit.new {
                added += len(new);
                self.number(cells.offset(edit.strings.start) + added - removed);
            }
            removed += cells.bytes_of(edit.strings.clone()).len();
            next = edit.strings.end;
        }
        self.ends(cells, next..cells.strings(), added, removed);

        self.bytes(cells.prefix());
        next = 0;
        for edit in edits {
            self.bytes(cells.bytes_of(next..edit.strings.start));
            edit.new.into_iter().flatten().for_each(|piece| self.bytes(piece));
            next = edit.strings.end;
        }
        self.bytes(cells.bytes_of(next..cells.strings()));
    }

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
