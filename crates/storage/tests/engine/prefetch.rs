//! Tests prefetching of rows from a disk on which some reads block.

use std::{path::Path, sync::Arc, task::Poll};

use storage::{Bytes, DiskEngine, Engine, Read, Transaction, View, disk::Options, fs::faulty::FaultyDisk};

const ROWS: u32 = 3_000;

/// Builds three runs: all rows, then new values for every second key, then tombstones for every third.
fn layered(disk: &FaultyDisk) -> DiskEngine {
    let engine = DiskEngine::open(Arc::new(disk.clone()), Path::new("/store"), Options { cache_bytes: 0 }).unwrap();
    for run in 1..=3 {
        let mut transaction = engine.begin();
        for number in (0..ROWS).step_by(run.into()) {
            match run {
                3 => transaction.delete(&number.to_be_bytes()),
                _ => transaction.put(&number.to_be_bytes(), &value(run, number)),
            }
        }
        transaction.commit().unwrap();
        engine.checkpoint().unwrap();
    }
    engine
}

fn value(run: u8, number: u32) -> Bytes {
    vec![run; 50 + number as usize % 7].into()
}

fn newest(number: u32) -> Option<Bytes> {
    (!number.is_multiple_of(3)).then(|| value(if number.is_multiple_of(2) { 2 } else { 1 }, number))
}

#[test]
fn no_older_row_stands_in_for_one_that_has_to_be_waited_for() {
    let view = layered(&FaultyDisk::new()).view();
    let mut pending = 0;
    for number in 0..ROWS {
        match view.poll_get(&number.to_be_bytes()).unwrap() {
            Poll::Ready(value) => assert_eq!(value, newest(number), "{number}"),
            Poll::Pending => pending += 1,
        }
    }
    assert!((1..ROWS).contains(&pending), "{pending} were pending");
}

#[test]
fn prefetched_rows_are_not_read_again() {
    let disk = FaultyDisk::new();
    let engine = layered(&disk);
    let mut transaction = engine.begin();
    transaction.prefetch((0..ROWS).map(|number| number.to_be_bytes().to_vec()), usize::MAX).unwrap();
    let operations = disk.operations();
    (0..ROWS).for_each(|number| assert_eq!(transaction.get(&number.to_be_bytes()).unwrap(), newest(number)));
    assert_eq!(disk.operations(), operations);
}

#[test]
fn changes_hide_what_was_prefetched() {
    let engine = layered(&FaultyDisk::new());
    let keys = [1_u32, 2, 4, 5].map(u32::to_be_bytes);
    let mut transaction = engine.begin();
    transaction.prefetch(keys.iter().map(|key| key.to_vec()), usize::MAX).unwrap();
    transaction.put(&keys[0], b"new");
    transaction.delete(&keys[1]);
    transaction.delete_sorted(&keys[2..]);
    let expected = [Some(Bytes::from(*b"new")), None, None, None];
    assert_eq!(keys.map(|key| transaction.get(&key).unwrap()), expected);
    transaction.commit().unwrap();
    assert_eq!(keys.map(|key| engine.view().get(&key).unwrap()), expected);
}
