//! Compaction: merges runs, so that look-ups ask few of them, and so that overwritten and removed rows give their room
//! back.
//!
//! [`policy`] chooses the next step. A step ends with a new manifest, and may be given up at any time.
//!
//! - **[Upper runs](upper)** of similar size are merged into one.
//! - **[Into the bottom](pass)**: when the upper runs have grown to a part of the bottom, a *pass* goes through the bottom
//!   from its least key to its greatest. Each step merges some of its runs with what the upper runs have in that range.
//!   The upper runs go when the pass ends. Until then they hide rows that are equal.
//! - **The file of an earlier version** is [copied](copy) into the bottom piece by piece.
//! - After a start, what it has found is [read once](verify) before the bottom changes.
//! - Files that a step has replaced are [freed bit by bit](replaced) before the next one.

mod copy;
mod pass;
mod policy;
mod replaced;
mod upper;
mod verify;

use std::sync::{Arc, Mutex, PoisonError};

pub(in crate::disk) use self::policy::is_late;
use self::{pass::Pass, policy::Step, replaced::ReplacedFiles, verify::Unverified};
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
pub(in crate::disk) struct Compaction(Mutex<State>);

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
        let unverified = Unverified::after_first(floor)?;
        Ok(Self(Mutex::new(State { pass: None, unverified, replaced: ReplacedFiles::default() })))
    }

    /// Whether replaced files still take room. Waits for the step that is under way.
    pub(in crate::disk) fn has_replaced_files(&self) -> bool {
        !self.0.lock().unwrap_or_else(PoisonError::into_inner).replaced.is_empty()
    }

    /// Does one step, if any is due: reads `floor` and lets `install` make the result durable. Answers whether it did.
    pub(in crate::disk) fn step(
        &self,
        store: &Store,
        floor: &Floor,
        install: impl FnOnce(Change) -> Result<Option<Arc<Floor>>>,
        pace: &mut Pace<'_>,
    ) -> Result<bool> {
        let mut state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let State { pass, unverified, replaced } = &mut *state;
        replaced.free_unread(pace)?;
        let install = |change| Ok(install(change)?.inspect(|durable| replaced.add(floor, durable)).is_some());
        // What was replaced has no pass any more.
        pass.take_if(|pass| !pass.is_of(floor));
        let in_pass = pass.as_ref().map_or(0, Pass::inputs);
        let step = next_step(store, floor, in_pass)?;
        if !matches!(step, Some(Step::MergeUpper(_))) && unverified.verify_next(pace)? {
            return Ok(true);
        }
        let Some(step) = step else { return Ok(false) };
        let change = match step {
            Step::MergeUpper(runs) => upper::merge(store, floor, runs, pace)?,
            Step::CopyRedb(redb) => copy::step(store, floor, redb, pace)?,
            Step::IntoBottom => {
                // After an error, or when it was given up, the pass goes on from where it was.
                let mut next = pass.get_or_insert_with(|| Pass::begin(floor)).clone();
                if install(next.step(store, floor, pace)?)? {
                    *pass = Some(next).filter(|pass| !pass.has_ended());
                }
                return Ok(true);
            }
        };
        install(change).map(|_| true)
    }
}

/// The best step that is due and has room, while so many upper runs are `in_pass`.
fn next_step<'a>(store: &Store, floor: &'a Floor, in_pass: usize) -> Result<Option<Step<'a>>> {
    for step in policy::due(floor, floor.upper.len() - in_pass) {
        if policy::has_room(&step, floor, in_pass > 0, store.free_bytes()?) {
            return Ok(Some(step));
        }
    }
    Ok(None)
}
