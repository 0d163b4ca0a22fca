//! Tests of long sequences of adjacent tombstones, as a queue leaves them at its front.

use std::{collections::BTreeMap, ops::Bound, path::Path, sync::Arc};

use storage::{Bytes, DiskEngine, Engine, KeyRange, Read, Transaction, View, disk::Options, fs::faulty::FaultyDisk};

fn open(disk: &FaultyDisk) -> DiskEngine {
    DiskEngine::open(Arc::new(disk.clone()), Path::new("/store"), Options { cache_bytes: 64 << 10 }).unwrap()
}

fn key(number: u64) -> Bytes {
    format!("key {number:06}").as_bytes().into()
}

#[test]
fn a_page_after_many_removals_reads_little() {
    const ROWS: u64 = 60_000;
    let disk = FaultyDisk::new();
    let engine = open(&disk);
    let commit = |change: &dyn Fn(&mut <DiskEngine as Engine>::Transaction<'_>)| {
        let mut transaction = engine.begin();
        change(&mut transaction);
        transaction.commit().unwrap();
        engine.checkpoint().unwrap();
    };
    commit(&|rows| (0..ROWS).for_each(|number| rows.put(&key(number), &[7; 100])));
    while engine.compact(&mut |_| true).unwrap() {}
    let reads = |start: u64| {
        let before = disk.operations();
        let range = KeyRange { start: key(start), end: None };
        let found: Vec<_> = engine.view().keys(range, 0).take(10).map(Result::unwrap).collect();
        assert_eq!(found, (ROWS - 100..ROWS - 90).map(key).collect::<Vec<_>>());
        disk.operations() - before
    };
    // Delete in two checkpoints, so that the second run's range tombstones shadow the first's.
    commit(&|rows| (0..ROWS / 3).for_each(|number| rows.delete(&key(number))));
    commit(&|rows| (0..ROWS - 100).for_each(|number| rows.delete(&key(number))));
    // Reading all rows would take about 2,000 blocks of the bottom level.
    assert!(reads(0) < 20, "{}", reads(0));
    assert!(reads(ROWS - 2_000) < 20, "{}", reads(ROWS - 2_000));
}

/// A small random generator (splitmix64).
pub(crate) struct Random(pub(crate) u64);

impl Random {
    pub(crate) fn below(&mut self, bound: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        (mixed ^ (mixed >> 31)) % bound
    }
}

const KEYS: u64 = 4_000;

/// Removes some ranges, writes rows that are spread over all keys, and makes a checkpoint.
fn change(engine: &DiskEngine, random: &mut Random, model: &mut BTreeMap<Bytes, Bytes>) {
    let mut transaction = engine.begin();
    for _ in 0..random.below(4) {
        let (start, count) = (random.below(KEYS), random.below(1_500));
        for number in start..(start + count).min(KEYS) {
            transaction.delete(&key(number));
            model.remove(&key(number));
        }
    }
    let (step, value) = (1 + random.below(40), random.below(1 << 40).to_be_bytes());
    for number in (random.below(KEYS)..KEYS).step_by(step as usize).take(900) {
        transaction.put(&key(number), &value);
        model.insert(key(number), value.into());
    }
    transaction.commit().unwrap();
    engine.checkpoint().unwrap();
}

/// Compares with a plain map, from random places and offsets. Checkpoints are also made in the middle of compaction.
#[test]
fn what_is_between_removed_ranges_is_found() {
    for seed in 0..60 {
        let mut random = Random(seed);
        let engine = open(&FaultyDisk::new());
        let mut model = BTreeMap::new();
        for round in 0..12 {
            change(&engine, &mut random, &mut model);
            for _ in 0..random.below(3) {
                let mut beside = random.below(3);
                let mut pause = |_| {
                    if beside > 0 {
                        beside -= 1;
                        change(&engine, &mut random, &mut model);
                    }
                    true
                };
                engine.compact(&mut pause).unwrap();
            }
            let view = engine.view();
            for _ in 0..20 {
                let (start, offset) = (key(random.below(KEYS)), random.below(300));
                let found: Vec<_> = view.keys(KeyRange { start: start.clone(), end: None }, offset).take(50).collect();
                let found: Vec<Bytes> = found.into_iter().map(Result::unwrap).collect();
                let expected = model.range((Bound::Included(start), Bound::Unbounded)).skip(offset as usize).take(50);
                assert!(found.iter().eq(expected.map(|(key, _)| key)), "seed {seed}, round {round}");
            }
            let all = view.scan(KeyRange::prefix(b"")).map(Result::unwrap);
            assert!(
                all.eq(model.iter().map(|(key, value)| (key.clone(), value.clone()))),
                "seed {seed}, round {round}"
            );
        }
    }
}

/// Deletes a range, and writes a few rows. One time in four, it takes both back.
fn delete_range(engine: &DiskEngine, random: &mut Random, model: &mut BTreeMap<Bytes, Bytes>) {
    let (mut transaction, before) = (engine.begin(), model.clone());
    let (savepoint, start) = (transaction.savepoint(), random.below(KEYS));
    let range = key(start)..key(start + random.below(900));
    if random.below(2) == 0 {
        transaction.delete_range(&range.start, &range.end).unwrap();
    } else {
        transaction.delete_adjacent(&range.start, &Vec::from_iter(model.range(range.clone()).map(|(key, _)| key)));
    }
    model.retain(|key, _| !range.contains(key));
    let (step, value) = (1 + random.below(9), random.below(1 << 40).to_be_bytes());
    for number in (random.below(KEYS)..KEYS).step_by(step as usize).take(random.below(400) as usize) {
        transaction.put(&key(number), &value);
        model.insert(key(number), value.into());
    }
    if random.below(4) == 0 {
        transaction.rollback(savepoint);
        *model = before;
    }
    for key in (0..KEYS).step_by(37).map(key) {
        assert_eq!(transaction.get(&key).unwrap().as_ref(), model.get(&key));
    }
    transaction.commit().unwrap();
}

fn assert_same(view: &impl View, random: &mut Random, model: &BTreeMap<Bytes, Bytes>) {
    assert!(view.scan(KeyRange::prefix(b"")).map(Result::unwrap).eq(model.clone()));
    for _ in 0..20 {
        let (first, offset) = (random.below(KEYS), random.below(300));
        let (start, end) = (key(first), key(first + random.below(KEYS)));
        let found = view.keys(KeyRange { start: start.clone(), end: Some(end.clone()) }, offset).take(50);
        let expected = model.range(start.clone()..end).skip(offset as usize).take(50);
        assert!(found.map(Result::unwrap).eq(expected.map(|(key, _)| key.clone())));
        let mut visited = None;
        view.visit(&start, &mut |value| visited = Some(Bytes::from(value))).unwrap();
        assert_eq!([view.get(&start).unwrap().as_ref(), visited.as_ref()], [model.get(&start); 2]);
    }
}

/// Ranges are deleted before and during checkpoints, some of which fail. An older view keeps its rows.
#[test]
fn a_deleted_range_hides_exactly_the_older_rows() {
    for seed in 0..30 {
        let (random, disk, mut model) = (&mut Random(seed), FaultyDisk::new(), BTreeMap::new());
        let engine = open(&disk);
        change(&engine, random, &mut model);
        for _ in 0..8 {
            let (older, then) = (engine.view(), model.clone());
            (0..random.below(3)).for_each(|_| delete_range(&engine, random, &mut model));
            let beside = |_: &_| {
                for _ in 0..random.below(3) {
                    delete_range(&engine, random, &mut model);
                    assert_same(&engine.view(), random, &model);
                }
                if random.below(3) == 0 { Err(storage::Error::Cancelled) } else { Ok(()) }
            };
            drop(engine.checkpoint_when(beside, &mut |_| true));
            engine.compact(&mut |_| true).unwrap();
            assert_same(&engine.view(), random, &model);
            assert_same(&older, random, &then);
        }
        engine.checkpoint().unwrap();
        disk.crash();
        drop(engine);
        assert_same(&open(&disk).view(), random, &model);
    }
}

#[test]
fn a_range_is_deleted_without_reading_it() {
    let disk = FaultyDisk::new();
    let engine = open(&disk);
    let mut transaction = engine.begin();
    (0..60_000).for_each(|number| transaction.put(&key(number), &[7; 100]));
    transaction.commit().unwrap();
    engine.checkpoint().unwrap();
    while engine.compact(&mut |_| true).unwrap() {}
    let (before, mut transaction) = (disk.operations(), engine.begin());
    transaction.delete_range(&key(1), &key(60_000)).unwrap();
    transaction.commit().unwrap();
    assert!(engine.dirty_bytes() < 100);
    engine.checkpoint().unwrap();
    while engine.compact(&mut |_| true).unwrap() {}
    // Reading all rows would take about 2,000 blocks.
    assert!(disk.operations() - before < 200, "{}", disk.operations() - before);
    assert!(disk.used_bytes() < 100_000, "{}", disk.used_bytes());
    assert_eq!(engine.view().keys(KeyRange::prefix(b""), 0).count(), 1);
}

#[test]
fn adjacent_keys_take_no_tombstones_unless_their_ranges_are_too_many() {
    let engine = open(&FaultyDisk::new());
    let mut transaction = engine.begin();
    (0..40_000).for_each(|number| transaction.put(&key(number), b"value"));
    transaction.commit().unwrap();
    engine.checkpoint().unwrap();
    let delete_hundred = |start: &[u8], first: u64| {
        let mut transaction = engine.begin();
        transaction.delete_adjacent(start, &Vec::from_iter((first..first + 100).map(key)));
        transaction.commit().unwrap();
    };
    // Each of these begins just after the last key of the one before, so together they are one range.
    (1..20_000).step_by(100).for_each(|first| delete_hundred(&[&key(first - 1), &[0][..]].concat(), first));
    let one_range_bytes = engine.dirty_bytes();
    (20_002..39_000).step_by(101).for_each(|first| delete_hundred(&key(first), first));
    let tombstones_bytes = 12_000 * key(0).len() as u64;
    assert!(one_range_bytes < tombstones_bytes / 10 && engine.dirty_bytes() > tombstones_bytes, "{one_range_bytes}");
    engine.checkpoint().unwrap();
    let left = [0].into_iter().chain((20_001..39_090).step_by(101)).chain(39_090..40_000);
    assert!(engine.view().keys(KeyRange::prefix(b""), 0).map(Result::unwrap).eq(left.map(key)));
}

/// A full volume has no space to merge runs, so many of them overlap.
#[test]
fn a_scan_of_a_hundred_runs_finds_the_newest_rows() {
    let (random, engine, mut model) = (&mut Random(7), open(&FaultyDisk::new()), BTreeMap::new());
    for _ in 0..10 {
        (0..10).for_each(|_| change(&engine, random, &mut model));
        assert_same(&engine.view(), random, &model);
    }
    let excess_runs = || engine.volume().unwrap().balance().excess_runs;
    assert_eq!(excess_runs(), 20, "writes are slowed");
    while engine.compact(&mut |_| true).unwrap() {}
    assert_same(&engine.view(), random, &model);
    assert_eq!(excess_runs(), 0);
}

#[test]
fn runs_that_a_range_has_deleted_are_not_merged_first() {
    let disk = FaultyDisk::new();
    let engine = open(&disk);
    for run in 0..5 {
        let mut transaction = engine.begin();
        match run {
            4 => transaction.delete_range(&key(1), &key(8_000)).unwrap(),
            _ => (0..2_000).for_each(|number| transaction.put(&key(4 * number + run), &[7; 1_000])),
        }
        transaction.commit().unwrap();
        engine.checkpoint().unwrap();
    }
    let (before_bytes, mut most_bytes) = (disk.used_bytes(), 0);
    engine.measure(&mut |_| true).unwrap();
    while engine.compact(&mut |_| true).unwrap() {
        most_bytes = most_bytes.max(disk.used_bytes());
    }
    assert!(most_bytes < before_bytes + (1 << 20), "{most_bytes} after {before_bytes}");
    assert!(disk.used_bytes() < 1 << 20 && engine.view().get(&key(0)).unwrap().is_some());
}
