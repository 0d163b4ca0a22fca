//! The number of files stays bounded, and the disk space of removed and shortened values comes back without further writes.

use std::{collections::BTreeMap, io::ErrorKind, ops::Range, path::Path, sync::Arc};

use storage::{
    Bytes, DiskEngine, Engine, Error, KeyRange, Read, Transaction,
    disk::Options,
    fs::{Disk, faulty::FaultyDisk},
};

const MIB: u64 = 1 << 20;
/// A length just above the limit for inline values.
const LONG_BYTES: usize = 5_000;

/// An engine, and the rows that its last checkpoint holds.
struct Store {
    disk: FaultyDisk,
    engine: DiskEngine,
    rows: BTreeMap<Bytes, Bytes>,
}

impl Store {
    /// A store with enough short rows that a few more writes do not trigger a compaction pass.
    fn with_short_rows(count: u32) -> Self {
        let mut store = Self::open(FaultyDisk::new(), BTreeMap::new());
        store.put("short", 0..count, 100);
        store.compact();
        store
    }

    /// Opens the store. For a small store this also verifies every row, including shadowed ones.
    fn open(disk: FaultyDisk, rows: BTreeMap<Bytes, Bytes>) -> Self {
        let engine = DiskEngine::open(Arc::new(disk.clone()), Path::new("/store"), Options::default()).unwrap();
        Self { disk, engine, rows }
    }

    fn after_crash(self, seed: u64) -> Self {
        self.disk.crash_torn(seed);
        drop(self.engine);
        let store = Self::open(self.disk, self.rows);
        store.assert_rows();
        store
    }

    fn put(&mut self, prefix: &str, numbers: Range<u32>, value_bytes: usize) {
        self.checkpoint(numbers.map(|number| (key(prefix, number), Some(vec![number as u8; value_bytes].into()))));
    }

    fn delete(&mut self, prefix: &str, numbers: impl Iterator<Item = u32>) {
        self.checkpoint(numbers.map(|number| (key(prefix, number), None)));
    }

    fn checkpoint(&mut self, changes: impl Iterator<Item = (Bytes, Option<Bytes>)>) {
        let mut transaction = self.engine.begin();
        for (key, value) in changes {
            if let Some(value) = value {
                transaction.put(&key, &value);
                self.rows.insert(key, value);
            } else {
                transaction.delete(&key);
                self.rows.remove(&key);
            }
        }
        transaction.commit().unwrap();
        self.engine.checkpoint().unwrap();
    }

    fn step(&self) -> Result<bool, Error> {
        self.engine.compact(&mut |_| true)
    }

    fn compact(&self) {
        assert!((0..200).any(|_| !self.step().unwrap()), "compaction does not end");
    }

    fn files(&self) -> Vec<String> {
        self.disk.list(Path::new("/store")).unwrap()
    }

    fn assert_rows(&self) {
        let found: BTreeMap<_, _> = self.engine.view().scan(KeyRange::prefix(b"")).map(Result::unwrap).collect();
        assert!(found == self.rows, "the store has other rows than were written");
    }

    /// Compacts, and checks that the files take little more than the rows.
    fn assert_space_returns(&self) {
        self.compact();
        let data_bytes: u64 = self.rows.iter().map(|(key, value)| (key.len() + value.len()) as u64).sum();
        let used_bytes = self.disk.used_bytes();
        assert!(used_bytes < data_bytes * 3 / 2 + MIB / 16, "{used_bytes} bytes on the disk for {data_bytes}");
        self.assert_rows();
    }
}

fn key(prefix: &str, number: u32) -> Bytes {
    format!("{prefix}/{number:06}").as_bytes().into()
}

#[test]
fn a_trickle_of_long_values_leaves_few_files_and_does_not_rewrite_the_store() {
    // Compaction must bound the number of files even when little is free.
    for (free_bytes, files_max) in [(1 << 40, 15), (16 * MIB, 40)] {
        let mut store = Store::with_short_rows(80_000);
        store.disk.set_capacity(Some(store.disk.used_bytes() + free_bytes));
        let bottom = store.files();
        for number in 0..300 {
            store.put("trickle", number..number + 1, LONG_BYTES);
            store.compact();
            assert!(store.files().len() <= files_max, "{:?}", store.files());
        }
        assert!(bottom.iter().all(|file| store.files().contains(file)), "the bottom was rewritten");
        store.after_crash(1);
    }
}

#[test]
fn checkpoints_merge_runs_when_compaction_is_far_behind() {
    let mut store = Store::with_short_rows(10);
    for number in 0..400 {
        store.put("trickle", number..number + 1, LONG_BYTES);
        assert!(store.files().len() < 280, "{} files", store.files().len());
    }
    store.after_crash(1);
}

/// A merge without disk space for copies leaves its files as they are, as every merge of earlier releases did.
#[test]
fn many_small_files_make_a_pass_due() {
    let mut store = Store::with_short_rows(80_000);
    for number in 0..140 {
        store.put("trickle", number..number + 1, 4 * LONG_BYTES);
        if number % 3 == 0 {
            // Enough for the runs alone.
            store.disk.set_capacity(Some(store.disk.used_bytes() + 40_000));
            while matches!(store.step(), Ok(true)) {}
            store.disk.set_capacity(None);
        }
    }
    assert!(store.files().len() > 100);
    store.disk.set_capacity(None);
    store.compact();
    assert!(store.files().len() < 10, "{:?}", store.files());
    store.after_crash(1);
}

#[test]
fn the_space_of_removed_and_shortened_values_returns() {
    type Shrink = fn(&mut Store, u32);
    let ways: [Shrink; 4] = [
        |store, count| store.delete("large", 0..count),
        |store, count| store.put("large", 0..count, 8),
        // Every file stays partly in use.
        |store, count| store.delete("large", (0..count).filter(|number| number % 4 > 0)),
        // A merge of upper runs comes first.
        |store, count| (0..8).for_each(|part| store.delete("large", part * count / 8..(part + 1) * count / 8)),
    ];
    // Values of the second size are stored inline.
    for (count, value_bytes) in [(16, 256 << 10), (1_000, 4_000)] {
        for (shrink, restarts) in ways.iter().flat_map(|shrink| [(shrink, false), (shrink, true)]) {
            let mut store = Store::with_short_rows(10_000);
            store.put("large", 0..count, value_bytes);
            store.compact();
            shrink(&mut store, count);
            if restarts {
                store = store.after_crash(1);
            }
            store.assert_space_returns();
        }
    }
}

#[test]
fn the_space_of_values_that_never_reach_the_bottom_returns() {
    let mut store = Store::with_short_rows(20_000);
    for round in 0..40 {
        store.put("large", 4 * round..4 * round + 4, 50_000);
        store.compact();
        store.delete("large", 4 * round + 1..4 * round + 4);
        store.compact();
    }
    store.delete("large", (0..160).step_by(4));
    store.assert_space_returns();
}

#[test]
fn partly_used_files_are_emptied_a_few_at_a_time_on_a_nearly_full_disk() {
    let mut store = Store::with_short_rows(100);
    for file in 0..3 {
        store.put("large", 40 * file..40 * (file + 1), 256 << 10);
        store.compact();
    }
    store.delete("large", (0..120).filter(|number| number % 4 > 0));
    store.disk.set_capacity(Some(store.disk.used_bytes() + 6 * MIB));
    store.assert_space_returns();
}

/// A pass copies the addresses of long values into the bottom, and removes the upper runs only at its end.
#[test]
fn a_merge_after_an_interrupted_pass_keeps_the_files_that_the_bottom_refers_to() {
    let mut store = Store::with_short_rows(100);
    store.put("large", 0..40, MIB as usize);
    store.compact();
    store.put("a", 0..1, LONG_BYTES);
    store.put("a", 1..2, LONG_BYTES);
    store.delete("large", 28..40);
    let files = store.files();
    assert!(store.step().unwrap());
    let kept = files.iter().filter(|file| file.ends_with(".run") && store.files().contains(file));
    assert_eq!(kept.count(), 4, "three upper runs and the second run of the bottom are left");

    let mut store = store.after_crash(1);
    store.put("a", 2..3, LONG_BYTES);
    assert!(store.step().unwrap());
    store.after_crash(2).assert_space_returns();
}

/// The steps are a merge that joins files, a pass that counts their use, and a pass without upper runs that empties one.
#[test]
fn a_crash_at_any_operation_of_compaction_loses_nothing() {
    let mut before = Store::with_short_rows(100);
    before.put("large", 0..8, 4 * LONG_BYTES);
    before.compact();
    (0..4).for_each(|number| before.put("trickle", number..number + 1, LONG_BYTES));
    before.delete("large", 1..8);
    for at in 0.. {
        let store = Store::open(before.disk.copy_torn(0), before.rows.clone());
        let failing = store.disk.operations() + at;
        store.disk.fail_at(failing, ErrorKind::Other);
        while let Ok(true) = store.step() {}
        let has_failed = store.disk.operations() > failing;
        store.disk.fail_at(u64::MAX, ErrorKind::Other);
        store.after_crash(at).assert_space_returns();
        if !has_failed {
            assert!(at > 50, "{at} operations");
            break;
        }
    }
}
