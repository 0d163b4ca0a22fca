//! Compaction on a volume that has little more space than the rows take.

use std::{collections::BTreeMap, path::Path, sync::Arc};

use storage::{
    Bytes, DiskEngine, Engine, Error, KeyRange, Transaction, View,
    disk::Options,
    fs::{Disk, faulty::FaultyDisk},
};

use crate::removed_ranges::Random;

const MIB: u64 = 1 << 20;

/// An engine, and the value of each of its keys as its length and its byte.
struct Store {
    disk: FaultyDisk,
    engine: DiskEngine,
    model: BTreeMap<u64, (usize, u8)>,
}

fn key(number: u64) -> Bytes {
    format!("key {number:08}").as_bytes().into()
}

impl Store {
    fn open(disk: FaultyDisk, model: BTreeMap<u64, (usize, u8)>) -> Self {
        let options = Options { cache_bytes: 0 };
        Self { engine: DiskEngine::open(Arc::new(disk.clone()), Path::new("/store"), options).unwrap(), disk, model }
    }

    fn new() -> Self {
        Self::open(FaultyDisk::new(), BTreeMap::new())
    }

    /// Makes a checkpoint of the changes, and compacts for as long as that does not fit.
    fn change(&mut self, keys: impl IntoIterator<Item = u64>, value: Option<(usize, u8)>) {
        let mut transaction = self.engine.begin();
        for number in keys {
            match value {
                Some((length, byte)) => transaction.put(&key(number), &vec![byte; length]),
                None => transaction.delete(&key(number)),
            }
            self.model.remove(&number);
            self.model.extend(value.map(|value| (number, value)));
        }
        transaction.commit().unwrap();
        while let Err(error) = self.engine.checkpoint() {
            assert!(matches!(error, Error::DiskFull { .. }) && (self.step() || self.step()), "stuck: {error}");
        }
    }

    fn step(&self) -> bool {
        self.engine.compact(&mut |_| true).unwrap()
    }

    fn compact(&self) {
        assert!((0..5_000).any(|_| !self.step()), "compaction does not end");
    }

    fn manifest(&self) -> String {
        let file = self.disk.open(Path::new("/store/manifest")).unwrap();
        let mut bytes = vec![0; file.len().unwrap() as usize];
        file.read_exact_at(&mut bytes, 0).unwrap();
        String::from_utf8(bytes).unwrap()
    }
}

fn assert_has(view: &impl View, model: &BTreeMap<u64, (usize, u8)>) {
    let rows = view.scan(KeyRange::prefix(b"")).map(Result::unwrap).map(|(key, value)| (key, (value.len(), value[0])));
    assert!(rows.eq(model.iter().map(|(number, value)| (key(*number), *value))), "a scan finds other rows");
    for number in (0..model.keys().last().map_or(0, |last| last + 2)).step_by(7) {
        let found = view.get(&key(number)).unwrap().map(|value| (value.len(), value[0]));
        assert_eq!(found, model.get(&number).copied(), "{number}");
    }
}

#[test]
fn overwrites_go_on_for_ever_in_a_volume_that_the_rows_fill_to_five_sixths() {
    for value_bytes in [1_000, 9_000] {
        let (mut store, mut random, keys) = (Store::new(), Random(1), 20 * MIB / value_bytes as u64);
        store.disk.set_capacity(Some(24 * MIB));
        for round in 0..240 {
            let first = round * keys / 80;
            let numbers = (first..(round + 1) * keys / 80).map(|new| if new < keys { new } else { random.below(keys) });
            store.change(Vec::from_iter(numbers), Some((value_bytes, round as u8)));
            store.compact();
        }
        assert_has(&store.engine.view(), &store.model);
        let live_bytes = store.engine.measure(&mut |_| true).unwrap().1;
        assert!((19 * MIB..22 * MIB).contains(&live_bytes), "{live_bytes}");
    }
}

/// The last release did not compact on a nearly full volume, and so left it.
#[test]
fn a_store_of_the_last_release_gets_out_of_a_volume_that_its_garbage_has_filled() {
    for value_bytes in [3_000, 9_000] {
        let (mut store, keys) = (Store::new(), 8 * MIB / value_bytes as u64);
        store.engine.keep_format_14(true);
        store.change(0..keys / 2, Some((value_bytes, 0)));
        store.compact();
        (1..6).for_each(|round| store.change((round % 2..keys).step_by(2), Some((value_bytes, round as u8))));
        store.disk.set_capacity(Some(store.disk.used_bytes() + MIB / 2));
        drop(store.engine);
        let store = Store::open(store.disk, store.model);
        store.compact();
        assert!(store.disk.used_bytes() < 9 * MIB, "{}", store.manifest());
        assert_has(&store.engine.view(), &store.model);
    }
}

#[test]
fn adjacent_deletes_write_next_to_nothing_unless_the_last_release_must_read_them() {
    for (has_format_14, written) in [(false, 0..MIB / 4), (true, MIB / 2..2 * MIB)] {
        let mut store = Store::new();
        store.engine.keep_format_14(has_format_14);
        store.change(0..100_000, Some((50, 1)));
        store.compact();
        let used_bytes = store.disk.used_bytes();
        store.change((10..100_000).filter(|number| *number != 50_000), None);
        assert!(written.contains(&(store.disk.used_bytes() - used_bytes)), "{}", store.disk.used_bytes() - used_bytes);
        let upper = store.manifest().lines().find(|line| line.starts_with("upper")).unwrap().split(' ').count();
        assert_eq!(upper, if has_format_14 { 9 } else { 10 });
        assert_has(&store.engine.view(), &store.model);
        store.compact();
        assert!(store.disk.used_bytes() < MIB / 16);
        assert_has(&store.engine.view(), &store.model);
    }
}

#[test]
fn rows_outlast_crashes_and_older_views_stay_whole_while_runs_are_trimmed() {
    const KEYS: u64 = 3_000;
    let mut trimmed = 0;
    for seed in 0..12 {
        let (mut store, mut random) = (Store::new(), Random(seed));
        store.disk.set_capacity(Some(16 * MIB));
        for round in 0..40 {
            let (first, step) = (random.below(KEYS), 1 + random.below(8) as usize);
            let value = ([30, 900, 5_000][random.below(3) as usize], round);
            store.change((first..KEYS).step_by(step).take(200), Some(value));
            if random.below(3) == 0 {
                let first = random.below(KEYS);
                store.change(first..KEYS.min(first + random.below(600)), None);
            }
            let older = store.engine.view();
            (0..random.below(3)).for_each(|_| _ = store.step());
            assert_has(&older, &store.model);
            drop(older);
            (0..random.below(6)).for_each(|_| _ = store.step());
            trimmed += u32::from(store.manifest().contains("\nfloor "));
            if random.below(4) == 0 {
                store.disk.crash_torn(seed);
                drop(store.engine);
                store = Store::open(store.disk, store.model);
            }
            assert_has(&store.engine.view(), &store.model);
        }
        store.compact();
        let balance = store.engine.volume().unwrap().reconcile();
        assert_eq!((balance.store(), balance.capacity()), (store.disk.used_bytes(), 16 * MIB));
    }
    assert!(trimmed > 50, "{trimmed}");
}

#[test]
fn a_pass_does_not_go_on_to_rewrite_rows_that_were_deleted_meanwhile() {
    for value_bytes in [1_000, 9_000] {
        let (mut store, keys) = (Store::new(), 8 * MIB / value_bytes as u64);
        store.disk.set_capacity(Some(24 * MIB));
        store.change(0..keys, Some((value_bytes, 0)));
        store.compact();
        store.change((0..keys).step_by(2), Some((value_bytes, 1)));
        assert!((0..3).all(|_| store.step()));
        store.change(10..keys, None);
        let bottom = |store: &Store| {
            Vec::from_iter(store.manifest().lines().filter(|line| line.starts_with("bottom")).map(str::to_owned))
        };
        let (mut seen, mut written_runs) = (bottom(&store), 0);
        assert!(seen.len() > 8, "{seen:?}");
        while store.step() {
            let new = Vec::from_iter(bottom(&store).into_iter().filter(|line| !seen.contains(line)));
            written_runs += new.len();
            seen.extend(new);
        }
        assert!(written_runs <= 3 && store.disk.used_bytes() < MIB, "{written_runs}: {}", store.manifest());
        assert_has(&store.engine.view(), &store.model);
    }
}
