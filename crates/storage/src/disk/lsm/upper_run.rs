//! Writes an upper run, and adds range tombstones for long sequences of deleted keys.
//!
//! A tenant that uses its keys as a queue leaves tombstones at the queue's front. Every scan that starts there would
//! have to skip them and the rows that they shadow. So when many tombstones are adjacent and older runs have no other
//! live row among them, the first tombstone also records where the gap ends ([`Payload::Gap`]). A scan then seeks to
//! that end.

use super::{
    Levels,
    block::{LONG_BYTES, Payload},
    merge::Merge,
    store::{NewRun, Written},
};
use crate::engine::{KeyRange, Result};

/// The fewest adjacent tombstones that get a range tombstone. A scan skips fewer one by one.
const GAP_ROWS_MIN: usize = 64;
/// The most tombstones in one gap. This bounds the work of a scan that starts inside a gap and must skip the rest of it
/// row by row.
const GAP_ROWS_MAX: usize = 1024;

#[derive(Debug)]
pub(super) struct UpperRun<'a> {
    run: NewRun<'a>,
    /// The older runs, which this run will shadow.
    below: &'a Levels,
    /// The keys of the most recent adjacent tombstones, not yet written to the run.
    removed: Vec<Vec<u8>>,
    removed_bytes: usize,
}

impl<'a> UpperRun<'a> {
    pub(super) fn new(run: NewRun<'a>, below: &'a Levels) -> Self {
        Self { run, below, removed: Vec::new(), removed_bytes: 0 }
    }

    /// Appends a row with its value. Keys must be added in ascending order.
    pub(super) fn put(&mut self, key: &[u8], value: &[u8], pause: &mut dyn FnMut()) -> Result<()> {
        self.push_removed(pause)?;
        self.run.put(key, value, pause)
    }

    /// Appends a tombstone, or a row whose value is inline or already in a value file.
    pub(super) fn push(&mut self, key: &[u8], payload: Payload<'_>, pause: &mut dyn FnMut()) -> Result<()> {
        if payload.is_removal() && key.len() <= LONG_BYTES {
            self.removed.push(key.to_vec());
            self.removed_bytes += key.len();
            let is_full = self.removed.len() == GAP_ROWS_MAX || self.removed_bytes > GAP_ROWS_MIN * LONG_BYTES;
            return if is_full { self.push_removed(pause) } else { Ok(()) };
        }
        self.push_removed(pause)?;
        // The gap of a merged run may hide rows of the newer runs that it is merged with.
        self.run.push(key, if payload.is_removal() { Payload::Removed } else { payload }, pause)
    }

    /// Finishes and syncs the files. The run must have at least one row.
    pub(super) fn finish(mut self, pause: &mut dyn FnMut()) -> Result<Written> {
        self.push_removed(pause)?;
        self.run.finish(pause)
    }

    fn push_removed(&mut self, pause: &mut dyn FnMut()) -> Result<()> {
        let end = self.gap_end()?;
        for (at, key) in self.removed.iter().enumerate() {
            let payload = match &end {
                Some(end) if at == 0 => Payload::Gap { end },
                _ => Payload::Removed,
            };
            self.run.push(key, payload, pause)?;
        }
        self.removed.clear();
        self.removed_bytes = 0;
        Ok(())
    }

    /// Returns the end of the gap that the buffered tombstones form. Returns `None` if they are too few, or if an older
    /// run has a live row among them that they do not shadow. No gap is worth the memory for a long key among them.
    fn gap_end(&self) -> Result<Option<Vec<u8>>> {
        let [first, .., last] = &*self.removed else { return Ok(None) };
        if self.removed.len() < GAP_ROWS_MIN {
            return Ok(None);
        }
        let end = [&last[..], &[0]].concat();
        let mut removed = self.removed.iter();
        let range = KeyRange { start: first.as_slice().into(), end: Some(end.as_slice().into()) };
        let mut rows = Merge::of_levels(self.below, &range, true)?;
        while let Some(row) = rows.current() {
            if row.payload().is_some_and(|payload| payload.is_removal()) {
                rows.skip_gap()?;
                continue;
            }
            // Both sequences ascend, so the whole loop visits each tombstone once.
            if removed.find(|key| Some(&key[..]) >= row.key()).map(|key| &key[..]) != row.key() {
                return Ok(None);
            }
            rows.advance()?;
        }
        Ok((!rows.is_blocked()).then_some(end))
    }
}
