//! Estimates the [`Shadow`] of each upper run: how much of the older runs it turns into garbage.
//!
//! A run's size does not show this, because a tombstone of a few bytes can shadow a value of a megabyte. So compaction
//! looks up the run's keys in the older runs. A sample of the keys is enough for inline values, which have at most 4
//! KiB. A key is always looked up if an older run that may contain it has a significant share of long values.
//!
//! The estimate is kept in memory only. Merges of older runs do not change it, because they keep the visible rows.

use crate::{
    disk::lsm::{
        Levels,
        block::{LONG_BYTES, Payload},
        filter::KeyHash,
        run::{Run, RunCursor, Shadow},
    },
    disk::pace::Pace,
    engine::Result,
};

/// One in this many keys is sampled.
const SAMPLE_KEYS: u64 = 32;

/// Sampling is enough for a run that is this many times larger than its long values, because deleting all those values
/// could not make a pass due.
const SAMPLED_RATIO_MIN: u64 = 8;

/// Gives the upper runs their shadows, unless they have them.
pub(super) fn estimate(levels: &Levels, pace: &mut Pace<'_>) -> Result<()> {
    for (at, run) in levels.upper.iter().enumerate().filter(|(_, run)| run.shadow.get().is_none()) {
        let (rows, deleted_bytes) = (of_rows(levels, at, pace)?, of_ranges(levels, at, pace)?);
        run.shadow.get_or_init(|| Shadow {
            shrinkage_bytes: rows.shrinkage_bytes + deleted_bytes,
            garbage_bytes: rows.garbage_bytes + deleted_bytes,
        });
    }
    Ok(())
}

/// The size of the rows without any garbage.
pub(super) fn live_bytes(levels: &Levels) -> u64 {
    with_runs(levels.bottom_bytes(), &levels.upper)
}

/// The size of rows of `live_bytes`, after the `upper` runs have changed them.
pub(super) fn with_runs(live_bytes: u64, upper: &[Run]) -> u64 {
    let garbage_bytes = |run: &Run| run.shadow.get().map_or(0, |shadow| shadow.garbage_bytes);
    upper.iter().rev().fold(live_bytes, |bytes, run| (bytes + run.bytes()).saturating_sub(garbage_bytes(run)))
}

fn needs_every_key(run: &Run) -> bool {
    run.info.long_bytes * SAMPLED_RATIO_MIN > run.info.bytes
}

fn of_rows(levels: &Levels, at: usize, pace: &mut Pace<'_>) -> Result<Shadow> {
    let run = &levels.upper[at];
    let any_needs_every_key = levels.upper[at + 1..].iter().chain(&levels.bottom).any(needs_every_key);
    let (mut rows, mut shadow) = (RunCursor::seek(run, &[], false)?, Shadow::default());
    while let Some(key) = rows.key() {
        let hash = KeyHash::of(key);
        let candidates = || {
            let (upper, bottom) = if run.removes(key) { (&[][..], None) } else { levels.runs_for(key, at + 1) };
            upper.iter().filter(move |run| run.may_have(hash)).chain(bottom)
        };
        let own_bytes = || rows.row().bytes();
        let is_exact = any_needs_every_key && candidates().any(needs_every_key);
        if is_exact || hash.is_one_in(SAMPLE_KEYS) {
            let (former_bytes, weight) = (former_bytes(key, candidates())?, if is_exact { 1 } else { SAMPLE_KEYS });
            let new_bytes = if rows.payload().is_removal() { 0 } else { own_bytes() };
            shadow.shrinkage_bytes += weight * former_bytes.saturating_sub(new_bytes);
            shadow.garbage_bytes += weight * former_bytes;
        }
        shadow.garbage_bytes += if rows.payload().is_removal() { own_bytes() } else { 0 };
        rows.advance()?;
        pace.row_done()?;
    }
    Ok(shadow)
}

/// Returns the size of the live row for `key` in the first of `runs` that has one, or 0.
fn former_bytes<'a>(key: &[u8], runs: impl Iterator<Item = &'a Run>) -> Result<u64> {
    // Skip blocks that are far longer than the key. Otherwise each absent key between two long keys would read one of them.
    let bytes_max = (LONG_BYTES + 2 * key.len()).try_into().unwrap_or(u32::MAX);
    for run in runs {
        if let Some((bytes, is_removal)) = run.row_bytes(key, bytes_max)? {
            return Ok(if is_removal { 0 } else { bytes });
        }
    }
    Ok(0)
}

/// The size of the older rows within the run's range tombstones. A row that was garbage already counts again, until the next pass.
fn of_ranges(levels: &Levels, at: usize, pace: &mut Pace<'_>) -> Result<u64> {
    let mut bytes = 0;
    for (start, end) in levels.upper[at].ranges_from(&[]) {
        let bottom = levels.bottom[levels.bottom_run(start).unwrap_or(0)..].iter();
        for run in levels.upper[at + 1..].iter().chain(bottom.take_while(|run| *run.start < *end)) {
            bytes += run.offset_of(end.max(run.floor()))? - run.offset_of(start.max(run.floor()))?;
            if run.info.long_bytes > 0 {
                bytes += long_bytes(run, start, end, pace)?;
            }
            pace.row_done()?;
        }
    }
    Ok(bytes)
}

fn long_bytes(run: &Run, start: &[u8], end: &[u8], pace: &mut Pace<'_>) -> Result<u64> {
    let (mut rows, mut bytes) = (RunCursor::seek(run, start, false)?, 0);
    while rows.key().is_some_and(|key| key < end) {
        if let Payload::Long(value) = rows.payload() {
            bytes += u64::from(value.bytes);
        }
        rows.advance()?;
        pace.row_done()?;
    }
    Ok(bytes)
}
