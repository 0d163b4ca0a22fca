//! Tests of a store in the legacy redb format. It is converted when it is opened, and no crash loses data.

use std::{collections::BTreeMap, io::ErrorKind, path::Path, sync::Arc};

use storage::{
    Bytes, DiskEngine, Engine, Error, KeyRange, Transaction, View,
    disk::{Options, conversion_bytes, write_redb},
    fs::{Disk, faulty::FaultyDisk},
};

const DIR: &str = "/store";

type Rows = BTreeMap<Bytes, Bytes>;

fn open(disk: &FaultyDisk) -> Result<DiskEngine, Error> {
    DiskEngine::open(Arc::new(disk.clone()), Path::new(DIR), Options { cache_bytes: 1 << 20 })
}

fn has_redb(disk: &FaultyDisk) -> bool {
    disk.list(Path::new(DIR)).unwrap().iter().any(|name| name.ends_with(".redb"))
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
fn it_is_converted_when_it_is_opened() {
    let (disk, mut rows) = earlier();
    // The first release may have crashed while it was rewriting its file.
    disk.create(&Path::new(DIR).join("floor-unfinished.redb")).unwrap();
    let engine = open(&disk).unwrap();
    assert!(!has_redb(&disk) && conversion_bytes(&disk, Path::new(DIR)).unwrap() == 0);
    assert_rows(&engine.view(), &rows);
    change(&engine, &mut rows, 0);
    engine.checkpoint().unwrap();
    while engine.compact(&mut |_| true).unwrap() {}
    drop(engine);
    assert_rows(&open(&disk).unwrap().view(), &rows);
}

#[test]
fn a_crash_in_the_middle_costs_nothing() {
    let (disk, rows) = earlier();
    let mut crashes = 0;
    for step in (0..).step_by(151) {
        disk.fail_at(disk.operations() + 1 + step, ErrorKind::Other);
        let error = open(&disk).err();
        disk.crash_torn(step);
        let Some(error) = error else { break };
        assert!(matches!(error, Error::Io { .. }), "{error:?}");
        crashes += 1;
    }
    assert_rows(&open(&disk).unwrap().view(), &rows);
    assert!(crashes > 3 && !has_redb(&disk), "{crashes}");
}

#[test]
fn it_goes_on_after_a_full_disk_with_the_space_that_it_names() {
    let (disk, rows) = earlier();
    let needed = || conversion_bytes(&disk, Path::new(DIR)).unwrap();
    let at_first = needed();
    disk.set_capacity(Some(disk.used_bytes() + (45 << 20)));
    assert!(matches!(open(&disk), Err(Error::DiskFull { .. })));
    assert!(has_redb(&disk) && needed() < at_first);
    disk.set_capacity(Some(disk.used_bytes() + needed()));
    assert_rows(&open(&disk).unwrap().view(), &rows);
}
