//! The layers that a reader sees: the active memtable, the frozen memtable during a checkpoint, and the LSM tree on
//! disk.

use std::{iter::Peekable, sync::Arc, task::Poll};

use super::lsm::{
    Found, Levels, LevelsScan, ValueRef,
    ranges::{self, Ranges},
};
use crate::{
    engine::{Bytes, Error, KeyRange, Read, Result, Row, View, copy_part},
    tree::{Change, Mark, Range, Tree},
};

mod key_filter;
mod live;
use key_filter::KeyFilter;
use live::next_live;

/// A scan skips up to this many consecutive tombstones one by one. After that it is cheaper to [search for the next
/// live row](live).
const TOMBSTONES_MAX: usize = 64;

/// A memtable: in-memory changes that shadow the layers below it. Clones share all data.
#[derive(Clone, Debug)]
pub(super) struct Layer {
    changes: Tree,
    /// Range tombstones. They hide the rows of the layers below, and not those of `changes`.
    ranges: Option<Arc<Ranges>>,
    /// A Bloom filter over the keys of `changes`.
    filter: Option<KeyFilter>,
    /// The number of rows in `changes`, including tombstones.
    rows: u64,
    /// The total size of the keys and values in `changes`.
    bytes: u64,
}

impl Default for Layer {
    fn default() -> Self {
        Self { changes: Tree::growing(), ranges: None, filter: None, rows: 0, bytes: 0 }
    }
}

impl Layer {
    /// Creates an empty layer with a Bloom filter, for a store in which most lookups miss the layer.
    pub(super) fn filtered() -> Self {
        Self { filter: Some(KeyFilter::new()), ..Self::default() }
    }

    fn may_have(&self, key: &[u8]) -> bool {
        self.filter.as_ref().is_none_or(|filter| filter.may_have(key))
    }

    fn get(&self, key: &[u8]) -> Option<Change> {
        let own = if self.may_have(key) { self.changes.get(key) } else { None };
        own.or_else(|| self.range_at(key).map(|_| None))
    }

    /// The range tombstones that end after `key`.
    #[inline]
    pub(super) fn ranges_from(&self, key: &[u8]) -> &[ranges::Range] {
        self.ranges.as_ref().map_or(&[], |ranges| ranges.ending_after(key))
    }

    /// The range tombstone that covers `key`.
    #[inline]
    pub(super) fn range_at(&self, key: &[u8]) -> Option<&ranges::Range> {
        self.ranges_from(key).first().filter(|(start, _)| **start <= *key)
    }

    /// Deletes a range from this layer and from all below. Its start gets a tombstone, so that the layer and its run are not empty.
    pub(super) fn remove_range(&mut self, start: &[u8], end: &[u8]) {
        let dropped = self.changes.thin_out(start, end);
        (self.rows, self.bytes) = (self.rows - dropped.rows, self.bytes - dropped.bytes);
        let own = self.changes.range(&KeyRange { start: start.into(), end: Some(end.into()) });
        let own: Vec<Bytes> = own.filter_map(|(key, change)| change.map(|_| key)).collect();
        self.mark_sorted(&own, Mark::Removed);
        self.set(start, None);
        self.ranges = Some(Arc::new(Ranges::of([self.ranges_from(&[]), &[(start.into(), end.into())]].concat())));
    }

    /// Ends `range` at the next bound of a range tombstone. Returns whether the layers below are hidden within it.
    fn cut(&self, range: &mut KeyRange) -> bool {
        let Some((start, end)) = self.ranges_from(&range.start).first() else { return false };
        let hides = **start <= *range.start;
        let bound = if hides { end } else { start };
        if range.end.as_ref().is_none_or(|end| **bound < **end) {
            range.end = Some(bound.as_slice().into());
        }
        hides
    }

    /// Returns to an earlier clone.
    pub(super) fn roll_back(&mut self, earlier: Self) {
        *self = earlier;
        self.changes.catch_up();
    }

    pub(super) fn set(&mut self, key: &[u8], change: Option<&[u8]>) {
        let former_bytes = match change {
            Some(value) => self.changes.put(key, value),
            None => self.changes.insert(key, change),
        };
        if let Some(filter) = &self.filter {
            filter.insert(key);
        }
        let key_bytes = key.len() as u64;
        self.bytes += key_bytes + change.map_or(0, |value| value.len() as u64);
        self.rows += 1;
        if let Some(former_bytes) = former_bytes {
            self.bytes -= key_bytes + former_bytes as u64;
            self.rows -= 1;
        }
    }

    /// Sets each of the ascending `keys` to `mark`.
    pub(super) fn mark_sorted<K: AsRef<[u8]>>(&mut self, keys: &[K], mark: Mark) {
        if let Some(filter) = &self.filter {
            keys.iter().for_each(|key| filter.insert(key.as_ref()));
        }
        let former = self.changes.mark_sorted(keys, mark);
        self.bytes += keys.iter().map(|key| key.as_ref().len() as u64).sum::<u64>();
        self.bytes -= former.bytes;
        self.rows += keys.len() as u64 - former.rows;
    }

    pub(super) fn rows(&self) -> u64 {
        self.rows
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) fn is_empty(&self) -> bool {
        self.changes.is_empty()
    }

    pub(super) fn changes(&self) -> Range<'_> {
        self.changes.iter()
    }

    fn scan(&self, range: &KeyRange, has_values: bool) -> LayerScan<'_> {
        let rows = self.changes.range(range);
        if has_values { rows } else { rows.without_values() }.peekable()
    }

    /// Frees the layer's memory in pieces, and calls `pause` after each piece.
    pub(super) fn free(self, pause: &mut impl FnMut()) {
        self.changes.free(pause);
    }
}

/// An immutable set of layers, published atomically.
#[derive(Clone, Debug)]
pub(super) struct Layers {
    /// Changes since the last freeze.
    pub(super) active: Layer,
    /// Changes that a checkpoint is writing.
    pub(super) frozen: Option<Layer>,
    /// The durable rows.
    pub(super) levels: Arc<Levels>,
}

impl Layers {
    pub(super) fn get(&self, key: &[u8]) -> Result<Option<Bytes>> {
        self.change(key).map_or_else(|| self.levels.get(key), Ok)
    }

    /// Looks up `key` in the in-memory layers only.
    pub(super) fn change(&self, key: &[u8]) -> Option<Change> {
        let frozen = || self.frozen.as_ref().and_then(|frozen| frozen.get(key));
        self.active.get(key).or_else(frozen)
    }

    /// Returns the live rows of `range` in key order.
    pub(super) fn scan<'a>(&'a self, range: &KeyRange) -> impl Iterator<Item = Result<Row>> + Send + use<'a> {
        let mut rows = self.merge(range, 0, true);
        std::iter::from_fn(move || {
            let row = rows.next()?.and_then(|(key, value_ref)| {
                let value = self.levels.read_value(&key, &value_ref)?;
                Ok((key, value))
            });
            Some(row.inspect_err(|_| rows.end()))
        })
    }

    /// As [`View::keys`].
    pub(super) fn keys<'a>(&'a self, range: &KeyRange, offset: u64) -> impl Iterator<Item = Result<Bytes>> + use<'a> {
        self.merge(range, offset, false).map(|row| row.map(|(key, _)| key))
    }

    /// Merges all layers over `range`, and skips the first `offset` rows. Long values are not read, and without `has_values` none is.
    fn merge(&self, range: &KeyRange, offset: u64, has_values: bool) -> Merge<'_> {
        let (layers, range_end) = (self, range.end.clone());
        let (active, frozen, levels, next_part) = (None, None, None, None);
        let nothing =
            Merge { layers, range_end, next_part, active, frozen, levels, has_values, offset: 0, removals: 0 };
        if range.is_empty() {
            return nothing;
        }
        let mut part = range.clone();
        let hides_frozen = self.active.cut(&mut part);
        let frozen = self.frozen.as_ref().filter(|_| !hides_frozen);
        let hides_levels = hides_frozen || frozen.is_some_and(|frozen| frozen.cut(&mut part));
        Merge {
            active: Some(self.active.scan(&part, has_values)),
            frozen: frozen.map(|frozen| frozen.scan(&part, has_values)),
            levels: (!hides_levels).then(|| self.levels.scan(&part)),
            next_part: part.end.filter(|end| Some(end) != range.end.as_ref()),
            offset,
            ..nothing
        }
    }
}

/// A view of a [`DiskEngine`](super::DiskEngine).
///
/// A view pins its in-memory rows and its files. Files that compaction has replaced keep their disk space until the
/// view is dropped.
#[derive(Clone, Debug)]
pub struct DiskView(pub(super) Arc<Layers>);

impl DiskView {
    /// Whether the view shows exactly the rows of `levels`, with no changes in memory.
    pub(super) fn shows_only(&self, levels: &Levels) -> bool {
        self.0.levels.has_same_rows(levels) && self.0.frozen.is_none() && self.0.active.is_empty()
    }
}

impl Read for DiskView {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>> {
        self.0.get(key)
    }

    fn scan(&self, range: KeyRange) -> impl Iterator<Item = Result<Row>> + Send + '_ {
        self.0.scan(&range)
    }
}

impl View for DiskView {
    fn visit(&self, key: &[u8], visit: &mut dyn FnMut(&[u8])) -> Result<()> {
        let mut has =
            |layer: &Layer| layer.may_have(key) && layer.changes.visit(key, visit) || layer.range_at(key).is_some();
        if has(&self.0.active) || self.0.frozen.as_ref().is_some_and(has) {
            Ok(())
        } else {
            self.0.levels.visit(key, visit)
        }
    }

    fn read_part(&self, key: &[u8], offset: usize, out: &mut [u8]) -> Result<bool> {
        match self.0.change(key) {
            Some(change) => Ok(change.is_some_and(|value| copy_part(&value, offset, out))),
            None => self.0.levels.read_part(key, offset, out),
        }
    }

    fn poll_get(&self, key: &[u8]) -> Result<Poll<Option<Bytes>>> {
        self.0.change(key).map_or_else(|| self.0.levels.poll_get(key), |change| Ok(Poll::Ready(change)))
    }

    fn keys(&self, range: KeyRange, offset: u64) -> impl Iterator<Item = Result<Bytes>> + Send + '_ {
        self.0.keys(&range, offset)
    }
}

type LayerScan<'a> = Peekable<Range<'a>>;

/// The rows of all layers in ascending order, each from the highest layer that has it.
struct Merge<'a> {
    layers: &'a Layers,
    range_end: Option<Bytes>,
    /// Where a range tombstone begins or ends, so that other layers are visible from there on.
    next_part: Option<Bytes>,
    active: Option<LayerScan<'a>>,
    frozen: Option<LayerScan<'a>>,
    levels: Option<LevelsScan<'a>>,
    has_values: bool,
    /// The number of rows still to skip.
    offset: u64,
    /// The number of tombstones skipped so far in the search for the next live row.
    removals: usize,
}

impl Iterator for Merge<'_> {
    type Item = Result<Found>;

    fn next(&mut self) -> Option<Result<Found>> {
        while self.offset > 0 {
            match self.skip_rows() {
                Ok(0) => return None,
                Ok(passed) => self.offset -= passed,
                Err(error) => return self.fail(error),
            }
        }
        self.step()
    }
}

impl Merge<'_> {
    fn step(&mut self) -> Option<Result<Found>> {
        self.removals = 0;
        loop {
            let levels = match self.levels.as_mut().and_then(LevelsScan::peek) {
                Some(Err(_)) => {
                    let error = self.levels.take()?.next()?.err()?;
                    return self.fail(error);
                }
                Some(Ok((key, _))) => Some(key),
                None => None,
            };
            let active = self.active.as_mut().and_then(Peekable::peek).map(|(key, _)| key);
            let frozen = self.frozen.as_mut().and_then(Peekable::peek).map(|(key, _)| key);
            let Some(least) = [active, frozen, levels].into_iter().flatten().min().cloned() else {
                let rest = KeyRange { start: self.next_part.take()?, end: self.range_end.take() };
                *self = self.layers.merge(&rest, self.offset, self.has_values);
                continue;
            };
            if let Some(value_ref) = self.take(&least) {
                return Some(Ok((least, value_ref)));
            }
            self.removals += 1;
            if self.removals == TOMBSTONES_MAX
                && let Err(error) = self.seek_live(&least)
            {
                return self.fail(error);
            }
        }
    }

    /// Repositions all layers at the first live row after the key `removed`.
    fn seek_live(&mut self, removed: &Bytes) -> Result<()> {
        let mut rest = KeyRange { start: [&**removed, &[0]].concat().into(), end: self.range_end.take() };
        match next_live(self.layers, &rest)? {
            Some(live) => {
                rest.start = live;
                *self = self.layers.merge(&rest, self.offset, self.has_values);
            }
            None => self.end(),
        }
        Ok(())
    }

    /// Skips up to `offset` rows and returns their number, which is 0 at the end. Rows on disk that precede the next
    /// in-memory row are skipped in bulk.
    fn skip_rows(&mut self) -> Result<u64> {
        let active = self.active.as_mut().and_then(Peekable::peek).map(|(key, _)| key);
        let frozen = self.frozen.as_mut().and_then(Peekable::peek).map(|(key, _)| key);
        let above = [active, frozen].into_iter().flatten().min();
        let passed = match &mut self.levels {
            Some(levels) => levels.skip_rows(self.offset, above.map(|key| &**key))?,
            None => 0,
        };
        match passed {
            0 => self.step().transpose().map(|row| u64::from(row.is_some())),
            passed => Ok(passed),
        }
    }

    /// Advances every layer past `key`, and returns the value from the highest layer that has it, or `None` for a
    /// tombstone.
    fn take(&mut self, key: &Bytes) -> Option<ValueRef> {
        let levels = self.levels.as_mut().and_then(|rows| match rows.peek() {
            Some(Ok((at, _))) if at == key => rows.next(),
            _ => None,
        });
        let frozen = self.frozen.as_mut().and_then(|rows| rows.next_if(|(at, _)| at == key));
        let active = self.active.as_mut().and_then(|rows| rows.next_if(|(at, _)| at == key));
        match active.or(frozen) {
            Some((_, change)) => change.map(ValueRef::InMemory),
            None => levels.and_then(Result::ok).map(|(_, value_ref)| value_ref),
        }
    }

    /// Yields an error from the disk, and ends the iteration.
    fn fail(&mut self, error: Error) -> Option<Result<Found>> {
        self.end();
        Some(Err(error))
    }

    fn end(&mut self) {
        (self.active, self.frozen, self.levels, self.next_part, self.offset) = (None, None, None, None, 0);
    }
}
