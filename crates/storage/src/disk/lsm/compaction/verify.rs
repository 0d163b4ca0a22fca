//! Reads every run once after startup, to verify its checksums.
//!
//! This finds corruption early instead of when a client reads the row. A small store is verified before the node serves
//! requests, and a large one in the background.

use std::sync::Arc;

use crate::{
    disk::lsm::{
        Levels,
        block::Payload,
        run::{Run, RunCursor},
    },
    disk::pace::Pace,
    engine::{Result, Urgency},
};

/// This much is verified before the store opens. It takes about a tenth of a second.
const READ_FIRST_BYTES: u64 = 64 << 20;

/// The runs that existed at startup and have not been verified yet.
#[derive(Debug)]
pub(super) struct Unverified {
    /// The levels at startup. Dropped once all runs are verified, because it keeps replaced files open.
    levels: Option<Arc<Levels>>,
    /// The number of runs verified so far.
    read: usize,
}

impl Unverified {
    /// Verifies the first runs of a store that is being opened, and returns the remaining work.
    pub(super) fn after_first(levels: Arc<Levels>) -> Result<Self> {
        let runs = levels.upper.iter().chain(&levels.bottom);
        let mut bytes = 0;
        let first = runs.take_while(|run| {
            bytes += run.bytes();
            bytes <= READ_FIRST_BYTES
        });
        let first = first.count();
        let mut unverified = Self { levels: Some(levels).filter(|it| !it.files().is_empty()), read: 0 };
        while unverified.read < first {
            unverified.verify_next(&mut Pace::new(&mut |_| true, &|| Urgency::High))?;
        }
        Ok(unverified)
    }

    /// Verifies the next run. Returns false if none was left.
    pub(super) fn verify_next(&mut self, pace: &mut Pace<'_>) -> Result<bool> {
        let Some(levels) = &self.levels else { return Ok(false) };
        let mut runs = levels.upper.iter().chain(&levels.bottom).skip(self.read);
        runs.next().map_or(Ok(()), |run| verify(levels, run, pace))?;
        self.read += 1;
        if runs.next().is_none() {
            self.levels = None;
        }
        Ok(true)
    }
}

fn verify(levels: &Levels, run: &Run, pace: &mut Pace<'_>) -> Result<()> {
    let mut rows = RunCursor::seek(run, &[], false)?;
    while let Some(key) = rows.key() {
        if let Payload::Long(value) = rows.payload() {
            levels.long_value(key, &value)?;
        }
        rows.advance()?;
        pace.row_done()?;
    }
    Ok(())
}
