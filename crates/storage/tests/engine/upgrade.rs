//! Tests of a store in the legacy redb format. It is served immediately and migrated in the background, and no crash
//! loses data.

use std::{collections::BTreeMap, io::ErrorKind, path::Path, sync::Arc};

use storage::{
    Bytes, DiskEngine, Engine, Error, KeyRange, Transaction, View,
    disk::{Options, write_redb},
    fs::{Disk, faulty::FaultyDisk},
};

const DIR: &str = "/store";

type Rows = BTreeMap<Bytes, Bytes>;

fn open(disk: &FaultyDisk) -> DiskEngine {
    DiskEngine::open(Arc::new(disk.clone()), Path::new(DIR), Options { cache_bytes: 1 << 20 }).unwrap()
}

fn key(number: u32) -> Bytes {
    format!("key {number:05}").as_bytes().into()
}

/// Builds a legacy store that is large enough to need several migration steps.
fn earlier() -> (FaultyDisk, Rows) {
    let value = |number: u32| vec![number as u8; if number.is_multiple_of(15) { 300_000 } else { 100 }];
    let rows: Rows = (0..3_000).map(|number| (key(number), value(number).into())).collect();
    let disk = FaultyDisk::new();
    disk.create_dir(Path::new(DIR)).unwrap();
    write_redb(&disk, Path::new(DIR), rows.iter().map(|(key, value)| (&**key, &**value)));
    (disk, rows)
}

fn assert_rows(view: &impl View, rows: &Rows) {
    let found = view.scan(KeyRange::prefix(b"")).map(Result::unwrap);
    assert!(found.eq(rows.iter().map(|(key, value)| (key.clone(), value.clone()))));
    assert_some_rows(view, rows);
}

/// All keys, and some of the values.
fn assert_some_rows(view: &impl View, rows: &Rows) {
    let some = rows.len() / 3;
    let keys = view.keys(KeyRange::prefix(b""), some as u64).map(Result::unwrap);
    assert!(keys.eq(rows.keys().skip(some).cloned()));
    for (key, value) in rows.iter().step_by(67) {
        assert!(view.get(key).unwrap().as_ref() == Some(value));
    }
}

/// Removes every seventh row from `first` on, and writes a new value to every fifth.
fn change(engine: &DiskEngine, rows: &mut Rows, first: u32) {
    let mut transaction = engine.begin();
    for number in (first..3_100).step_by(5) {
        transaction.put(&key(number), b"new");
        rows.insert(key(number), b"new"[..].into());
    }
    for number in (first..3_000).step_by(7) {
        transaction.delete(&key(number));
        rows.remove(&key(number));
    }
    transaction.commit().unwrap();
}

#[test]
fn it_is_served_at_once_and_converted_while_it_is_served() {
    let (disk, mut rows) = earlier();
    let engine = open(&disk);
    let held = (engine.view(), rows.clone());
    assert_rows(&held.0, &rows);
    let mut steps = 0;
    loop {
        change(&engine, &mut rows, steps);
        assert_some_rows(&engine.checkpoint().unwrap(), &rows);
        let names = disk.list(Path::new(DIR)).unwrap();
        let is_converted = !names.iter().any(|name| name == "floor.redb");
        if !engine.compact(&mut |_| true).unwrap() {
            assert!(is_converted, "{names:?}");
            break;
        }
        assert_some_rows(&engine.view(), &rows);
        steps += 1;
    }
    assert!(steps > 3, "{steps}");
    assert_rows(&held.0, &held.1);
    drop((engine, held));
    assert_rows(&open(&disk).view(), &rows);
}

#[test]
fn a_crash_in_the_middle_costs_nothing() {
    let (disk, rows) = earlier();
    let (mut crashes, mut starts) = (0, 0);
    for step in (0..).step_by(151) {
        let engine = open(&disk);
        assert_some_rows(&engine.view(), &rows);
        starts += 1;
        disk.fail_at(disk.operations() + 100 + step, ErrorKind::Other);
        let converted = loop {
            match engine.compact(&mut |_| true) {
                Ok(true) => {}
                other => break other,
            }
        };
        disk.crash_torn(step);
        if converted.is_ok() {
            break;
        }
        assert!(matches!(converted, Err(Error::Io { .. })), "{converted:?}");
        crashes += 1;
    }
    assert_rows(&open(&disk).view(), &rows);
    assert!(crashes > 3 && starts > crashes, "{crashes}");
}

#[test]
fn a_full_disk_keeps_it_as_it_is_until_there_is_space() {
    let (disk, rows) = earlier();
    let engine = open(&disk);
    let is_there = || disk.list(Path::new(DIR)).unwrap().contains(&"floor.redb".to_owned());
    disk.set_capacity(Some(disk.used_bytes() + (10 << 20)));
    while engine.compact(&mut |_| true).unwrap() {}
    assert!(is_there());
    assert_rows(&engine.view(), &rows);
    // Another writer uses up the free disk space during the step.
    disk.set_capacity(None);
    disk.fail_sync_at(disk.syncs() + 20, ErrorKind::StorageFull);
    assert!(matches!(engine.compact(&mut |_| true), Err(Error::DiskFull { .. })));
    assert_some_rows(&engine.view(), &rows);
    while engine.compact(&mut |_| true).unwrap() {}
    assert!(!is_there());
    assert_rows(&engine.view(), &rows);
}

/// An earlier release crashed while it was rewriting its file.
#[test]
fn what_an_earlier_version_left_unfinished_is_removed() {
    let (disk, rows) = earlier();
    disk.create(&Path::new(DIR).join("floor-unfinished.redb")).unwrap();
    assert_rows(&open(&disk).view(), &rows);
    assert_eq!(disk.list(Path::new(DIR)).unwrap(), ["floor.redb", "manifest"]);
}
