//! Tests of the disk engine on disks that are full, fail, or hold unexpected content.

use std::{io::ErrorKind, path::Path, sync::Arc};

use storage::{
    Bytes, DiskEngine, Engine, Error, KeyRange, Read, Transaction,
    disk::Options,
    fs::{Disk, UNSYNCED_BYTES_MAX, faulty::FaultyDisk},
};

const BLOCK_BYTES: u64 = 4096;
fn open(disk: &FaultyDisk) -> Result<DiskEngine, Error> {
    DiskEngine::open(Arc::new(disk.clone()), Path::new("/store"), Options { cache_bytes: 1 << 20 })
}

fn key(number: u32) -> Bytes {
    number.to_be_bytes().as_slice().into()
}

/// Sets each key to `value_bytes` bytes of `round`.
fn put(engine: &DiskEngine, keys: std::ops::Range<u32>, round: u8, value_bytes: usize) {
    let mut transaction = engine.begin();
    for number in keys {
        transaction.put(&key(number), &vec![round; value_bytes]);
    }
    transaction.commit().unwrap();
}

fn compact(engine: &DiskEngine) {
    while engine.compact(&mut |_| true).unwrap() {}
}

fn assert_round(read: &impl Read, keys: std::ops::Range<u32>, round: u8) {
    for number in keys.clone() {
        assert_eq!(read.get(&key(number)).unwrap().unwrap()[0], round);
    }
    let found = read.scan(KeyRange { start: key(keys.start), end: Some(key(keys.end)) }).map(Result::unwrap);
    assert_eq!(found.filter(|(_, value)| value[0] == round).count(), keys.len());
}

/// Grows the disk one block at a time until a checkpoint succeeds. Returns the number of refused attempts.
fn checkpoint_as_space_comes_back(disk: &FaultyDisk, engine: &DiskEngine, keys: u32, round: u8) -> u32 {
    let durable = engine.checkpointed();
    let dirty_bytes = engine.dirty_bytes();
    let mut refusals = 0;
    let mut capacity = disk.used_bytes();
    loop {
        disk.set_capacity(Some(capacity));
        match engine.checkpoint() {
            Ok(view) => {
                assert_round(&view, 0..keys, round);
                return refusals;
            }
            Err(error) => assert!(matches!(error, Error::DiskFull { .. }), "at {capacity} bytes: {error}"),
        }
        refusals += 1;
        capacity += BLOCK_BYTES;
        assert_eq!(engine.dirty_bytes(), dirty_bytes);
        // Reading all rows at every capacity would take minutes, so read one from each layer.
        assert_eq!(engine.view().get(&key(keys - 1)).unwrap().unwrap()[0], round);
        assert_eq!(durable.get(&key(0)).unwrap().unwrap()[0], round - 1);
    }
}

#[test]
fn a_checkpoint_on_a_full_disk_is_refused_until_there_is_space() {
    let disk = FaultyDisk::new();
    let engine = open(&disk).unwrap();
    put(&engine, 0..100, 1, 10);
    engine.checkpoint().unwrap();
    let mut keys = 100;
    for round in 2..5 {
        // From the first growth to several in one transaction.
        keys *= 4;
        put(&engine, 0..keys, round, 100);
        checkpoint_as_space_comes_back(&disk, &engine, keys, round);
        assert_round(&engine.view(), 0..keys, round);
    }
    disk.crash();
    drop(engine);
    assert_round(&open(&disk).unwrap().view(), 0..keys, 4);
}

#[test]
fn a_full_disk_refuses_even_with_a_cache_too_small_for_the_checkpoint() {
    let disk = FaultyDisk::new();
    let open = || DiskEngine::open(Arc::new(disk.clone()), Path::new("/store"), Options { cache_bytes: 0 }).unwrap();
    let engine = open();
    put(&engine, 0..10, 1, 10);
    engine.checkpoint().unwrap();
    put(&engine, 0..40, 2, 100_000);
    let refusals = checkpoint_as_space_comes_back(&disk, &engine, 40, 2);
    assert!(refusals > 0);
    drop(engine);
    assert_round(&open().view(), 0..40, 2);
}

/// With copy-on-write, even a write to allocated space needs new blocks, so even the manifest can fail to be written.
#[test]
fn a_full_disk_that_copies_on_write_refuses_until_there_is_space() {
    let disk = FaultyDisk::new();
    disk.copy_on_write();
    let mut engine = open(&disk).unwrap();
    put(&engine, 0..1000, 1, 100);
    engine.checkpoint().unwrap();
    for round in 2..6 {
        put(&engine, 0..1000, round, 100);
        let refusals = checkpoint_as_space_comes_back(&disk, &engine, 1000, round);
        assert!(refusals > 0);
        // Opening the store must work on the full disk too, and serve the last checkpoint.
        disk.set_capacity(Some(0));
        if round % 2 == 0 {
            disk.crash();
        }
        drop(engine);
        engine = open(&disk).unwrap();
        assert_round(&engine.view(), 0..1000, round);
    }
}

#[test]
fn a_sync_that_finds_no_space_refuses_the_checkpoint_and_spoils_nothing() {
    let mut refusals = 0;
    for at in 0.. {
        let disk = FaultyDisk::new();
        let engine = open(&disk).unwrap();
        put(&engine, 0..3000, 1, 100);
        engine.checkpoint().unwrap();
        put(&engine, 0..3000, 2, 100);
        disk.fail_sync_at(disk.syncs() + at, ErrorKind::StorageFull);
        match engine.checkpoint() {
            Ok(_) => break,
            Err(error) => assert!(matches!(error, Error::DiskFull { .. }), "{error}"),
        }
        refusals += 1;
        disk.drop_caches();
        assert_round(&engine.view(), 0..3000, 2);
        assert_round(&engine.checkpointed(), 0..3000, 1);
        assert_round(&engine.checkpoint().unwrap(), 0..3000, 2);
        disk.crash();
        drop(engine);
        assert_round(&open(&disk).unwrap().view(), 0..3000, 2);
    }
    assert!(refusals > 2, "{refusals}");
}

#[test]
fn what_is_written_after_a_refusal_lies_above_what_was_frozen() {
    let disk = FaultyDisk::new();
    let engine = open(&disk).unwrap();
    put(&engine, 0..3, 1, 10);
    engine.checkpoint().unwrap();
    put(&engine, 0..3000, 2, 1000);
    disk.set_capacity(Some(disk.used_bytes()));
    assert!(matches!(engine.checkpoint(), Err(Error::DiskFull { .. })));
    put(&engine, 1..2, 3, 10);
    let mut transaction = engine.begin();
    transaction.delete(&key(2));
    transaction.commit().unwrap();
    assert!(matches!(engine.checkpoint(), Err(Error::DiskFull { .. })));
    disk.set_capacity(None);
    let view = engine.checkpoint().unwrap();
    assert_round(&view, 0..1, 2);
    assert_round(&view, 1..2, 3);
    assert_eq!(view.get(&key(2)).unwrap(), None);
    assert_round(&view, 3..3000, 2);
}

#[test]
fn a_full_disk_keeps_nobody_from_starting_again() {
    let disk = FaultyDisk::new();
    let engine = open(&disk).unwrap();
    put(&engine, 0..3000, 1, 100);
    engine.checkpoint().unwrap();
    disk.set_capacity(Some(0));
    disk.crash();
    drop(engine);
    let crashed = open(&disk).unwrap();
    assert_round(&crashed.view(), 0..3000, 1);
    put(&crashed, 0..3000, 2, 5000);
    assert!(matches!(crashed.checkpoint(), Err(Error::DiskFull { .. })));
    drop(crashed);
    let closed = open(&disk).unwrap();
    assert_round(&closed.view(), 0..3000, 1);
}

#[test]
fn opening_and_replacing_on_a_full_disk_are_refused_and_leave_no_trace() {
    let disk = FaultyDisk::new();
    disk.set_capacity(Some(0));
    assert!(matches!(open(&disk), Err(Error::DiskFull { .. })));
    disk.set_capacity(None);
    let engine = open(&disk).unwrap();
    put(&engine, 0..10, 1, 10);
    engine.checkpoint().unwrap();
    let (used, files) = (disk.used_bytes(), disk.list(Path::new("/store")).unwrap());
    let rows = || (0..5000).map(|number| Ok::<_, Error>((key(number), vec![2; 500].into())));
    let mut refusals = 0;
    for capacity in (used..).step_by(32 * BLOCK_BYTES as usize) {
        disk.set_capacity(Some(capacity));
        match engine.replace(rows()) {
            Ok(()) => break,
            Err(error) => assert!(matches!(error, Error::DiskFull { .. }), "{error}"),
        }
        refusals += 1;
        assert_eq!(disk.used_bytes(), used);
        assert_eq!(disk.list(Path::new("/store")).unwrap(), files);
        assert_round(&engine.view(), 0..10, 1);
    }
    assert!(refusals > 10);
    assert_round(&engine.view(), 0..5000, 2);
}

#[test]
fn a_failed_operation_stops_the_engine_and_the_last_checkpoint_is_found_again() {
    let mut failures = 0;
    for at in 0.. {
        let disk = FaultyDisk::new();
        let engine = open(&disk).unwrap();
        put(&engine, 0..50, 1, 100);
        engine.checkpoint().unwrap();
        put(&engine, 0..50, 2, 100);
        disk.fail_at(disk.operations() + at, ErrorKind::Other);
        let result = engine.checkpoint();
        let survived = result.is_ok();
        if let Err(error) = result {
            assert!(matches!(error, Error::Io { .. }), "operation {at}: {error}");
            failures += 1;
            assert!(engine.checkpoint().is_err(), "operation {at}: an engine that failed goes on");
        }
        disk.crash();
        drop(engine);
        let found = open(&disk).unwrap().view().get(&key(0)).unwrap().unwrap()[0];
        assert_round(&open(&disk).unwrap().view(), 0..50, found);
        if survived {
            assert_eq!(found, 2);
            break;
        }
    }
    assert!(failures > 5);
}

/// After a failed sync, the next process can read data that is not on the disk. The log is then purged up to that
/// state, so opening the store must make it durable.
#[test]
fn what_a_start_finds_after_a_failed_sync_outlives_the_power() {
    let restart = |disk: &FaultyDisk, engine: DiskEngine| {
        drop(engine);
        let engine = open(disk).unwrap();
        let found = engine.checkpointed().get(&key(0)).unwrap().unwrap()[0];
        disk.crash();
        drop(engine);
        assert_round(&open(disk).unwrap().view(), 0..300, found);
        found
    };
    let rows = || (0..300).map(|number| Ok::<_, Error>((key(number), vec![2; 100].into())));
    for replaces in [false, true] {
        for at in 0.. {
            let disk = FaultyDisk::new();
            let engine = open(&disk).unwrap();
            put(&engine, 0..300, 1, 100);
            engine.checkpoint().unwrap();
            put(&engine, 0..300, 2, 100);
            disk.fail_at(disk.operations() + at, ErrorKind::Other);
            let done = if replaces { engine.replace(rows()) } else { engine.checkpoint().map(drop) };
            disk.fail_at(1 << 60, ErrorKind::Other);
            let found = restart(&disk, engine);
            if done.is_ok() {
                assert!(at > 10 && found == 2);
                break;
            }
        }
    }
}

/// Models a restored copy of the directory that was never synced, and whose sync then fails.
#[test]
fn a_copy_that_the_disk_has_not_taken_is_not_served_from_memory() {
    let disk = FaultyDisk::new();
    let engine = open(&disk).unwrap();
    put(&engine, 0..3000, 1, 100);
    engine.checkpoint().unwrap();
    drop(engine);
    let files = disk.list(Path::new("/store")).unwrap();
    for (at, name) in files.iter().enumerate() {
        let disk = disk.copy_torn(0);
        for name in &files {
            copy_over_itself(&disk, &Path::new("/store").join(name));
        }
        // The first sync that an open does is that of the manifest.
        let sync = if name == "manifest" { 0 } else { at as u64 + 1 };
        disk.fail_sync_at(disk.syncs() + sync, ErrorKind::Other);
        assert!(matches!(open(&disk), Err(Error::Corrupt { .. })), "{name}");
    }
}

/// Rewrites a file with the same content, without syncing it.
fn copy_over_itself(disk: &FaultyDisk, path: &Path) {
    let file = disk.open(path).unwrap();
    let mut whole = vec![0; file.len().unwrap() as usize];
    file.read_exact_at(&mut whole, 0).unwrap();
    disk.create(path).unwrap().write_all_at(&whole, 0).unwrap();
}

#[test]
fn a_manifest_that_is_not_ours_is_refused_by_name() {
    let disk = FaultyDisk::new();
    drop(open(&disk).unwrap());
    let path = Path::new("/store/manifest");
    for content in [&b""[..], b"short", &[0; 100_000], &[255; 100_000]] {
        disk.create(path).unwrap().write_all_at(content, 0).unwrap();
        match open(&disk) {
            Err(Error::Corrupt { path, .. }) => assert_eq!(path, "/store/manifest"),
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn a_value_whose_bytes_went_bad_is_never_served() {
    const MARK: &[u8] = b"the bytes of this value are looked for in the file";
    for value in [MARK.to_vec(), MARK.repeat(1_000)] {
        let disk = FaultyDisk::new();
        let engine = open(&disk).unwrap();
        // Write enough rows that the value's block is not the root, which is always in memory.
        put(&engine, 0..2000, 1, 100);
        let mut transaction = engine.begin();
        transaction.put(b"key", &value);
        transaction.commit().unwrap();
        engine.checkpoint().unwrap();
        drop(engine);
        // Corrupt the value while the store is open, before it is first read.
        let engine = open(&disk).unwrap();
        let mut places = 0;
        for name in disk.list(Path::new("/store")).unwrap() {
            let file = disk.open(&Path::new("/store").join(name)).unwrap();
            let mut whole = vec![0; file.len().unwrap() as usize];
            file.read_exact_at(&mut whole, 0).unwrap();
            for (place, _) in whole.windows(MARK.len()).enumerate().filter(|(_, found)| *found == MARK) {
                file.write_all_at(b"T", place as u64).unwrap();
                places += 1;
            }
        }
        assert_eq!(places, value.len() / MARK.len());
        assert!(matches!(engine.view().get(b"key"), Err(Error::Corrupt { .. })));
        assert_round(&engine.view(), 0..1000, 1);
        // The next startup detects the corruption before any read.
        drop(engine);
        assert!(matches!(open(&disk), Err(Error::Corrupt { .. })));
    }
}

/// Startup verifies only part of a large store. Compaction verifies the rest in the background.
#[test]
fn damage_in_a_large_store_is_found_soon_after_a_start() {
    let disk = FaultyDisk::new();
    let engine = open(&disk).unwrap();
    let rows = (0..80).map(|number| Ok::<_, Error>((key(number), vec![number as u8; 1 << 20].into())));
    engine.replace(rows).unwrap();
    drop(engine);
    let names = disk.list(Path::new("/store")).unwrap().into_iter().filter(|name| name.ends_with(".values"));
    let last = names.max_by_key(|name| name.strip_suffix(".values").unwrap().parse::<u64>().unwrap()).unwrap();
    disk.open(&Path::new("/store").join(&last)).unwrap().write_all_at(b"?", 5_000).unwrap();
    let engine = open(&disk).unwrap();
    assert_round(&engine.view(), 1..2, 1);
    let mut compacted = Ok(true);
    while let Ok(true) = compacted {
        compacted = engine.compact(&mut |_| true);
    }
    assert!(matches!(compacted, Err(Error::Corrupt { path, .. }) if path.ends_with(&last)));
}

#[test]
fn a_store_larger_than_its_cache_works() {
    let disk = FaultyDisk::new();
    let engine = open(&disk).unwrap();
    for round in 1..4 {
        put(&engine, 0..20_000, round, 200);
        engine.checkpoint().unwrap();
    }
    assert!(disk.used_bytes() > 4 << 20);
    assert_round(&engine.view(), 0..20_000, 3);
    drop(engine);
    assert_round(&open(&disk).unwrap().view(), 0..20_000, 3);
}

/// One large sync would delay the syncs of a log on the same disk.
#[test]
fn a_checkpoint_syncs_what_it_writes_bit_by_bit() {
    const VALUE_BYTES: usize = 1000;
    let disk = FaultyDisk::new();
    let engine = open(&disk).unwrap();
    put(&engine, 0..20_000, 1, VALUE_BYTES);
    engine.checkpoint().unwrap();
    put(&engine, 0..20_000, 2, VALUE_BYTES);
    engine.checkpoint().unwrap();
    assert_eq!(disk.unsynced_bytes_most(), UNSYNCED_BYTES_MAX);
}

#[test]
fn removals_free_space_though_there_is_none_to_merge_their_runs_with_each_other() {
    let disk = FaultyDisk::new();
    let engine = open(&disk).unwrap();
    put(&engine, 0..20_100, 1, 200);
    engine.checkpoint().unwrap();
    compact(&engine);
    let used_bytes = disk.used_bytes();
    disk.set_capacity(Some(used_bytes + (1 << 20)));
    for first in (100..20_100).step_by(4_000) {
        let mut transaction = engine.begin();
        (first..first + 4_000).for_each(|number| transaction.delete(&key(number)));
        transaction.commit().unwrap();
        engine.checkpoint().unwrap();
    }
    compact(&engine);
    assert!(disk.used_bytes() < used_bytes / 50, "{} of {used_bytes}", disk.used_bytes());
    assert_round(&engine.view(), 0..100, 1);
    assert_eq!(engine.view().get(&key(100)).unwrap(), None);
}

#[test]
fn runs_that_have_gathered_are_merged_a_few_at_a_time_where_space_is_short() {
    let disk = FaultyDisk::new();
    let engine = open(&disk).unwrap();
    for round in 1..=12 {
        put(&engine, 0..1_000, round, 200);
        engine.checkpoint().unwrap();
    }
    let used_bytes = disk.used_bytes();
    disk.set_capacity(Some(used_bytes + used_bytes / 2));
    compact(&engine);
    assert!(disk.used_bytes() < used_bytes / 3, "{} of {used_bytes}", disk.used_bytes());
    assert_round(&engine.view(), 0..1_000, 12);
}
