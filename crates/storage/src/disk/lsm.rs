//! The durable part of the store: a log-structured merge (LSM) tree of immutable sorted [runs](run).
//!
//! 1. Each checkpoint writes its rows into a new *upper* run, which shadows all older runs. A deleted key is written as
//!    a tombstone, and many adjacent ones as a [range tombstone](ranges).
//! 2. The *bottom* level is a sequence of runs with disjoint key ranges and no tombstones. It holds most of the rows.
//! 3. A lookup searches the runs from the newest to the oldest. Bloom filters let it skip most upper runs. A scan
//!    merges all runs ([`merge`]).
//! 4. [Compaction](compaction) merges upper runs into larger ones, and occasionally merges all of them into the bottom
//!    level.
//! 5. The [manifest](manifest) lists the live files. Replacing the manifest makes a change durable atomically. Files
//!    that it does not list are deleted.
//!
//! [`Levels`] is the set of files that one manifest lists. It is immutable, and keeps its files open until it is
//! dropped.

mod block;
mod cache;
pub(super) mod compaction;
pub(super) mod convert;
mod filter;
mod long_values;
mod manifest;
mod merge;
mod output;
pub(super) mod ranges;
mod run;
mod scan;
pub(super) mod store;
mod upper_run;
mod varint;
pub(super) mod write;

use std::{collections::BTreeMap, path::Path, sync::Arc, task::Poll};

use self::{
    block::Payload,
    filter::KeyHash,
    long_values::{LongValue, LongValues},
    run::{Run, Wait, waited},
};
pub(super) use self::{
    scan::{Found, LevelsScan, ValueRef},
    store::Store,
};
use super::error::corrupt;
use crate::engine::{Bytes, KeyRange, Result, copy_part};

/// One immutable version of the LSM tree.
#[derive(Clone, Debug, Default)]
pub(super) struct Levels {
    /// The upper runs, newest first. Their key ranges may overlap.
    upper: Vec<Run>,
    /// The runs of the bottom level, in ascending key order. Their key ranges are disjoint.
    bottom: Vec<Run>,
    /// The value files, by file number.
    long_values: BTreeMap<u64, Arc<LongValues>>,
    /// Identifies the logical content: it changes when the rows change, and compaction preserves it.
    content: u64,
    /// Shared with every later version, up to the next step of a pass. So it tells whether anybody still reads what that step has merged.
    readers: Arc<()>,
}

impl Levels {
    /// Whether both versions of the tree hold the same rows.
    pub(super) fn has_same_rows(&self, other: &Self) -> bool {
        self.content == other.content
    }

    pub(super) fn get(&self, key: &[u8]) -> Result<Option<Bytes>> {
        self.look_up(key, Wait::Yes, |payload| self.value(key, payload)).map(waited)
    }

    /// Like [`View::visit`](crate::View::visit).
    pub(super) fn visit(&self, key: &[u8], visit: &mut dyn FnMut(&[u8])) -> Result<()> {
        let elsewhere = self.look_up(key, Wait::Yes, |payload| {
            let Payload::Inline(value) = payload else { return self.value(key, payload) };
            visit(value);
            Ok(None)
        });
        elsewhere.map(|value| waited(value).iter().for_each(|value| visit(value)))
    }

    /// Like [`View::read_part`](crate::View::read_part).
    pub(super) fn read_part(&self, key: &[u8], offset: usize, out: &mut [u8]) -> Result<bool> {
        let mut is_read = false;
        let short = self.look_up(key, Wait::Yes, |payload| {
            let Payload::Long(value) = payload else { return self.value(key, payload) };
            is_read = self.file_of(&value)?.read_part(key, &value, offset, out)?;
            Ok(None)
        })?;
        Ok(waited(short).map_or(is_read, |value| copy_part(&value, offset, out)))
    }

    /// Like [`View::poll_get`](crate::View::poll_get). Reads of long values still block.
    pub(super) fn poll_get(&self, key: &[u8]) -> Result<Poll<Option<Bytes>>> {
        self.look_up(key, Wait::No, |payload| self.value(key, payload))
    }

    fn look_up(
        &self,
        key: &[u8],
        wait: Wait,
        mut read: impl FnMut(Payload<'_>) -> Result<Option<Bytes>>,
    ) -> Result<Poll<Option<Bytes>>> {
        let hash = KeyHash::of(key);
        // The Bloom filters are probed twice. The first loop has no branches, so the CPU loads all their cache lines in
        // parallel.
        let (upper, bottom) = self.runs_for(key, 0);
        let candidates = upper.iter().map(|run| usize::from(run.may_have(hash))).sum();
        for run in upper.iter().filter(|run| run.may_have(hash)).take(candidates).chain(bottom) {
            match run.get(key, wait, &mut read)? {
                Poll::Ready(Some(value)) => return value.map(Poll::Ready),
                Poll::Ready(None) => {}
                Poll::Pending => return Ok(Poll::Pending),
            }
        }
        Ok(Poll::Ready(None))
    }

    /// The upper runs from `first` on, and the bottom run, in which no range tombstone has deleted `key`.
    #[inline]
    fn runs_for(&self, key: &[u8], first: usize) -> (&[Run], Option<&Run>) {
        let upper = &self.upper[first..];
        match upper.iter().position(|run| run.removes(key)) {
            Some(last) => (&upper[..=last], None),
            None => (upper, self.bottom_run(key).map(|at| &self.bottom[at])),
        }
    }

    /// Whether the run files together are at most `bytes` long.
    pub(super) fn fits_into(&self, bytes: u64) -> bool {
        self.upper.iter().chain(&self.bottom).try_fold(bytes, |left, run| left.checked_sub(run.info.bytes)).is_some()
    }

    fn bottom_bytes(&self) -> u64 {
        self.bottom.iter().map(Run::bytes).sum()
    }

    /// Returns the index of the only bottom run that can contain `key`.
    fn bottom_run(&self, key: &[u8]) -> Option<usize> {
        self.bottom.partition_point(|run| *run.start <= *key).checked_sub(1)
    }

    /// Reads the value that a scan located for `key`.
    pub(super) fn read_value(&self, key: &[u8], value_ref: &ValueRef) -> Result<Bytes> {
        match value_ref {
            ValueRef::InMemory(value) => Ok(value.clone()),
            ValueRef::Row(row) => Ok(self.value(key, row.payload())?.expect("a scan finds no removals")),
        }
    }

    /// The rows of `range`, which must not be empty.
    pub(super) fn scan(&self, range: &KeyRange) -> LevelsScan<'_> {
        LevelsScan::new(self, range)
    }

    fn value(&self, key: &[u8], payload: Payload<'_>) -> Result<Option<Bytes>> {
        match payload {
            Payload::Removed => Ok(None),
            Payload::Inline(value) => Ok(Some(value.into())),
            Payload::Long(value) => self.long_value(key, &value).map(Some),
        }
    }

    fn long_value(&self, key: &[u8], value: &LongValue) -> Result<Bytes> {
        self.file_of(value)?.get(key, value)
    }

    fn file_of(&self, value: &LongValue) -> Result<&Arc<LongValues>> {
        self.long_values
            .get(&value.file)
            .ok_or_else(|| corrupt(Path::new("the store"), "a value lies in a file that does not count"))
    }

    /// Records how many bytes of a value file are in use, and drops the file if none are.
    fn set_used(&mut self, number: u64, used_bytes: u64) {
        let file = self.long_values.remove(&number).filter(|_| used_bytes > 0);
        self.long_values
            .extend(file.map(|file| (number, Arc::new(LongValues { used_bytes, ..LongValues::clone(&file) }))));
    }
}
