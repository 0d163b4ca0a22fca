//! Chooses the value files that compaction rewrites, so that these files stay few and mostly in use.
//!
//! Each checkpoint with a long value adds a file. A merge of upper runs combines their small files. A pass empties the
//! remaining small files, and the files that are mostly unused.

use std::collections::BTreeSet;

use crate::disk::lsm::manifest::LongValuesInfo;

/// A file is emptied when less than three fifths of it are in use.
const USED_FIFTHS_MIN: u64 = 3;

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

/// Chooses the files that a pass empties, starting with the least used. The pass copies at most `spare_bytes`, because
/// the old files stay until it ends.
pub(super) fn emptied(files: &[LongValuesInfo], mut spare_bytes: u64) -> BTreeSet<u64> {
    let mut wasteful: Vec<_> = files.iter().filter(|file| is_wasteful(file)).collect();
    wasteful.sort_by_key(|file| file.used_bytes * 100 / file.bytes);
    let small = Some(small(files)).filter(|small| small.len() > 1).unwrap_or_default();
    let mut emptied = BTreeSet::new();
    for file in wasteful.into_iter().chain(small) {
        if file.used_bytes <= spare_bytes && emptied.insert(file.number) {
            spare_bytes -= file.used_bytes;
        }
    }
    emptied
}

/// Returns the unused bytes in all mostly unused files. Returns 0 if `emptied` has none of these files, because the
/// pass would then free nothing and be due again at once.
pub(super) fn waste_bytes(files: &[LongValuesInfo], emptied: &BTreeSet<u64>) -> u64 {
    let wasteful = || files.iter().filter(|file| is_wasteful(file));
    let makes_progress = wasteful().any(|file| emptied.contains(&file.number));
    if makes_progress { wasteful().map(|file| file.bytes - file.used_bytes).sum() } else { 0 }
}

fn is_wasteful(file: &LongValuesInfo) -> bool {
    file.used_bytes * 5 < file.bytes * USED_FIFTHS_MIN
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
    fn copies_fit_into_the_spare_disk_space() {
        let files = [file(1, 100 * MIB, 50 * MIB), file(2, 100 * MIB, 10 * MIB), file(3, MIB, MIB), file(4, MIB, MIB)];
        assert_eq!(emptied(&files, u64::MAX), [1, 2, 3, 4].into());
        assert_eq!(emptied(&files, 55 * MIB), [2, 3, 4].into());
        assert_eq!(waste_bytes(&files, &emptied(&files, 55 * MIB)), 140 * MIB);
        assert_eq!(waste_bytes(&files, &emptied(&files, 5 * MIB)), 0);
        assert_eq!(joined(&files, &[3, 4].into(), 2 * MIB), [3, 4].into());
        assert_eq!(joined(&files, &[3, 4].into(), MIB), [].into());
    }
}
