//! The compaction policy: decides which merge runs next.

use std::{collections::BTreeSet, ops::Range};

use super::{bottom_run_bytes, shadow, value_files};
use crate::{
    disk::lsm::{Levels, run::Run},
    volume::{Balance, Purpose},
};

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

/// A step of a pass may write this much, however little disk space is left.
const RUN_BYTES_MIN: u64 = 64 << 10;

/// With this many upper runs, compaction is no longer throttled. That is rare, because each size class normally has
/// fewer than [`RUNS_MERGED`] runs.
const LATE_RUNS: usize = 14;

/// Compaction is also not throttled once the upper runs exceed both half of the bottom level and this size, which is a
/// few checkpoints' worth.
const LATE_BYTES_MIN: u64 = 256 << 20;

/// Beyond this many upper runs writes are slowed, so that even a long step ends before [`UPPER_RUNS_MAX`] stops them.
const PACED_RUNS: usize = 80;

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
    /// Their size.
    pub(super) bytes: u64,
    /// The disk space that the merge may use for copies of long values.
    pub(super) spare_bytes: u64,
}

/// A pass that is due.
#[derive(Clone, Debug)]
pub(super) struct PassPlan {
    /// The value files that the pass empties.
    pub(super) emptied: BTreeSet<u64>,
}

/// The volume, as compaction finds it.
pub(super) struct Space {
    pub(super) balance: Balance,
    /// Whether a pass frees its inputs range by range, and not only at its end.
    pub(super) frees_ranges: bool,
}

impl Space {
    /// Whether a step would only add to the garbage that a long reader keeps, and take the space from writes.
    pub(super) fn waits_for_readers(&self) -> bool {
        self.balance.held > self.balance.headroom() / 4
    }

    /// The size of the bottom runs that the next step writes, including their long values.
    pub(super) fn run_bytes(&self, levels: &Levels) -> u64 {
        let fitting_bytes = self.balance.step().min(self.balance.available(Purpose::Store) / 2);
        bottom_run_bytes(levels.bottom_bytes()).min(fitting_bytes).max(RUN_BYTES_MIN)
    }

    /// The most bytes of long values that a pass may copy.
    fn copied_bytes_max(&self) -> u64 {
        if self.frees_ranges { u64::MAX } else { self.balance.available(Purpose::Store) / 2 }
    }

    /// Whether so much garbage is worth a pass for the sake of its disk space. A later pass costs less for each byte that it frees, but
    /// writes must be able to go on meanwhile.
    fn needs(&self, garbage_bytes: u64) -> bool {
        let least_bytes = (self.balance.step() / 4).min(self.balance.available(Purpose::Store) / 2);
        garbage_bytes > least_bytes.max(2 * self.balance.headroom().saturating_sub(self.balance.wanted))
    }
}

/// Returns the merge of upper runs that is due, and takes at most half of the headroom. Only the first `newer` runs may be merged, because
/// the running pass needs the others. Trimmed runs belong to a pass too.
pub(super) fn upper_merge(levels: &Levels, newer: usize, space: &Space) -> Option<UpperMerge> {
    let whole = levels.upper[..newer].iter().take_while(|run| run.trimmed_bytes.is_none());
    let sizes: Vec<u64> = whole.map(|run| run.info.bytes).collect();
    let all = similar(&sizes)?;
    [all.clone(), all.end - RUNS_MERGED..all.end].into_iter().find_map(|runs| {
        let bytes = sizes[runs.clone()].iter().sum();
        Some(UpperMerge { runs, bytes, spare_bytes: (space.balance.headroom() / 2).checked_sub(bytes)? })
    })
}

/// The pass that is due.
pub(super) fn pass(levels: &Levels, space: &Space) -> Option<PassPlan> {
    let (weight, files) = (Weight::of(levels), levels.long_values_info());
    let counted_bytes = levels.upper.iter().chain(&levels.bottom).map(Run::bytes).sum::<u64>() + weight.dropped;
    let hidden_bytes = counted_bytes.saturating_sub(shadow::live_bytes(levels));
    let needs_space = space.needs(hidden_bytes + value_files::all_waste_bytes(&files));
    let wasteful = if needs_space { value_files::least_used(&files) } else { value_files::mostly_unused(&files) };
    let emptied = value_files::emptied(&files, &wasteful, space.copied_bytes_max());
    // A pass that empties none of the wasteful files would free nothing of them, and be due again at once.
    let makes_progress = wasteful.iter().any(|file| emptied.contains(&file.number));
    let waste_bytes = if makes_progress { value_files::waste_bytes(&wasteful) } else { 0 };
    let changed_bytes = weight.upper + weight.removed + weight.dropped + waste_bytes;
    let is_due = changed_bytes >= (weight.bottom / UPPER_PART_OF_BOTTOM).max(1)
        || (needs_space && (makes_progress || !levels.upper.is_empty() || weight.dropped > 0))
        || emptied.len() > levels.bottom.len() + EXCESS_FILES_MAX
        // Runs have gathered for lack of space to merge them, or a restart has interrupted a pass.
        || (levels.upper.len() >= LATE_RUNS && space.balance.is_short())
        || levels.trimmed_runs().next().is_some();
    is_due.then_some(PassPlan { emptied })
}

/// A pass that empties as many of these value files as fit on the disk.
pub(super) fn scrub(levels: &Levels, files: &BTreeSet<u64>, space: &Space) -> PassPlan {
    let (mut fitting, mut left_bytes) = (levels.long_values_info(), space.copied_bytes_max());
    fitting.retain(|file| {
        let fits = files.contains(&file.number) && file.used_bytes <= left_bytes;
        left_bytes -= if fits { file.used_bytes } else { 0 };
        fits
    });
    PassPlan { emptied: fitting.iter().map(|file| file.number).collect() }
}

/// The sizes, in bytes, that decide whether a pass is due.
struct Weight {
    upper: u64,
    /// Rows shadowed by tombstones or shorter values.
    removed: u64,
    /// Long values that merges of upper runs have dropped.
    dropped: u64,
    bottom: u64,
}

impl Weight {
    fn is_late(&self) -> bool {
        self.upper >= LATE_BYTES_MIN.max(self.bottom / 2)
    }

    fn of(levels: &Levels) -> Self {
        let counted_bytes: u64 = levels.long_values.values().map(|file| file.used_bytes).sum();
        let referenced_bytes: u64 = levels.upper.iter().chain(&levels.bottom).map(|run| run.info.long_bytes).sum();
        Self {
            upper: levels.upper.iter().map(Run::bytes).sum(),
            removed: levels.upper.iter().filter_map(|run| Some(run.shadow.get()?.shrinkage_bytes)).sum(),
            dropped: counted_bytes.saturating_sub(referenced_bytes),
            bottom: levels.bottom_bytes(),
        }
    }
}

/// See [`Balance::excess_runs`].
pub(in crate::disk) fn excess_runs(levels: &Levels) -> u32 {
    levels.upper.len().min(UPPER_RUNS_MAX).saturating_sub(PACED_RUNS) as u32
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
        let is_late =
            |upper, bottom| Weight { upper: upper * MIB, removed: 0, dropped: 0, bottom: bottom * MIB }.is_late();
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
