//! The durable part of the store: sorted [runs](run), none of which ever changes.
//!
//! 1. Each checkpoint writes its rows into a new run, where a removal is a row too. It lies above all older runs.
//! 2. The *bottom* is one sorted sequence of runs with no removals. It holds most rows, each once.
//! 3. A look-up asks the newest run first. Filters tell of most upper runs that they do not have the key. A scan merges
//!    all runs ([`merge`]).
//! 4. [Compaction](compaction) merges upper runs into larger ones, and now and then all of them into the bottom.
//! 5. The [manifest](manifest) names the runs that count. Replacing that file is what makes a change durable, at once or
//!    not at all. What it does not name is removed.
//!
//! A [`Floor`] is what one manifest names. It never changes, and files that it needs stay open for as long as it lives.

mod block;
mod cache;
pub(super) mod compaction;
mod filter;
mod long_values;
mod manifest;
mod merge;
mod output;
mod run;
mod scan;
pub(super) mod store;
mod upper_run;
mod varint;
mod write;

use std::{collections::BTreeMap, path::Path, sync::Arc, task::Poll};

use self::{
    block::Payload,
    filter::KeyHash,
    long_values::{LongValue, LongValues},
    run::{Run, Wait, waited},
};
pub(super) use self::{
    scan::{FloorScan, Found, Held},
    store::Store,
};
use super::{
    error::corrupt,
    redb_floor::{RedbFloor, RedbRow},
};
use crate::engine::{Bytes, KeyRange, Result};

/// What is durable at one moment.
#[derive(Clone, Debug, Default)]
pub(super) struct Floor {
    /// Runs that lie above each other, the newest first.
    upper: Vec<Arc<Run>>,
    /// Runs that lie beside each other, in ascending order of their keys.
    bottom: Vec<Arc<Run>>,
    /// The files of long values, by number.
    long_values: BTreeMap<u64, Arc<LongValues>>,
    /// What an earlier version wrote and is not copied yet.
    redb: Option<RedbTail>,
    /// Differs when the rows do: compaction keeps it.
    content: u64,
}

/// The rest of the file of an earlier version: its rows from `start` on belong to the bottom.
#[derive(Clone, Debug)]
struct RedbTail {
    floor: Arc<RedbFloor>,
    start: Vec<u8>,
}

impl Floor {
    /// Whether both hold the same rows.
    pub(super) fn has_same_rows(&self, other: &Self) -> bool {
        self.content == other.content
    }

    pub(super) fn get(&self, key: &[u8]) -> Result<Option<Bytes>> {
        self.look_up(key, Wait::Yes).map(waited)
    }

    /// As [`View::poll_get`](crate::View::poll_get). It does wait for long values, and for the file of an earlier version.
    pub(super) fn poll_get(&self, key: &[u8]) -> Result<Poll<Option<Bytes>>> {
        self.look_up(key, Wait::No)
    }

    fn look_up(&self, key: &[u8], wait: Wait) -> Result<Poll<Option<Bytes>>> {
        let hash = KeyHash::of(key);
        let redb = self.redb.as_ref().filter(|redb| *redb.start <= *key);
        let bottom = self.bottom_run(key).filter(|_| redb.is_none()).map(|at| &self.bottom[at]);
        // The filters are asked twice. The first time has no branches, so the processor fetches them all at once.
        let candidates = self.upper.iter().map(|run| usize::from(run.may_have(hash))).sum();
        for run in self.upper.iter().filter(|run| run.may_have(hash)).take(candidates).chain(bottom) {
            match run.get(key, wait, |payload| self.value(key, payload))? {
                Poll::Ready(Some(value)) => return value.map(Poll::Ready),
                Poll::Ready(None) => {}
                Poll::Pending => return Ok(Poll::Pending),
            }
        }
        redb.map_or(Ok(None), |redb| redb.floor.get(key)).map(Poll::Ready)
    }

    /// Whether its runs have no more than so many bytes.
    pub(super) fn fits_into(&self, bytes: u64) -> bool {
        self.upper.iter().chain(&self.bottom).try_fold(bytes, |left, run| left.checked_sub(run.info.bytes)).is_some()
    }

    fn bottom_bytes(&self) -> u64 {
        self.bottom.iter().map(|run| run.bytes()).sum()
    }

    /// The run of the bottom that holds `key` if any does.
    fn bottom_run(&self, key: &[u8]) -> Option<usize> {
        self.bottom.partition_point(|run| *run.first_key <= *key).checked_sub(1)
    }

    /// What a scan has found for `key`, whole.
    pub(super) fn whole(&self, key: &[u8], held: &Held) -> Result<Bytes> {
        match held {
            Held::Whole(value) => Ok(value.clone()),
            Held::Row(row) => Ok(self.value(key, row.payload())?.expect("a scan finds no removals")),
            Held::Redb(row) => self.redb_value(key, row),
        }
    }

    /// The rows of `range`, which must not be empty.
    pub(super) fn scan(&self, range: &KeyRange) -> FloorScan<'_> {
        FloorScan::new(self, range)
    }

    fn value(&self, key: &[u8], payload: Payload<'_>) -> Result<Option<Bytes>> {
        match payload {
            Payload::Removed | Payload::Gap { .. } => Ok(None),
            Payload::Inline(value) => Ok(Some(value.into())),
            Payload::Long(value) => self.long_value(key, &value).map(Some),
        }
    }

    fn long_value(&self, key: &[u8], value: &LongValue) -> Result<Bytes> {
        let Some(file) = self.long_values.get(&value.file) else {
            return Err(corrupt(Path::new("the store"), "a value lies in a file that does not count"));
        };
        file.get(key, value)
    }

    /// Notes how much of a file of long values is in use. One that nothing uses goes.
    fn set_used(&mut self, number: u64, used_bytes: u64) {
        let file = self.long_values.remove(&number).filter(|_| used_bytes > 0);
        self.long_values
            .extend(file.map(|file| (number, Arc::new(LongValues { used_bytes, ..LongValues::clone(&file) }))));
    }

    fn redb_value(&self, key: &[u8], row: &RedbRow) -> Result<Bytes> {
        let redb = self.redb.as_ref().expect("the row was found there");
        redb.floor.value_of(key, row)
    }
}
