//! Estimates how many bytes each upper run removes from the data, through tombstones and shorter values.
//!
//! A run's size does not show this, because a tombstone of a few bytes can shadow a value of a megabyte. So compaction
//! looks up the run's keys in the older runs. A sample of the keys is enough for inline values, which have at most 4
//! KiB. A key is always looked up if an older run that may contain it has a significant share of long values.
//!
//! The estimate is kept in memory only. Merges of older runs do not change it, because they keep the visible rows.

use std::{sync::Arc, task::Poll};

use crate::{
    disk::lsm::{
        Levels,
        block::{LONG_BYTES, Payload},
        filter::KeyHash,
        run::{Run, RunCursor, Wait},
    },
    disk::pace::Pace,
    engine::Result,
};

/// One in this many keys is sampled.
const SAMPLE_KEYS: u64 = 32;

/// Sampling is enough for a run that is this many times larger than its long values, because deleting all those values
/// could not make a pass due.
const SAMPLED_RATIO_MIN: u64 = 8;

/// Sets [`Run::shrinkage_bytes`] for the upper runs that lack it.
pub(super) fn estimate(levels: &Levels, pace: &mut Pace<'_>) -> Result<()> {
    for (at, run) in levels.upper.iter().enumerate() {
        if run.shrinkage_bytes.get().is_none() {
            let bytes = of_run(run, &levels.upper[at + 1..], levels, pace)?;
            run.shrinkage_bytes.get_or_init(|| bytes);
        }
    }
    Ok(())
}

fn of_run(run: &Run, older: &[Arc<Run>], levels: &Levels, pace: &mut Pace<'_>) -> Result<u64> {
    let needs_every_key = |run: &Arc<Run>| run.info.long_bytes * SAMPLED_RATIO_MIN > run.info.bytes;
    let any_needs_every_key = older.iter().chain(&levels.bottom).any(needs_every_key);
    let (mut rows, mut bytes) = (RunCursor::seek(run, &[], false)?, 0);
    while let Some(key) = rows.key() {
        let hash = KeyHash::of(key);
        let candidates = || {
            let upper = older.iter().filter(move |run| run.may_have(hash));
            upper.chain(levels.bottom_run(key).map(|at| &levels.bottom[at]))
        };
        let is_exact = any_needs_every_key && candidates().any(needs_every_key);
        if is_exact || hash.is_one_in(SAMPLE_KEYS) {
            let shrinkage = former_bytes(key, candidates())?.saturating_sub(row_bytes(key, rows.payload()));
            bytes += if is_exact { shrinkage } else { shrinkage * SAMPLE_KEYS };
        }
        rows.advance()?;
        pace.row_done()?;
    }
    Ok(bytes)
}

/// Returns the size of the row for `key` in the first of `runs` that has one, or 0.
fn former_bytes<'a>(key: &[u8], runs: impl Iterator<Item = &'a Arc<Run>>) -> Result<u64> {
    // Skip blocks that are far longer than the key. Otherwise each absent key between two long keys would read one of them.
    let wait = Wait::UpTo((LONG_BYTES + 2 * key.len()).try_into().unwrap_or(u32::MAX));
    for run in runs {
        if let Poll::Ready(Some(bytes)) = run.get(key, wait, |payload| row_bytes(key, payload))? {
            return Ok(bytes);
        }
    }
    Ok(0)
}

fn row_bytes(key: &[u8], payload: Payload<'_>) -> u64 {
    match payload {
        Payload::Removed | Payload::Gap { .. } => 0,
        Payload::Inline(value) => (key.len() + value.len()) as u64,
        Payload::Long(value) => key.len() as u64 + u64::from(value.bytes),
    }
}
