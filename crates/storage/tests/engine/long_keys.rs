//! Keys that are longer than a block.

use std::{
    alloc::System,
    collections::BTreeSet,
    path::Path,
    sync::{Arc, Mutex},
};

use platform::allocator::{Counting, Meter};
use storage::{
    DiskEngine, Engine, KeyRange, Read, Transaction, View,
    disk::{MemoryGate, Options},
    fs::{OsDisk, faulty::FaultyDisk},
};

#[global_allocator]
static ALLOCATOR: Counting<System> = Counting(System);

/// Such keys fill an index block alone. The disk's capacity ends a writer that adds levels for ever.
#[test]
fn keys_that_differ_at_their_start_take_bounded_space() {
    for (count, bytes) in [(2, 5_000), (3, 5_000), (200, 5_000), (33, 65_530), (33, 70_000), (5, 1 << 20)] {
        let keys: Vec<Vec<u8>> = (0..count).map(|number: u8| vec![number; bytes]).collect();
        let disk = FaultyDisk::new();
        disk.set_capacity(Some((8 * keys.len() * bytes + (1 << 20)) as u64));
        let open = || DiskEngine::open(Arc::new(disk.clone()), Path::new("/store"), Options { cache_bytes: 1 << 20 });
        let engine = open().unwrap();
        let mut transaction = engine.begin();
        keys.iter().for_each(|key| transaction.put(key, &key[..1]));
        transaction.commit().unwrap();
        engine.checkpoint().unwrap();
        while engine.compact(&mut |_| true).unwrap() {}
        drop(engine);

        let view = open().unwrap().view();
        assert!(view.scan(KeyRange::prefix(b"")).map(|row| row.unwrap().0.to_vec()).eq(keys.iter().cloned()));
        for key in keys.iter().chain(&keys) {
            assert_eq!(view.get(key).unwrap().as_deref(), Some(&key[..1]), "{count} keys of {bytes} bytes");
            assert_eq!(view.get(&key[1..]).unwrap(), None);
        }
    }
}

#[test]
fn scans_and_compaction_hold_a_few_keys_however_many_runs_have_one() {
    const BYTES: usize = 1 << 20;
    // Keys that begin alike need long separators.
    for (differs_at, held_max) in [(1, 3), (1_000, 3), (BYTES / 2, 6), (BYTES - 1, 5)] {
        let key = |number: u8| {
            let mut key = vec![b'k'; BYTES];
            key[differs_at] = number;
            key
        };
        let dir = tempfile::tempdir().unwrap();
        let engine = DiskEngine::open(Arc::new(OsDisk), dir.path(), Options { cache_bytes: 1 << 20 }).unwrap();
        let (mut live, meter) = (BTreeSet::new(), Meter::start());
        let check_held = |keys_max: usize| {
            let held = meter.bytes() as f64 / BYTES as f64;
            assert!(held < keys_max as f64 + 0.9, "{held} keys that differ at {differs_at}");
            true
        };
        let check_rows = |live: &BTreeSet<u8>| {
            check_held(0);
            let view = engine.view();
            let rows = view.scan(KeyRange::prefix(b"k")).inspect(|_| _ = check_held(held_max));
            assert!(rows.map(|row| row.unwrap().0[differs_at]).eq(live.iter().copied()));
            (0..16).for_each(|number| assert_eq!(view.get(&key(number)).unwrap().is_some(), live.contains(&number)));
        };
        // All keys are put, and then a part of them is deleted.
        for (runs, count) in [(8, 16), (4, 8)] {
            for run in 0..runs {
                let mut transaction = engine.begin();
                for number in (run..count).step_by(runs.into()) {
                    if live.remove(&number) {
                        transaction.delete(&key(number));
                    } else {
                        live.insert(number);
                        transaction.put(&key(number), b"");
                    }
                }
                transaction.commit().unwrap();
                engine.checkpoint().unwrap();
            }
            check_rows(&live);
            while engine.compact(&mut |_| check_held(held_max)).unwrap() {}
            check_rows(&live);
        }
    }
}

/// Counts the bytes that were asked for and those that were allocated meanwhile.
#[derive(Default)]
struct Tally(Mutex<(usize, usize)>);

impl MemoryGate for Tally {
    fn pass(&self, bytes: usize, allocate: &mut dyn FnMut()) {
        let meter = Meter::start();
        allocate();
        let (asked, allocated) = &mut *self.0.lock().unwrap();
        (*asked, *allocated) = (*asked + bytes, *allocated + meter.bytes() as usize);
    }
}

#[test]
fn a_checkpoint_copies_one_key_and_compaction_asks_before_it_loads_one() {
    const BYTES: usize = 1 << 20;
    let (dir, tally) = (tempfile::tempdir().unwrap(), Arc::<Tally>::default());
    let engine = DiskEngine::open(Arc::new(OsDisk), dir.path(), Options { cache_bytes: 1 << 20 }).unwrap();
    engine.gate_compaction(tally.clone());
    for run in 0..8 {
        let mut transaction = engine.begin();
        [run, run + 8].into_iter().for_each(|byte| transaction.put(&vec![byte; BYTES], b""));
        transaction.commit().unwrap();
        let meter = Meter::start();
        let mut check = |_| {
            assert!((meter.bytes() as f64) < 1.9 * BYTES as f64);
            true
        };
        engine.checkpoint_when(|_| Ok(()), &mut check).unwrap();
    }
    assert_eq!(engine.view().scan(KeyRange::prefix(b"")).count(), 16);
    assert_eq!(*tally.0.lock().unwrap(), (0, 0), "a request has its own reservation");
    while engine.compact(&mut |_| true).unwrap() {}
    let (asked, allocated) = *tally.0.lock().unwrap();
    assert!(allocated >= 16 * BYTES && asked > allocated, "{asked} {allocated}");
}

#[test]
fn tombstones_around_long_keys_hide_none() {
    const BYTES: usize = 1 << 20;
    let dir = tempfile::tempdir().unwrap();
    let engine = DiskEngine::open(Arc::new(OsDisk), dir.path(), Options { cache_bytes: 1 << 20 }).unwrap();
    for is_put in [true, false] {
        let mut transaction = engine.begin();
        (0..200).for_each(|byte| if is_put { transaction.put(&[byte], b"") } else { transaction.delete(&[byte]) });
        if is_put {
            transaction.put(&vec![100; BYTES], b"");
        }
        transaction.commit().unwrap();
        engine.checkpoint().unwrap();
    }
    let view = engine.view();
    assert!(view.scan(KeyRange::prefix(b"")).map(|row| row.unwrap().0.len()).eq([BYTES]));
}

/// Checkpoints, and so all writes, wait for a step of compaction that lasts.
#[test]
fn compaction_does_not_read_a_long_key_again_for_each_short_key_behind_it() {
    const BYTES: usize = 1 << 20;
    let disk = FaultyDisk::new();
    let engine = DiskEngine::open(Arc::new(disk.clone()), Path::new("/store"), Options { cache_bytes: BYTES }).unwrap();
    let long_rows = [1, 3].map(|byte| (vec![byte; BYTES], vec![0; BYTES])).to_vec();
    let short_rows = Vec::from_iter((0..2_000).map(|number| (format!("\x02{number}").into_bytes(), Vec::new())));
    for rows in [long_rows, short_rows] {
        let mut transaction = engine.begin();
        rows.iter().for_each(|(key, value)| transaction.put(key, value));
        transaction.commit().unwrap();
        engine.checkpoint().unwrap();
        let before = disk.operations();
        while engine.compact(&mut |_| true).unwrap() {}
        assert!(disk.operations() - before < 200, "{} operations for {} rows", disk.operations() - before, rows.len());
    }
}

/// The rows fill more bottom runs than one step of compaction writes. The second round's keys lie between those of the first.
#[test]
fn every_key_is_found_at_the_shortened_borders_of_runs() {
    let key = |number: u8| [vec![b'k'; 1_000], vec![number / 2; 70_000], vec![number]].concat();
    let dir = tempfile::tempdir().unwrap();
    let engine = DiskEngine::open(Arc::new(OsDisk), dir.path(), Options { cache_bytes: 1 << 20 }).unwrap();
    for (first, value) in [(1, vec![0; 4 << 20]), (0, vec![0; 2 << 20])] {
        let mut transaction = engine.begin();
        (first..80).step_by(2).for_each(|number| transaction.put(&key(number), &value));
        transaction.commit().unwrap();
        engine.checkpoint().unwrap();
        while engine.compact(&mut |_| true).unwrap() {}
    }
    let view = engine.view();
    for number in 0..80 {
        assert!(view.get(&key(number)).unwrap().is_some(), "{number}");
        let keys = view.keys(KeyRange { start: key(number).into(), end: None }, 0);
        assert!(keys.take(3).map(|key| *key.unwrap().last().unwrap()).eq((number..80).take(3)));
    }
}
