//! Compaction: merges runs, so that look-ups ask few of them, and so that overwritten and removed rows give their room
//! back.
//!
//! [`policy`] chooses the next step. A step ends with a new manifest, and may be given up at any time.
//!
//! - **[Upper runs](upper)** of similar size are merged into one.
//! - **[Into the bottom](pass)**: when the upper runs have grown to a part of the bottom, a *pass* goes through the bottom
//!   from its least key to its greatest. Each step merges some of its runs with what the upper runs have in that range.
//!   The upper runs go when the pass ends. Until then they hide rows that are equal.
//!   A pass is also due when removals and shorter values have [shrunk](shrinkage) the data by as much.
//! - Both kinds of merge rewrite some [files of long values](value_files), so that these stay few and mostly in use.
//! - **The file of an earlier version** is [copied](copy) into the bottom piece by piece.
//! - After a start, what it has found is [read once](verify) before the bottom changes.
//! - Files that a step has replaced are [freed bit by bit](replaced) before the next one.

mod copy;
mod pass;
mod policy;
mod replaced;
mod shrinkage;
mod upper;
mod value_files;
mod verify;

use std::sync::{Arc, Mutex, PoisonError, TryLockError};

pub(in crate::disk) use self::policy::{is_late, is_overdue};
use self::{pass::Pass, replaced::ReplacedFiles, verify::Unverified};
use super::{Floor, Store, store::Change};
use crate::{disk::pace::Pace, engine::Result};

/// How long a run of the bottom becomes at least, with its long values.
const BOTTOM_RUN_BYTES_MIN: u64 = 32 << 20;

/// So many runs a large bottom has, about. Each is an open file.
const BOTTOM_RUNS: u64 = 500;

/// How long the runs of a bottom of `bytes` become, with their long values. Most steps need about as much room on the disk.
pub(super) fn bottom_run_bytes(bytes: u64) -> u64 {
    BOTTOM_RUN_BYTES_MIN.max(bytes / BOTTOM_RUNS)
}

/// Compaction of one store.
#[derive(Debug)]
pub(in crate::disk) struct Compaction {
    state: Mutex<State>,
    /// Held while waiting for `state`, so that a caller that takes step after step cannot starve another.
    queue: Mutex<()>,
    /// The number of the newest run of the bottom at the start. A pass that a restart has interrupted leaves files of long
    /// values to which both the bottom and an upper run refer. None of them has a greater number.
    last_shared: u64,
}

#[derive(Debug)]
struct State {
    /// The pass that is under way.
    pass: Option<Pass>,
    unverified: Unverified,
    replaced: ReplacedFiles,
}

impl Compaction {
    /// Compaction of a store that is being opened.
    pub(in crate::disk) fn new(floor: Arc<Floor>) -> Result<Self> {
        let last_shared = floor.bottom.iter().map(|run| run.info.number).max().unwrap_or(0);
        let unverified = Unverified::after_first(floor)?;
        let state = Mutex::new(State { pass: None, unverified, replaced: ReplacedFiles::default() });
        Ok(Self { state, queue: Mutex::default(), last_shared })
    }

    /// Whether replaced files still take disk space, or a step is under way that may replace some.
    pub(in crate::disk) fn has_replaced_files(&self) -> bool {
        match self.state.try_lock() {
            Ok(state) => !state.replaced.is_empty(),
            Err(TryLockError::Poisoned(state)) => !state.get_ref().replaced.is_empty(),
            Err(TryLockError::WouldBlock) => true,
        }
    }

    /// Does one step, if any is due: reads the `current` floor and lets `install` make the result durable. Answers whether it
    /// did. Waits for the step that is under way.
    pub(in crate::disk) fn step(
        &self,
        store: &Store,
        current: impl FnOnce() -> Arc<Floor>,
        install: impl FnOnce(Change) -> Result<Option<Arc<Floor>>>,
        pace: &mut Pace<'_>,
    ) -> Result<bool> {
        let mut state = {
            let _next = self.queue.lock().unwrap_or_else(PoisonError::into_inner);
            self.state.lock().unwrap_or_else(PoisonError::into_inner)
        };
        let State { pass, unverified, replaced } = &mut *state;
        replaced.free_unread(pace)?;
        let floor = &*current();
        let install = |change| Ok(install(change)?.inspect(|durable| replaced.add(floor, durable)).is_some());
        // What was replaced has no pass any more.
        pass.take_if(|pass| !pass.is_of(floor));
        let newer = floor.upper.len() - pass.as_ref().map_or(0, Pass::inputs);
        let free_bytes = store.free_bytes()?;
        if let Some(merge) = policy::upper_merge(floor, newer, free_bytes) {
            return install(upper::merge(store, floor, merge, self.last_shared, pace)?).map(|_| true);
        }
        if unverified.verify_next(pace)? {
            return Ok(true);
        }
        if let Some(redb) = &floor.redb {
            if policy::spare_bytes(floor, free_bytes).is_none() {
                return Ok(false);
            }
            return install(copy::step(store, floor, redb, pace)?).map(|_| true);
        }
        shrinkage::estimate(floor, pace)?;
        if pass.is_none() {
            *pass = policy::pass(floor, free_bytes).map(|plan| Pass::begin(floor, plan));
        }
        // After an error, or when it was given up, the pass goes on from where it was.
        let Some(mut next) = pass.clone().filter(|pass| pass.plan.may_continue(floor, free_bytes)) else {
            return Ok(false);
        };
        if install(next.step(store, floor, pace)?)? {
            *pass = Some(next).filter(|pass| !pass.has_ended());
        }
        Ok(true)
    }
}
