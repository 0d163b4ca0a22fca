//! A leaf of the tree: about twenty rows, with their keys and values in one page.
//!
//! Each row has a tag byte. A short value is stored *inline* after the tag. A long value is stored *outside* the page,
//! and shared by all copies of the leaf. A row may also be a tombstone.

use std::{ops::Range, slice, sync::Arc};

use super::{
    Bounds, Change, Cut, Mark,
    cells::{Cells, NUMBER_BYTES, Pieces},
    page::Page,
};

const REMOVED: &[u8] = &[0];
const INLINE: &[u8] = &[1];
const OUTSIDE: &[u8] = &[2];

/// The size that an outside value counts against [`Bounds::leaf_bytes`]. It exceeds the size of the pointer, because
/// cloning the pointer updates a reference count that is rarely in a CPU cache.
pub(super) const OUTSIDE_BYTES: usize = 128;

/// The memory of a leaf beside its page: the headers of its allocation, and its part of the branches above it.
const LEAF_OVERHEAD_BYTES: usize = 112;
/// The same for an outside value.
const OUTSIDE_OVERHEAD_BYTES: usize = 56;

/// A value that is stored outside the page.
type Outside = Arc<[u8]>;

/// Rows in ascending order. A clone shares them.
#[derive(Clone, Debug, Default)]
pub(super) struct Leaf {
    /// Maps each key to its tag byte, followed by the value if that is inline.
    page: Page,
    /// The outside values, in row order. Usually there are none.
    outside: Option<Arc<Vec<Outside>>>,
}

/// The content of a row, borrowed from the leaf.
enum Stored<'a> {
    Removed,
    Inline(&'a [u8]),
    Outside(&'a Outside),
}

impl Leaf {
    /// Returns the size that [`Bounds::leaf_bytes`] limits.
    pub(super) fn bytes(&self) -> usize {
        self.page.bytes() + self.outside().len() * OUTSIDE_BYTES
    }

    /// The memory of the leaf and its values. An empty leaf is about to be dropped, and counts nothing.
    pub(super) fn memory_bytes(&self) -> usize {
        let outside_bytes: usize = self.outside().iter().map(|value| OUTSIDE_OVERHEAD_BYTES + value.len()).sum();
        if self.len() == 0 { 0 } else { LEAF_OVERHEAD_BYTES + self.page.bytes() + outside_bytes }
    }

    pub(super) fn len(&self) -> usize {
        self.cells().len()
    }

    /// Whether the leaf must be split.
    pub(super) fn is_over(&self, bounds: &Bounds) -> bool {
        self.len() > bounds.leaf_rows || (self.len() > 1 && self.bytes() > bounds.leaf_bytes)
    }

    /// Whether a new row with an inline value needs neither a split nor a shorter prefix.
    pub(super) fn has_room(&self, key: &[u8], value: &[u8], bounds: &Bounds) -> bool {
        let Some(suffix) = key.strip_prefix(self.cells().prefix()) else { return false };
        let row_bytes = 2 * NUMBER_BYTES + suffix.len() + INLINE.len() + value.len();
        self.len() < bounds.leaf_rows && self.bytes() + row_bytes <= bounds.leaf_bytes
    }

    /// Whether any row is not a tombstone.
    pub(super) fn has_value(&self) -> bool {
        let cells = self.cells();
        (0..cells.len()).any(|slot| cells.value(slot) != REMOVED)
    }

    #[inline]
    pub(super) fn cells(&self) -> Cells<'_> {
        self.page.cells()
    }

    /// Returns the value at `slot`, if it is inline.
    pub(super) fn inline(&self, slot: usize) -> Option<&[u8]> {
        self.cells().value(slot).strip_prefix(INLINE)
    }

    /// Returns the first key that is at least `from` and is not a tombstone.
    pub(super) fn first_value(&self, from: &[u8]) -> Option<Vec<u8>> {
        let cells = self.cells();
        let (Ok(first) | Err(first)) = cells.search(from);
        (first..cells.len()).find(|slot| cells.value(*slot) != REMOVED).map(|slot| cells.key(slot))
    }

    /// Whether the leaf has a tombstone for `key`.
    pub(super) fn removes(&self, key: &[u8]) -> bool {
        let cells = self.cells();
        cells.search(key).is_ok_and(|slot| cells.value(slot) == REMOVED)
    }

    /// Returns the value or tombstone at `slot`.
    pub(super) fn change(&self, cells: Cells<'_>, slot: usize) -> Change {
        match self.stored(cells, slot) {
            Stored::Removed => None,
            Stored::Inline(value) => Some(value.into()),
            Stored::Outside(value) => Some(value.clone().into()),
        }
    }

    /// As [`Leaf::change`], without a copy.
    pub(super) fn value(&self, slot: usize) -> Option<&[u8]> {
        match self.stored(self.cells(), slot) {
            Stored::Removed => None,
            Stored::Inline(value) => Some(value),
            Stored::Outside(value) => Some(value),
        }
    }

    /// Returns the length of the value at `slot`, or 0 for a tombstone.
    pub(super) fn value_bytes(&self, slot: usize) -> usize {
        self.value(slot).map_or(0, <[u8]>::len)
    }

    fn stored<'a>(&'a self, cells: Cells<'a>, slot: usize) -> Stored<'a> {
        let (kind, value) = cells.value(slot).split_at(1);
        match kind {
            INLINE => Stored::Inline(value),
            OUTSIDE => Stored::Outside(&self.outside()[self.outside_before(slot)]),
            _ => Stored::Removed,
        }
    }

    fn outside(&self) -> &[Outside] {
        self.outside.as_ref().map_or(&[], |values| values)
    }

    /// Returns the number of outside values in the rows before `slot`.
    fn outside_before(&self, slot: usize) -> usize {
        let cells = self.cells();
        let count = || (0..slot).filter(|slot| cells.value(*slot) == OUTSIDE).count();
        self.outside.as_ref().map_or(0, |_| count())
    }

    /// Stores `change` at `key`. `at` is the result of searching for `key`.
    pub(super) fn put(&mut self, at: Result<usize, usize>, key: &[u8], change: Option<&[u8]>, bounds: &Bounds) {
        if at.is_ok_and(|slot| self.overwrite(slot, change, bounds)) {
            return;
        }
        let value = encode(change, bounds);
        let outside = change.filter(|value| value.len() > bounds.inline_bytes).map(Outside::from);
        let replaced = at.map_or_else(|slot| slot..slot, |slot| slot..slot + 1);
        self.outside = self.outside_with(replaced, outside.as_ref());
        match at {
            Ok(slot) => self.page.replace(slot, value, bounds.page_step),
            Err(slot) => self.page.insert(slot, key, Some(value), bounds.page_step),
        }
    }

    /// Overwrites the row at `slot` and returns true. This requires inline values of equal length.
    fn overwrite(&mut self, slot: usize, change: Option<&[u8]>, bounds: &Bounds) -> bool {
        let new = encode(change, bounds);
        let inline = self.cells().value(slot) != OUTSIDE && new[0] != OUTSIDE;
        inline && self.page.overwrite(slot, new)
    }

    /// Returns a copy of the leaf without the rows at `slots`.
    pub(super) fn without(&self, slots: Range<usize>) -> Self {
        Self { page: self.page.remove(slots.clone()), outside: self.outside_with(slots, None) }
    }

    /// Returns a copy of the leaf in which `keys` replace the rows at `slots`, each set to `mark`. `keys` must not be
    /// empty.
    pub(super) fn mark<K: AsRef<[u8]>>(&self, slots: Range<usize>, keys: &[K], mark: Mark, bounds: &Bounds) -> Self {
        let page = self.page.splice(slots.clone(), keys, encode(mark.change(), bounds));
        Self { page, outside: self.outside_with(slots, None) }
    }

    /// Returns the list of outside values, with those of `rows` replaced by `value`.
    fn outside_with(&self, rows: Range<usize>, value: Option<&Outside>) -> Option<Arc<Vec<Outside>>> {
        let (before, until) = (self.outside_before(rows.start), self.outside_before(rows.end));
        let value = value.map_or(&[][..], slice::from_ref);
        if value.is_empty() && before == until {
            return self.outside.clone();
        }
        list(&[&self.outside()[..before], value, &self.outside()[until..]])
    }

    /// Splits the leaf until all parts are within `bounds`. An insert yields at most three parts.
    pub(super) fn split(self, cut: Cut, bounds: &Bounds) -> Vec<Self> {
        if !self.is_over(bounds) {
            return vec![self];
        }
        let rows = self.len();
        let at = match cut {
            Cut::AfterFirst => 1,
            Cut::BeforeLast => rows - 1,
            Cut::Middle => self.middle(),
        };
        let parts = [self.part(0..at, bounds), self.part(at..rows, bounds)];
        parts.into_iter().flat_map(|part| part.split(Cut::Middle, bounds)).collect()
    }

    /// Returns the parts of this leaf around a new leaf with one row, which belongs at `slot`.
    pub(super) fn around(&self, slot: usize, key: &[u8], change: Option<&[u8]>, bounds: &Bounds) -> Vec<Self> {
        let mut new = Self::default();
        new.put(Err(0), key, change, bounds);
        let part = |rows: Range<usize>| (!rows.is_empty()).then(|| self.part(rows, bounds));
        [part(0..slot), Some(new), part(slot..self.len())].into_iter().flatten().collect()
    }

    /// Returns the first slot with at least half of the bytes before it, or else the last slot.
    fn middle(&self) -> usize {
        let cells = self.cells();
        let bytes_before = |slot| cells.bytes_before(slot) + self.outside_before(slot) * OUTSIDE_BYTES;
        let half = bytes_before(cells.len()) / 2;
        let last = cells.len() - 1;
        (1..last).find(|slot| bytes_before(*slot) >= half).unwrap_or(last)
    }

    fn part(&self, rows: Range<usize>, bounds: &Bounds) -> Self {
        if rows.len() == self.len() {
            return self.clone();
        }
        let outside = &self.outside()[self.outside_before(rows.start)..self.outside_before(rows.end)];
        Self { page: self.page.part(rows, bounds.page_step), outside: list(&[outside]) }
    }

    /// The size that [`Leaf::join`] would return.
    pub(super) fn joined_bytes(&self, right: &Self) -> usize {
        self.page.joined_bytes(&right.page) + (self.outside().len() + right.outside().len()) * OUTSIDE_BYTES
    }

    /// Concatenates this leaf and its `right` neighbour. Neither may be empty.
    pub(super) fn join(&self, right: &Self) -> Self {
        Self { page: self.page.join(&right.page), outside: list(&[self.outside(), right.outside()]) }
    }
}

fn list(values: &[&[Outside]]) -> Option<Arc<Vec<Outside>>> {
    let values = values.concat();
    (!values.is_empty()).then(|| Arc::new(values))
}

/// Encodes `change` as its tag byte and inline value.
fn encode<'a>(change: Option<&'a [u8]>, bounds: &Bounds) -> Pieces<'a> {
    match change {
        None => [REMOVED, &[]],
        Some(value) if value.len() > bounds.inline_bytes => [OUTSIDE, &[]],
        Some(value) => [INLINE, value],
    }
}
