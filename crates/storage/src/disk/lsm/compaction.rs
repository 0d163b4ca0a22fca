//! Compaction merges runs, so that lookups search few of them and overwritten or deleted rows stop using disk space.
//!
//! [`policy`] chooses the next step. A step that writes runs ends with a new manifest. Until then it can be cancelled
//! without effect.
//!
//! - **[Upper runs](upper)** of similar size are merged into one.
//! - A **[pass](pass)** is a major compaction. It starts when the upper runs have grown to a fraction of the bottom
//!   level, when deletions and shorter values have [shrunk](shadow) the data by as much, or when the volume needs the space of the garbage.
//!   It goes through the bottom level in key order, and each step merges some bottom runs with the upper runs' rows in that range. The
//!   step then trims its inputs, so the whole pass needs only the disk space of one step.
//! - Both kinds of merge rewrite some [value files](value_files), so that these stay few and mostly in use.
//! - A **scrub** forces a pass, and then further passes until all value files from before it are rewritten.
//! - After startup, all existing runs are [verified](verify) before the bottom level changes.
//! - Files that a step has replaced or trimmed are [freed gradually](replaced) before the next step.

mod pass;
mod policy;
mod replaced;
mod shadow;
mod upper;
mod value_files;
mod verify;

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, MutexGuard, PoisonError, TryLockError, atomic::Ordering::Relaxed},
};

pub(in crate::disk) use self::policy::{excess_runs, is_late, is_overdue};
use self::{pass::Pass, policy::Space, replaced::ReplacedFiles, verify::Unverified};
use super::{Levels, Store, store::Change};
use crate::{disk::pace::Pace, engine::Result, volume::Purpose};

/// The minimum target size of a bottom run, including its long values.
const BOTTOM_RUN_BYTES_MIN: u64 = 32 << 20;

/// The approximate number of runs in a large bottom level. Each run is an open file.
const BOTTOM_RUNS: u64 = 500;

/// Returns the target size of a run, including its long values, in a bottom level of `bytes` on a large volume.
pub(super) fn bottom_run_bytes(bytes: u64) -> u64 {
    BOTTOM_RUN_BYTES_MIN.max(bytes / BOTTOM_RUNS)
}

/// Compaction of one store.
#[derive(Debug)]
pub(in crate::disk) struct Compaction {
    state: Mutex<State>,
    /// Held while waiting for `state`, so that a caller that takes step after step cannot starve another.
    queue: Mutex<()>,
    /// The number of the newest bottom run at startup. A pass that a restart interrupted leaves value files to which
    /// both the bottom level and an upper run refer. No such file has a greater number than this.
    last_shared: u64,
}

#[derive(Debug)]
struct State {
    /// The pass in progress.
    pass: Option<Pass>,
    scrub: Option<Scrub>,
    unverified: Unverified,
    replaced: ReplacedFiles,
}

#[derive(Debug)]
enum Scrub {
    /// Its first pass has not begun.
    Wanted,
    /// Its first pass has begun, when these value files existed.
    Running(BTreeSet<u64>),
}

impl Scrub {
    /// The next pass of a scrub, if it fits on the disk. Ends a scrub that needs none.
    fn pass(scrub: &mut Option<Self>, levels: &Levels, space: &Space) -> Option<Pass> {
        let mut files: BTreeSet<u64> = levels.long_values.keys().copied().collect();
        let is_first = match scrub.as_ref()? {
            Self::Wanted => !levels.upper.is_empty(),
            Self::Running(former) => {
                files.retain(|number| former.contains(number));
                false
            }
        };
        if files.is_empty() && !is_first {
            *scrub = None;
            return None;
        }
        let plan = Some(policy::scrub(levels, &files, space)).filter(|plan| is_first || !plan.emptied.is_empty())?;
        *scrub = Some(Self::Running(files));
        Some(Pass::begin(levels, plan))
    }
}

impl Compaction {
    /// Sets up compaction for a store that is being opened, and verifies its first runs.
    pub(in crate::disk) fn new(levels: Arc<Levels>) -> Result<Self> {
        let last_shared = levels.bottom.iter().map(|run| run.info.number).max().unwrap_or(0);
        let replaced = ReplacedFiles::at_start(&levels);
        let unverified = Unverified::after_first(levels)?;
        let state = Mutex::new(State { pass: None, scrub: None, unverified, replaced });
        Ok(Self { state, queue: Mutex::default(), last_shared })
    }

    /// Whether replaced files still use disk space, or a running step may replace some.
    pub(in crate::disk) fn has_replaced_files(&self) -> bool {
        match self.state.try_lock() {
            Ok(state) => !state.replaced.is_empty(),
            Err(TryLockError::Poisoned(state)) => !state.get_ref().replaced.is_empty(),
            Err(TryLockError::WouldBlock) => true,
        }
    }

    /// Makes the next steps those of a scrub.
    pub(in crate::disk) fn begin_scrub(&self) {
        self.state().scrub = Some(Scrub::Wanted);
    }

    pub(in crate::disk) fn is_scrubbing(&self) -> bool {
        self.state().scrub.is_some()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        let _next = self.queue.lock().unwrap_or_else(PoisonError::into_inner);
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the `current` levels, and an estimate of the disk space that their rows take without any garbage.
    pub(in crate::disk) fn measure(
        &self,
        current: impl FnOnce() -> Arc<Levels>,
        pace: &mut Pace<'_>,
    ) -> Result<(Arc<Levels>, u64)> {
        let (state, levels) = (self.state(), current());
        shadow::estimate(&levels, pace)?;
        let pass = state.pass.as_ref().filter(|pass| pass.is_of(&levels));
        let live_bytes = pass.map_or_else(|| shadow::live_bytes(&levels), |pass| pass.live_bytes(&levels));
        Ok((levels, live_bytes))
    }

    /// Runs one step if any is due, and returns whether it did. The step reads the `current` levels, and `install`
    /// makes its result durable. Blocks while another step runs.
    pub(in crate::disk) fn step(
        &self,
        store: &Store,
        current: impl FnOnce() -> Arc<Levels>,
        install: impl FnOnce(Change) -> Result<Option<Arc<Levels>>>,
        pace: &mut Pace<'_>,
    ) -> Result<bool> {
        let mut state = self.state();
        let State { pass, scrub, unverified, replaced } = &mut *state;
        let held_bytes = replaced.free_unread(store.volume.balance().freed_at_once(), pace)?;
        store.volume.note(|balance| balance.held = held_bytes);
        let levels = &*current();
        let frees_ranges = !store.has_format_14.load(Relaxed) && replaced.has_holes();
        let space = Space { balance: store.volume.reconcile(), frees_ranges };
        // Abandon the pass if its inputs are gone, which happens when the whole content was replaced.
        pass.take_if(|pass| !pass.is_of(levels));
        if space.waits_for_readers() {
            // Verification is such a reader.
            return unverified.verify_next(pace);
        }
        let newer = levels.upper.len() - pass.as_ref().map_or(0, Pass::inputs);
        let live_bytes = || pass.as_ref().map_or_else(|| shadow::live_bytes(levels), |pass| pass.live_bytes(levels));
        if let Some(merge) = policy::upper_merge(levels, newer, &space)
            // After a flush, the merge would copy rows that the pass drops unread.
            && merge.bytes / 8 <= live_bytes()
            && let Ok(reserved) = store.reserve(Purpose::Merge, merge.bytes)
        {
            let merged = upper::merge((store, &reserved.disk()), levels, merge, self.last_shared, pace)?;
            install(merged)?.inspect(|durable| replaced.add(levels, durable, &[]));
            return Ok(true);
        }
        if unverified.verify_next(pace)? {
            return Ok(true);
        }
        shadow::estimate(levels, pace)?;
        pass.iter_mut().for_each(|pass| pass.restart_if_outdated(levels));
        if pass.is_none() {
            let due = || policy::pass(levels, &space).map(|plan| Pass::begin(levels, plan));
            *pass = Scrub::pass(scrub, levels, &space).or_else(due);
        }
        // Work on a copy, so that the pass resumes at the same position after an error or a cancellation.
        let Some(mut next) = pass.clone() else { return Ok(false) };
        let run_bytes = space.run_bytes(levels);
        let reserved = store.reserve(Purpose::Store, run_bytes)?;
        let (change, copied) = next.step((store, &reserved.disk()), levels, run_bytes, pace)?;
        if let Some(durable) = install(change)? {
            replaced.add(levels, &durable, &copied);
            *pass = Some(next).filter(|pass| !pass.has_ended());
        }
        Ok(true)
    }
}
