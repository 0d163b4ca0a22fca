//! The compaction policy: decides which merge runs next.

use std::{collections::BTreeSet, ops::Range};

use super::{bottom_run_bytes, value_files};
use crate::disk::lsm::Levels;

/// This many upper runs of similar size are merged into one. A higher number increases read amplification, and a lower
/// one increases write amplification.
const RUNS_MERGED: usize = 4;

/// The most upper runs in one merge. Runs accumulate during a long step. The oldest are merged first, because a small
/// run left below a large one would force the large one to be rewritten.
const RUNS_MERGED_MAX: usize = 16;

/// All runs below this size share a size class. Each further class is [`RUNS_MERGED`] times larger.
const SMALL_RUN_BYTES: u64 = 1 << 20;

/// A pass is due when the upper runs reach the bottom level's size divided by this. A smaller divisor uses more disk
/// space, and a larger one rewrites each row more often.
const UPPER_PART_OF_BOTTOM: u64 = 4;

/// The disk space that compaction leaves free for the log and for checkpoints.
const KEPT_FREE_BYTES: u64 = 128 << 20;

/// With this many upper runs, compaction is no longer throttled. That is rare, because each size class normally has
/// fewer than [`RUNS_MERGED`] runs.
const LATE_RUNS: usize = 14;

/// Compaction is also not throttled once the upper runs exceed both half of the bottom level and this size, which is a
/// few checkpoints' worth.
const LATE_BYTES_MIN: u64 = 256 << 20;

/// With this many upper runs a checkpoint waits for compaction before it adds another.
const UPPER_RUNS_MAX: usize = 128;

/// A pass is due when it would remove this many more value files than it can create. It creates at most one for each
/// run.
const EXCESS_FILES_MAX: usize = 64;

/// A merge of upper runs that is due.
#[derive(Debug)]
pub(super) struct UpperMerge {
    /// The indexes of the runs to merge. The newest run has index 0.
    pub(super) runs: Range<usize>,
    /// The disk space that the merge may use for copies of long values.
    pub(super) spare_bytes: u64,
}

/// A pass that is due.
#[derive(Clone, Debug)]
pub(super) struct PassPlan {
    /// The value files that the pass empties.
    pub(super) emptied: BTreeSet<u64>,
    /// Whether the pass frees more disk space than it uses. Such a pass also runs on a nearly full disk.
    frees_space: bool,
}

/// Returns the merge of upper runs that is due and fits on the disk. Only the first `newer` runs may be merged, because
/// the running pass needs the others.
pub(super) fn upper_merge(levels: &Levels, newer: usize, free_bytes: u64) -> Option<UpperMerge> {
    // With many runs, merge even on a nearly full disk. Otherwise small checkpoints would keep adding files for weeks.
    let kept_bytes = if newer >= LATE_RUNS { KEPT_FREE_BYTES.min(free_bytes / 2) } else { KEPT_FREE_BYTES };
    let sizes: Vec<u64> = levels.upper[..newer].iter().map(|run| run.info.bytes).collect();
    let all = similar(&sizes)?;
    [all.clone(), all.end - RUNS_MERGED..all.end].into_iter().find_map(|runs| {
        let spare_bytes = free_bytes.checked_sub(kept_bytes + sizes[runs.clone()].iter().sum::<u64>())?;
        Some(UpperMerge { runs, spare_bytes })
    })
}

/// The pass that is due and fits on the disk.
pub(super) fn pass(levels: &Levels, free_bytes: u64) -> Option<PassPlan> {
    let (weight, files) = (Weight::of(levels), levels.long_values_info());
    let mut emptied = value_files::emptied(&files, free_bytes / 2);
    let frees_space = weight.removed + value_files::waste_bytes(&files, &emptied) > weight.upper;
    if !frees_space {
        // The upper runs keep their disk space until the pass ends.
        let upper_bytes: u64 = levels.upper.iter().map(|run| run.info.bytes).sum();
        emptied = value_files::emptied(&files, spare_bytes(levels, free_bytes)?.checked_sub(upper_bytes)?);
    }
    let changed_bytes = weight.upper + weight.removed + value_files::waste_bytes(&files, &emptied);
    let has_changed = changed_bytes >= (weight.bottom / UPPER_PART_OF_BOTTOM).max(1);
    let has_excess_files = emptied.len() > levels.bottom.len() + EXCESS_FILES_MAX;
    (has_changed || has_excess_files).then_some(PassPlan { emptied, frees_space })
}

/// A pass that empties as many of these value files as fit on the disk.
pub(super) fn scrub(levels: &Levels, files: &BTreeSet<u64>, free_bytes: u64) -> Option<PassPlan> {
    let upper_bytes: u64 = levels.upper.iter().map(|run| run.info.bytes).sum();
    let mut left_bytes = spare_bytes(levels, free_bytes)?.checked_sub(upper_bytes)?;
    let mut fitting = levels.long_values_info();
    fitting.retain(|file| {
        let fits = files.contains(&file.number) && file.used_bytes <= left_bytes;
        left_bytes -= if fits { file.used_bytes } else { 0 };
        fits
    });
    Some(PassPlan { emptied: fitting.iter().map(|file| file.number).collect(), frees_space: false })
}

impl PassPlan {
    /// Whether the pass may take its next step. It is suspended on a nearly full disk, unless it frees disk space.
    pub(super) fn may_continue(&self, levels: &Levels, free_bytes: u64) -> bool {
        let weight = Weight::of(levels);
        self.frees_space || weight.removed > weight.upper || spare_bytes(levels, free_bytes).is_some()
    }
}

/// Returns the disk space left for compaction after it writes one bottom run, or `None` if that run does not fit.
pub(super) fn spare_bytes(levels: &Levels, free_bytes: u64) -> Option<u64> {
    free_bytes.checked_sub(KEPT_FREE_BYTES + bottom_run_bytes(levels.bottom_bytes()))
}

/// The sizes, in bytes, that decide whether a pass is due.
struct Weight {
    upper: u64,
    /// Garbage: rows shadowed by tombstones or shorter values, and long values that merges of upper runs have dropped.
    removed: u64,
    bottom: u64,
}

impl Weight {
    fn is_late(&self) -> bool {
        self.upper >= LATE_BYTES_MIN.max(self.bottom / 2)
    }

    fn of(levels: &Levels) -> Self {
        let hidden_bytes: u64 = levels.upper.iter().filter_map(|run| run.shrinkage_bytes.get()).sum();
        let counted_bytes: u64 = levels.long_values.values().map(|file| file.used_bytes).sum();
        let referenced_bytes: u64 = levels.upper.iter().chain(&levels.bottom).map(|run| run.info.long_bytes).sum();
        Self {
            upper: levels.upper.iter().map(|run| run.bytes()).sum(),
            removed: hidden_bytes + counted_bytes.saturating_sub(referenced_bytes),
            bottom: levels.bottom_bytes(),
        }
    }
}

/// Whether compaction is so far behind that checkpoints must wait for it.
pub(in crate::disk) fn is_overdue(levels: &Levels) -> bool {
    levels.upper.len() >= UPPER_RUNS_MAX
}

/// Whether compaction has fallen behind, so that lookups search many runs or overwritten rows may use much disk space.
pub(in crate::disk) fn is_late(levels: &Levels) -> bool {
    levels.upper.len() >= LATE_RUNS || Weight::of(levels).is_late()
}

/// Returns the newest group of adjacent runs of similar size that is large enough to merge. A run counts as at least as
/// large as all newer runs, so that small runs between large ones are merged too.
fn similar(sizes: &[u64]) -> Option<Range<usize>> {
    let mut start = 0;
    while let Some(first) = sizes.get(start) {
        let count = sizes[start..].iter().take_while(|size| class(**size) <= class(*first)).count();
        let end = start + count;
        if count >= RUNS_MERGED {
            return Some(end - count.min(RUNS_MERGED_MAX)..end);
        }
        start = end;
    }
    None
}

fn class(bytes: u64) -> u32 {
    (bytes / SMALL_RUN_BYTES).checked_ilog(RUNS_MERGED as u64).map_or(0, |class| class + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn four_runs_of_similar_size_are_merged() {
        let mib = |sizes: &[u64]| similar(&sizes.iter().map(|size| size * MIB).collect::<Vec<_>>());
        assert_eq!(mib(&[48, 48, 48]), None);
        assert_eq!(mib(&[48, 48, 48, 48]), Some(0..4));
        assert_eq!(mib(&[48, 48, 48, 192, 192, 192]), None);
        assert_eq!(mib(&[48, 192, 192, 192, 192]), Some(1..5));
        assert_eq!(mib(&[0, 0, 0, 1, 1, 1, 4]), None);
        assert_eq!(mib(&[48, 0, 48, 0]), Some(0..4), "small ones between large ones");
    }

    #[test]
    fn runs_that_have_gathered_are_merged_at_once_and_the_oldest_first() {
        assert_eq!(similar(&[48 * MIB; 7]), Some(0..7));
        assert_eq!(similar(&[48 * MIB; 20]), Some(4..20));
    }

    #[test]
    fn upper_runs_that_take_much_space_are_merged_without_pauses() {
        let is_late = |upper, bottom| Weight { upper: upper * MIB, removed: 0, bottom: bottom * MIB }.is_late();
        assert!(!is_late(96, 10), "two checkpoints of a small store");
        assert!(!is_late(400, 1_200), "a pass is under way");
        assert!(is_late(600, 1_200));
    }

    /// For a mix of checkpoint sizes, both the number of runs and the write amplification stay low.
    #[test]
    fn runs_stay_few_and_rows_are_written_seldom() {
        let (mut sizes, mut given, mut written) = (Vec::new(), 0, 0);
        for number in 0..10_000_u64 {
            let size = if number.is_multiple_of(3) { number % 97 * 1_000 } else { 40 * MIB + number % 16 * MIB };
            sizes.insert(0, size);
            given += size;
            while let Some(runs) = similar(&sizes) {
                let merged: u64 = sizes.drain(runs.clone()).sum();
                written += merged;
                sizes.insert(runs.start, merged);
            }
            assert!(sizes.len() < 24, "{sizes:?}");
        }
        assert!(written < 9 * given, "{} times", written / given);
    }
}
