//! What compaction does next.

use std::ops::Range;

use super::bottom_run_bytes;
use crate::disk::floor::{Floor, RedbTail};

/// So many upper runs of similar size are merged into one. With more, look-ups ask more runs. With fewer, each row is
/// written more often.
const RUNS_MERGED: usize = 4;

/// More gather during a long step. The oldest of them are merged at once: a small run that is left below a large one would have
/// that written again.
const RUNS_MERGED_MAX: usize = 16;

/// Runs up to this size are similar, and so are those that differ by a factor of less than [`RUNS_MERGED`].
const SMALL_RUN_BYTES: u64 = 1 << 20;

/// The upper runs are merged into the bottom when they have grown to this part of it. With a larger part the store takes
/// more room, with a smaller one each row is written more often.
const UPPER_PART_OF_BOTTOM: u64 = 4;

/// What compaction leaves free for the log and for checkpoints.
const KEPT_FREE_BYTES: u64 = 128 << 20;

/// With so many upper runs compaction does not pause. It rarely meets them otherwise: of each size there are less than
/// [`RUNS_MERGED`].
const LATE_RUNS: usize = 14;

/// Nor does it pause when the upper runs have half the size of the bottom, and more than a few checkpoints write.
const LATE_BYTES_MIN: u64 = 256 << 20;

#[derive(Debug)]
pub(super) enum Step<'a> {
    /// Merge these upper runs, of which the newest is 0.
    MergeUpper(Range<usize>),
    /// Merge all upper runs into the bottom, or go on with that.
    IntoBottom,
    /// Copy some more of the file of an earlier version.
    CopyRedb(&'a RedbTail),
}

/// The steps that are due, the best first. The others are for a disk that has no room for it. Only the `newer` upper runs may be
/// merged with each other: a pass needs the others.
pub(super) fn due(floor: &Floor, newer: usize) -> Vec<Step<'_>> {
    let sizes: Vec<u64> = floor.upper[..newer].iter().map(|run| run.info.bytes).collect();
    let merges = similar(&sizes).into_iter().flat_map(|runs| [runs.clone(), runs.end - RUNS_MERGED..runs.end]);
    let has_pass = newer < floor.upper.len();
    let weight = Weight::of(floor);
    let is_due = !floor.upper.is_empty() && weight.upper + weight.removed >= weight.bottom / UPPER_PART_OF_BOTTOM;
    let of_bottom = match &floor.redb {
        Some(redb) => Some(Step::CopyRedb(redb)),
        None => (has_pass || is_due).then_some(Step::IntoBottom),
    };
    merges.map(Step::MergeUpper).chain(of_bottom).collect()
}

/// Whether the disk has room for a step. Compaction rests when the disk is nearly full, unless it is what frees room.
pub(super) fn has_room(step: &Step<'_>, floor: &Floor, has_pass: bool, free_bytes: u64) -> bool {
    let run_bytes = bottom_run_bytes(floor.bottom_bytes());
    let needed_bytes = match step {
        Step::MergeUpper(runs) => floor.upper[runs.clone()].iter().map(|run| run.info.bytes).sum(),
        Step::CopyRedb(_) => run_bytes,
        Step::IntoBottom => {
            let weight = Weight::of(floor);
            if weight.removed > weight.upper {
                return true;
            }
            // The upper runs stay until the end of the pass.
            if has_pass { run_bytes } else { run_bytes + weight.upper }
        }
    };
    free_bytes >= needed_bytes + KEPT_FREE_BYTES
}

/// What merging into the bottom is about, in bytes.
struct Weight {
    upper: u64,
    /// What the removals of the upper runs hide, as far as that is known.
    removed: u64,
    bottom: u64,
}

impl Weight {
    fn is_late(&self) -> bool {
        self.upper >= LATE_BYTES_MIN.max(self.bottom / 2)
    }

    fn of(floor: &Floor) -> Self {
        let bottom = floor.bottom_bytes();
        let bottom_rows: u64 = floor.bottom.iter().map(|run| run.info.rows).sum();
        let removals: u64 = floor.upper.iter().map(|run| run.info.removals).sum();
        Self {
            upper: floor.upper.iter().map(|run| run.bytes()).sum(),
            removed: removals * (bottom / bottom_rows.max(1)),
            bottom,
        }
    }
}

/// Whether compaction has fallen behind, so that look-ups ask many runs, or overwritten rows may take much room.
pub(in crate::disk) fn is_late(floor: &Floor) -> bool {
    floor.upper.len() >= LATE_RUNS || Weight::of(floor).is_late()
}

/// The newest runs beside each other that are similar in size. A run counts as at least as large as all newer ones, so
/// that small ones between large ones are merged, too.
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
    fn upper_runs_that_take_much_room_are_merged_without_pauses() {
        let is_late = |upper, bottom| Weight { upper: upper * MIB, removed: 0, bottom: bottom * MIB }.is_late();
        assert!(!is_late(96, 10), "two checkpoints of a small store");
        assert!(!is_late(400, 1_200), "a pass is under way");
        assert!(is_late(600, 1_200));
    }

    /// However the sizes come, there are never many runs, and no row is written often.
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
