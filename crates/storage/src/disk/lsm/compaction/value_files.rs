//! Chooses the value files that compaction rewrites, so that these files stay few and mostly in use.
//!
//! Each checkpoint with a long value adds a file. A merge of upper runs combines their small files. A pass empties the
//! remaining small files, and the files that are mostly unused. If the volume needs the space, it empties the least used ones.

use std::collections::BTreeSet;

use crate::disk::lsm::manifest::LongValuesInfo;

/// A file is emptied when less than three fifths of it are in use.
const USED_FIFTHS_MIN: u64 = 3;

/// Even on a full volume, a file stays if less than this part of it is unused.
const WASTE_DIVISOR: u64 = 32;

/// A file with fewer bytes in use than this counts as small, whatever the size of the store.
const SMALL_BYTES_MIN: u64 = 8 << 20;

/// The size below which a file is small grows with the store, so that at most this many files are not small.
const LARGE_FILES_MAX: u64 = 1_000;

/// A merge of upper runs skips a value file that is this many times larger than all smaller files together. Otherwise
/// every merge would copy the same values again.
const JOIN_RATIO_MAX: u64 = 2;

/// Chooses the files that a merge of upper runs combines, from those that it `owns`. The merge copies at most
/// `spare_bytes`.
pub(super) fn joined(files: &[LongValuesInfo], owns: &BTreeSet<u64>, spare_bytes: u64) -> BTreeSet<u64> {
    let mut small = small(files);
    small.retain(|file| owns.contains(&file.number));
    let (mut count, mut smaller_bytes) = (0, 0);
    for (at, file) in small.iter().enumerate() {
        if smaller_bytes + file.used_bytes > spare_bytes {
            break;
        }
        if file.used_bytes <= JOIN_RATIO_MAX * smaller_bytes {
            count = at + 1;
        }
        smaller_bytes += file.used_bytes;
    }
    small[..count].iter().map(|file| file.number).collect()
}

/// Chooses the files that a pass empties: the `wasteful` ones in their order, and the small ones. The pass copies at most `spare_bytes`.
pub(super) fn emptied(files: &[LongValuesInfo], wasteful: &[&LongValuesInfo], mut spare_bytes: u64) -> BTreeSet<u64> {
    let small = Some(small(files)).filter(|small| small.len() > 1).unwrap_or_default();
    let mut emptied = BTreeSet::new();
    for file in wasteful.iter().chain(&small) {
        if file.used_bytes <= spare_bytes && emptied.insert(file.number) {
            spare_bytes -= file.used_bytes;
        }
    }
    emptied
}

/// The mostly unused files, least used first.
pub(super) fn mostly_unused(files: &[LongValuesInfo]) -> Vec<&LongValuesInfo> {
    let mut wasteful = by_use(files);
    wasteful.retain(|file| is_mostly_unused(file));
    wasteful
}

/// The same, and further files until they have half of the unused bytes.
pub(super) fn least_used(files: &[LongValuesInfo]) -> Vec<&LongValuesInfo> {
    let (mut wasteful, mut wanted_bytes) = (by_use(files), all_waste_bytes(files).div_ceil(2));
    wasteful.retain(|file| {
        let is_wanted = wanted_bytes > 0 || is_mostly_unused(file);
        wanted_bytes = wanted_bytes.saturating_sub(file.bytes - file.used_bytes);
        is_wanted
    });
    wasteful
}

/// The unused bytes of these files.
pub(super) fn waste_bytes(files: &[&LongValuesInfo]) -> u64 {
    files.iter().map(|file| file.bytes - file.used_bytes).sum()
}

/// The unused bytes that passes can free.
pub(super) fn all_waste_bytes(files: &[LongValuesInfo]) -> u64 {
    waste_bytes(&by_use(files))
}

fn is_mostly_unused(file: &LongValuesInfo) -> bool {
    file.used_bytes * 5 < file.bytes * USED_FIFTHS_MIN
}

/// The files that are worth emptying at all, least used first.
fn by_use(files: &[LongValuesInfo]) -> Vec<&LongValuesInfo> {
    let mut wasteful: Vec<_> =
        files.iter().filter(|file| file.used_bytes < file.bytes - file.bytes / WASTE_DIVISOR).collect();
    wasteful.sort_by_key(|file| file.used_bytes * 100 / file.bytes);
    wasteful
}

/// The files with fewer bytes in use than `SMALL_BYTES_MIN` or a thousandth of all bytes in use, fewest first.
fn small(files: &[LongValuesInfo]) -> Vec<&LongValuesInfo> {
    let used_bytes: u64 = files.iter().map(|file| file.used_bytes).sum();
    let small_bytes = SMALL_BYTES_MIN.max(used_bytes / LARGE_FILES_MAX);
    let mut small: Vec<_> = files.iter().filter(|file| file.used_bytes < small_bytes).collect();
    small.sort_by_key(|file| file.used_bytes);
    small
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    fn file(number: u64, bytes: u64, used_bytes: u64) -> LongValuesInfo {
        LongValuesInfo { number, bytes, used_bytes }
    }

    /// Adds `count` files of `bytes` each, with a merge after every third. Returns the most files that there were, and
    /// how often each byte was copied.
    fn after_checkpoints(count: u64, bytes: u64) -> (usize, u64) {
        let (mut files, mut files_max, mut copied_bytes) = (Vec::new(), 0, 0);
        for number in 0..count {
            files.push(file(2 * number, bytes, bytes));
            files_max = files_max.max(files.len());
            if number % 3 == 0 {
                let joined = joined(&files, &files.iter().map(|file| file.number).collect(), u64::MAX);
                let bytes = files.extract_if(.., |file| joined.contains(&file.number)).map(|file| file.bytes).sum();
                files.extend((bytes > 0).then(|| file(2 * number + 1, bytes, bytes)));
                copied_bytes += bytes;
            }
        }
        (files_max, copied_bytes / (count * bytes))
    }

    #[test]
    fn a_trickle_of_values_leaves_few_files_and_is_copied_seldom() {
        let (files, copies) = after_checkpoints(20_000, 5_000);
        assert!(files < 25 && copies < 12, "{files} files, {copies} copies");
    }

    #[test]
    fn large_files_are_joined_only_in_a_large_store() {
        assert_eq!(after_checkpoints(900, 48 * MIB), (900, 0));
        let (files, copies) = after_checkpoints(4_000, 48 * MIB);
        assert!(files < 1_100 && copies < 4, "{files} files, {copies} copies");
    }

    #[test]
    fn a_full_volume_has_the_files_emptied_that_hold_half_of_the_garbage() {
        let files = [99, 90, 70, 80, 85].map(|used| file(used, 100 * MIB, used * MIB));
        assert!(mostly_unused(&files).is_empty());
        assert_eq!(Vec::from_iter(least_used(&files).iter().map(|file| file.number)), [70, 80]);
    }

    #[test]
    fn copies_fit_into_the_spare_disk_space() {
        let files = [file(1, 100 * MIB, 50 * MIB), file(2, 100 * MIB, 10 * MIB), file(3, MIB, MIB), file(4, MIB, MIB)];
        assert_eq!(emptied(&files, &mostly_unused(&files), u64::MAX), [1, 2, 3, 4].into());
        assert_eq!(emptied(&files, &mostly_unused(&files), 55 * MIB), [2, 3, 4].into());
        assert_eq!(waste_bytes(&mostly_unused(&files)), 140 * MIB);
        assert_eq!(joined(&files, &[3, 4].into(), 2 * MIB), [3, 4].into());
        assert_eq!(joined(&files, &[3, 4].into(), MIB), [].into());
    }
}
