//! Tests that the files which compaction has replaced are freed safely.

use std::{fs, path::Path, sync::Arc};

use storage::{
    DiskEngine, Engine, KeyRange, Read, Transaction,
    disk::Options,
    fs::{Disk, OsDisk, faulty::FaultyDisk},
};

const ROWS: usize = 2_000;

/// Without a cache, so that each read is of a file.
fn open(disk: impl Disk, dir: &Path) -> DiskEngine {
    DiskEngine::open(Arc::new(disk), dir, Options { cache_bytes: 0 }).unwrap()
}

/// Writes about 9 MB of short and long values, each filled with `round`, and compacts them.
fn write_and_compact(engine: &DiskEngine, round: u8) {
    let mut transaction = engine.begin();
    (0..ROWS).for_each(|number| transaction.put(&number.to_be_bytes(), &vec![round; 3_000 << (number % 2)]));
    transaction.commit().unwrap();
    engine.checkpoint().unwrap();
    while engine.compact(&mut |_| true).unwrap() {}
}

fn assert_round(view: &impl Read, round: u8) {
    let rounds: Vec<u8> = view.scan(KeyRange::prefix(b"")).map(|row| row.unwrap().1[0]).collect();
    assert_eq!(rounds, [round; ROWS]);
}

#[test]
fn they_stay_whole_for_their_readers_and_are_then_freed_a_mib_at_a_time() {
    let disk = FaultyDisk::new();
    let engine = open(disk.clone(), Path::new("/store"));
    write_and_compact(&engine, 1);
    let (view, needed_bytes) = (engine.view(), disk.used_bytes());
    write_and_compact(&engine, 2);
    assert_round(&view, 1);
    assert!(engine.has_replaced_files());

    let mut used = vec![disk.used_bytes()];
    drop(view);
    let mut note = |_| {
        used.push(disk.used_bytes());
        true
    };
    engine.compact(&mut note).unwrap();
    used.push(disk.used_bytes());
    assert!(used.array_windows().all(|[before, after]| before - after <= 1 << 20), "{used:?}");
    assert_eq!((disk.used_bytes(), engine.has_replaced_files()), (needed_bytes, false));

    disk.crash();
    assert_round(&open(disk, Path::new("/store")).view(), 2);
}

/// Operators make such a copy with `cp -al` before an upgrade.
#[test]
fn a_copy_made_of_hard_links_stays_whole() {
    let (dir, copy) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let engine = open(OsDisk, dir.path());
    write_and_compact(&engine, 1);
    for name in OsDisk.list(dir.path()).unwrap() {
        fs::hard_link(dir.path().join(&name), copy.path().join(&name)).unwrap();
    }
    write_and_compact(&engine, 2);
    assert!(!engine.has_replaced_files());
    assert_round(&open(OsDisk, copy.path()).view(), 1);
}
