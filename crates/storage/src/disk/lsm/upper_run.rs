//! Writes an upper run, with a [range tombstone](super::ranges) in place of each long sequence of tombstones.
//!
//! The reaper and the front of a queue delete adjacent rows. If older runs have no other live row among them,
//! only the first tombstone is written. So deleting takes next to no disk space, and scans and compaction skip the rows without reading them.

use super::{
    Levels,
    block::{LONG_BYTES, Payload},
    merge::Merge,
    ranges::{RANGE_ROWS_MIN, Range, Ranges},
    store::{NewRun, Written},
};
use crate::engine::{KeyRange, Result};

/// The most tombstones that are compared with the older runs at a time.
const BATCH_ROWS_MAX: usize = 1024;
/// So many are written one by one after a sequence has turned out too short. That bounds the cost of scattered deletes.
const SCATTERED_ROWS: usize = 256;
/// The most memory of the range tombstones that one run adds.
const RANGE_BYTES_MAX: usize = 256 << 10;

#[derive(Debug)]
pub(super) struct UpperRun<'a> {
    run: NewRun<'a>,
    /// The older runs, which this run will shadow.
    below: &'a Levels,
    /// The keys of the most recent adjacent tombstones, not yet written to the run.
    removed: Vec<Vec<u8>>,
    removed_bytes: usize,
    ranges: Vec<Range>,
    range_bytes_left: usize,
    /// Whether the next tombstones may extend the last range.
    is_range_open: bool,
}

impl<'a> UpperRun<'a> {
    pub(super) fn new(run: NewRun<'a>, below: &'a Levels) -> Self {
        let range_bytes_left = if run.has_format_14() { 0 } else { RANGE_BYTES_MAX };
        let (removed, ranges) = Default::default();
        Self { run, below, removed, removed_bytes: 0, ranges, range_bytes_left, is_range_open: false }
    }

    /// Appends a row with its value. Keys must be added in ascending order.
    pub(super) fn put(&mut self, key: &[u8], value: &[u8], pause: &mut dyn FnMut()) -> Result<()> {
        self.end_sequence(pause)?;
        self.run.put(key, value, pause)
    }

    /// Appends a tombstone, or a row whose value is inline or already in a value file.
    pub(super) fn push(&mut self, key: &[u8], payload: Payload<'_>, pause: &mut dyn FnMut()) -> Result<()> {
        if payload.is_removal() && key.len() <= LONG_BYTES {
            self.removed.push(key.to_vec());
            self.removed_bytes += key.len();
            let is_full = self.removed.len() == BATCH_ROWS_MAX || self.removed_bytes > RANGE_ROWS_MIN * LONG_BYTES;
            return if is_full { self.push_removed(pause) } else { Ok(()) };
        }
        self.end_sequence(pause)?;
        self.run.push(key, payload, pause)
    }

    /// Finishes and syncs the files. The run must have at least one row. It also gets the `inherited` range tombstones.
    pub(super) fn finish(mut self, inherited: Vec<Range>, pause: &mut dyn FnMut()) -> Result<Written> {
        self.end_sequence(pause)?;
        self.ranges.extend(inherited);
        self.run.finish_with(&Ranges::of(self.ranges), pause)
    }

    fn end_sequence(&mut self, pause: &mut dyn FnMut()) -> Result<()> {
        self.push_removed(pause)?;
        self.is_range_open = false;
        Ok(())
    }

    fn push_removed(&mut self, pause: &mut dyn FnMut()) -> Result<()> {
        let mut removed = std::mem::take(&mut self.removed);
        let mut rest = &removed[..];
        while !rest.is_empty() {
            let (covered, written) = match self.cover(rest)? {
                Cover::Extended(count) => (count, 0),
                Cover::Begun(count) => (count, 1),
                Cover::None => (rest.len().min(SCATTERED_ROWS), SCATTERED_ROWS),
            };
            rest.iter().take(written).try_for_each(|key| self.run.push(key, Payload::Removed, pause))?;
            rest = &rest[covered..];
        }
        removed.clear();
        (self.removed, self.removed_bytes) = (removed, 0);
        Ok(())
    }

    /// Lets a range tombstone delete as many of the first `keys` as it can.
    fn cover(&mut self, keys: &[Vec<u8>]) -> Result<Cover> {
        let end = |count: usize| [&keys[count - 1][..], &[0]].concat();
        if let Some((_, open_end)) = self.ranges.last_mut().filter(|_| self.is_range_open)
            && let count @ 1.. = count_adjacent(self.below, open_end, keys)?
        {
            *open_end = end(count);
            return Ok(Cover::Extended(count));
        }
        let bytes = size_of::<Range>() + 2 * keys[0].len();
        let may_begin = keys.len() >= RANGE_ROWS_MIN && bytes <= self.range_bytes_left;
        let count = if may_begin { count_adjacent(self.below, &keys[0], keys)? } else { 0 };
        self.is_range_open = count >= RANGE_ROWS_MIN;
        if !self.is_range_open {
            return Ok(Cover::None);
        }
        self.range_bytes_left -= bytes;
        self.ranges.push((keys[0].clone(), end(count)));
        Ok(Cover::Begun(count))
    }
}

/// What a range tombstone has done for so many keys.
enum Cover {
    Extended(usize),
    Begun(usize),
    None,
}

/// Counts the first `keys` before which `levels` has no other live row from `start` on. No range is worth the memory for a long key.
fn count_adjacent(levels: &Levels, start: &[u8], keys: &[Vec<u8>]) -> Result<usize> {
    let range = KeyRange { start: start.into(), end: keys.last().map(|last| last.as_slice().into()) };
    let (mut rows, mut count) = (Merge::of_levels(levels, &range, true)?, 0);
    while let Some((key, payload)) = rows.row() {
        // Both sequences ascend, so the whole loop visits each tombstone once.
        count += keys[count..].iter().take_while(|removed| ***removed < *key).count();
        if !payload.is_removal() && keys[count] != key {
            return Ok(count);
        }
        rows.advance()?;
    }
    Ok(if rows.is_blocked() { count } else { keys.len() })
}
