//! What the disk engine costs, on the disk of the machine:
//! `cargo test --release -p insidb-storage --test engine measure -- --ignored --nocapture`.
//! `ROWS` sets how many keys there are, in millions.

use std::{
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::Instant,
};

use storage::{Bytes, DiskEngine, Engine, KeyRange, Read, Transaction, View, disk::Options, fs::OsDisk};

const CACHE_BYTES: usize = 256 << 20;
/// The number of rows that one checkpoint writes.
const BATCH_ROWS: usize = 400_000;
const VALUE_BYTES: usize = 114;

/// A small random generator (xorshift).
struct Random(u64);

impl Random {
    fn next(&mut self) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0
    }

    fn value(&mut self) -> Vec<u8> {
        let mut value: Vec<u8> = (0..VALUE_BYTES.div_ceil(8)).flat_map(|_| self.next().to_le_bytes()).collect();
        value.truncate(VALUE_BYTES);
        value
    }
}

/// Returns a 33-byte key like those of the state: a 17-byte prefix and a 16-byte client key.
fn key(number: u64) -> Bytes {
    [&[0x10; 17][..], format!("key:{number:012}").as_bytes()].concat().into()
}

fn put(engine: &DiskEngine, random: &mut Random, numbers: impl Iterator<Item = u64>) {
    let numbers: Vec<u64> = numbers.collect();
    for batch in numbers.chunks(500) {
        let mut transaction = engine.begin();
        batch.iter().for_each(|number| transaction.put(&key(*number), &random.value()));
        transaction.commit().unwrap();
    }
}

fn per_second(count: u64, mut operation: impl FnMut()) -> f64 {
    let begun = Instant::now();
    (0..count).for_each(|_| operation());
    count as f64 / begun.elapsed().as_secs_f64()
}

/// A number of `/proc/self/FILE`.
fn proc_number(file: &str, field: &str) -> u64 {
    let text = std::fs::read_to_string(format!("/proc/self/{file}")).unwrap();
    let line = text.lines().find_map(|line| line.strip_prefix(field)).unwrap();
    line.split_ascii_whitespace().next().unwrap().parse().unwrap()
}

fn disk_bytes(dir: &Path) -> u64 {
    let files = std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().metadata().unwrap().len());
    files.sum()
}

fn open(dir: &Path) -> DiskEngine {
    DiskEngine::open(Arc::new(OsDisk), dir, Options { cache_bytes: CACHE_BYTES }).unwrap()
}

/// Overwrites random keys, with a checkpoint after each batch and compaction beside it.
fn churn(engine: &DiskEngine, rows: u64, batches: u64) {
    let (mut random, end) = (Random(88_172_645_463_325_252), AtomicBool::new(false));
    let (written_before, mut times) = (proc_number("io", "write_bytes: "), Vec::new());
    thread::scope(|scope| {
        let compaction = scope.spawn(|| {
            while !end.load(Ordering::Relaxed) || engine.compact(&mut |_| true).unwrap() {
                if !engine.compact(&mut |_| true).unwrap() {
                    thread::yield_now();
                }
            }
        });
        for _ in 0..batches {
            let numbers: Vec<u64> = (0..BATCH_ROWS).map(|_| random.next() % rows).collect();
            put(engine, &mut random, numbers.into_iter());
            let begun = Instant::now();
            engine.checkpoint().unwrap();
            times.push(begun.elapsed().as_secs_f64());
        }
        end.store(true, Ordering::Relaxed);
        compaction.join().unwrap();
    });
    let given = batches * (BATCH_ROWS * (33 + VALUE_BYTES)) as u64;
    let written = proc_number("io", "write_bytes: ") - written_before;
    times.sort_by(f64::total_cmp);
    let (median, most) = (times[times.len() / 2], times[times.len() - 1]);
    println!("checkpoint of {BATCH_ROWS} random rows: {median:.2} s, at most {most:.2} s");
    println!("bytes written for each byte given: {:.1}", written as f64 / given as f64);
}

#[test]
#[ignore = "a measurement, not a promise"]
#[expect(clippy::disallowed_methods, reason = "a test has no configuration")]
fn random_rows() {
    let rows = std::env::var("ROWS").map_or(5, |rows| rows.parse().unwrap()) * 1_000_000;
    let dir = tempfile::tempdir().unwrap();
    let mut random = Random(7);
    let engine = open(dir.path());
    let begun = Instant::now();
    for start in (0..rows).step_by(BATCH_ROWS) {
        put(&engine, &mut random, start..rows.min(start + BATCH_ROWS as u64));
        engine.checkpoint().unwrap();
        while engine.compact(&mut |_| true).unwrap() {}
    }
    println!("{rows} rows in ascending order: {:.1} s", begun.elapsed().as_secs_f64());
    churn(&engine, rows, 14);
    drop(engine);

    let begun = Instant::now();
    let engine = open(dir.path());
    println!("opened in {:.2} s", begun.elapsed().as_secs_f64());
    let data_bytes = rows * (33 + VALUE_BYTES as u64);
    println!("disk: {:.2} of the data", disk_bytes(dir.path()) as f64 / data_bytes as f64);
    let view = engine.view();
    for round in ["first", "second"] {
        let gets = per_second(1_000_000, || assert!(view.get(&key(random.next() % rows)).unwrap().is_some()));
        let absent = per_second(200_000, || assert!(view.get(&key(random.next() | 1 << 60)).unwrap().is_none()));
        println!("{round}: {gets:.0} gets/s, {absent:.0} of absent keys");
    }
    let scans = per_second(50_000, || {
        let range = KeyRange { start: key(random.next() % rows), end: None };
        assert!(view.keys(range, 0).take(100).all(|row| row.is_ok()));
    });
    let offset = per_second(50, || {
        let range = KeyRange { start: key(random.next() % rows / 2), end: None };
        assert!(view.keys(range, 100_000).take(100).all(|row| row.is_ok()));
    });
    println!("{scans:.0} pages of 100 keys/s, {offset:.0} at an offset of 100,000");
    let updates = per_second(BATCH_ROWS as u64 / 16, || {
        let keys = [(); 16].map(|()| key(random.next() % rows));
        let mut transaction = engine.begin();
        transaction.prefetch(keys.iter().map(|key| key.to_vec()), usize::MAX).unwrap();
        for key in keys {
            let value = transaction.get(&key).unwrap().unwrap();
            transaction.put(&key, &value);
        }
        transaction.commit().unwrap();
    });
    println!("{:.0} rows/s read and written, 16 in each transaction", 16.0 * updates);
    println!("memory: {} MiB", proc_number("status", "VmRSS:") / 1024);
}
