//! Tests of a closed store whose files are damaged: each sector flipped or zeroed, and files truncated, removed or
//! swapped. The store must either report the damage, or return exactly the last checkpoint's rows and keep working.

use std::{collections::BTreeMap, path::Path, sync::Arc};

use storage::{
    Bytes, DiskEngine, Engine, Error, KeyRange, Read, Transaction, View,
    disk::Options,
    fs::{Disk, faulty::FaultyDisk},
};

const DIR: &str = "/store";
const SECTOR_BYTES: usize = 512;

type Rows = BTreeMap<Bytes, Bytes>;
/// The content of each file, by name.
type Files = BTreeMap<String, Vec<u8>>;

fn open(disk: &FaultyDisk) -> Result<DiskEngine, Error> {
    DiskEngine::open(Arc::new(disk.clone()), Path::new(DIR), Options { cache_bytes: 1 << 20 })
}

fn key(number: u32) -> Bytes {
    format!("key {number:05}").as_bytes().into()
}

fn files(disk: &FaultyDisk) -> Files {
    let content = |name: &String| {
        let file = disk.open(&Path::new(DIR).join(name)).unwrap();
        let mut content = vec![0; usize::try_from(file.len().unwrap()).unwrap()];
        file.read_exact_at(&mut content, 0).unwrap();
        content
    };
    disk.list(Path::new(DIR)).unwrap().into_iter().map(|name| (name.clone(), content(&name))).collect()
}

fn disk_with(files: &Files) -> FaultyDisk {
    let disk = FaultyDisk::new();
    disk.create_dir(Path::new(DIR)).unwrap();
    for (name, content) in files {
        disk.create(&Path::new(DIR).join(name)).unwrap().write_all_at(content, 0).unwrap();
    }
    disk
}

/// Builds a store with several checkpoints of inserts, overwrites and deletes, partly compacted. Returns its files,
/// after a clean close or a crash, and its rows.
fn made(crashed: bool) -> (Files, Rows) {
    let disk = FaultyDisk::new();
    let engine = open(&disk).unwrap();
    let mut rows = Rows::new();
    for round in 0_u8..4 {
        let mut transaction = engine.begin();
        for number in (0..600).filter(|number: &u32| number.is_multiple_of(u32::from(round) + 1)) {
            // Some of them longer than a page.
            let bytes = if number % 150 == 7 { 9_000 } else { 60 + number as usize % 50 };
            let value = Bytes::from(Vec::from_iter((round..251).cycle().take(bytes)));
            transaction.put(&key(number), &value);
            rows.insert(key(number), value);
        }
        for number in (0..600).filter(|number| round > 0 && number % 11 == u32::from(round)) {
            transaction.delete(&key(number));
            rows.remove(&key(number));
        }
        transaction.commit().unwrap();
        engine.checkpoint().unwrap();
        if round == 1 {
            while engine.compact(&mut |_| true).unwrap() {}
        }
    }
    if crashed {
        disk.crash();
    }
    drop(engine);
    (files(&disk), rows)
}

/// Reads every row in both ways, and then writes and reads again.
fn read_back(engine: &DiskEngine, expected: &Rows) -> Result<(), Error> {
    let view = engine.view();
    for (key, value) in expected.iter().filter(|(_, value)| value.len() > 105) {
        for range in [0..1, value.len() * 4 / 9..value.len() / 2, value.len() - 3..value.len()] {
            let mut part = vec![9; range.len()];
            assert!(
                view.read_part(key, range.start, &mut part)? && part == value[range],
                "a part is not what was written"
            );
        }
        assert!(!view.read_part(key, value.len(), &mut [0])?);
    }
    let scanned: Rows = view.scan(KeyRange { start: Bytes::from([]), end: None }).collect::<Result<_, _>>()?;
    assert!(scanned == *expected, "a scan shows other rows than were written");
    let some = expected.len() / 2;
    let behind: Vec<Bytes> = view.keys(KeyRange::prefix(b""), some as u64).collect::<Result<_, _>>()?;
    assert!(behind.iter().eq(expected.keys().skip(some)), "keys from an offset are others than were written");
    for number in 0..600 {
        assert!(view.get(&key(number))?.as_ref() == expected.get(&key(number)), "row {number} is not what was written");
    }
    Ok(())
}

/// Whether the damage was noticed; panics when a wrong row is shown.
fn is_noticed(damaged: &Files, expected: &Rows) -> bool {
    let disk = disk_with(damaged);
    let found = open(&disk).and_then(|engine| {
        read_back(&engine, expected)?;
        let mut more = expected.clone();
        let mut transaction = engine.begin();
        for number in 600..650 {
            transaction.put(&key(number), &[9; 200]);
            more.insert(key(number), vec![9; 200].into());
        }
        transaction.commit()?;
        engine.checkpoint()?;
        while engine.compact(&mut |_| true)? {}
        drop(engine);
        read_back(&open(&disk)?, &more)
    });
    match found {
        Ok(()) => false,
        Err(Error::Corrupt { path, .. }) => {
            assert!(path.starts_with(DIR), "{path}");
            true
        }
        Err(error) => panic!("not told as damage: {error}"),
    }
}

/// Damages every `step`th sector.
fn damage_sectors(crashed: bool, step: usize) {
    let (good, expected) = made(crashed);
    assert!(!is_noticed(&good, &expected), "undamaged files are refused");
    let sectors =
        good.iter().flat_map(|(name, content)| (0..content.len()).step_by(SECTOR_BYTES).map(move |at| (name, at)));
    let sectors: Vec<(&String, usize)> = sectors.collect();
    assert!(sectors.len() > 200, "too little to damage: {}", sectors.len());
    let (mut damaged_count, mut noticed) = (0, 0);
    for (number, (name, sector)) in sectors.into_iter().enumerate().step_by(step) {
        let mut damaged = good.clone();
        let content = damaged.get_mut(name).unwrap();
        let end = content.len().min(sector + SECTOR_BYTES);
        if (number / step).is_multiple_of(2) {
            content[sector..end].fill(0);
        } else {
            // Flip a different byte and bit in each sector.
            content[sector + number * 97 % (end - sector)] ^= 1 << (number % 8);
        }
        if damaged != good {
            damaged_count += 1;
            noticed += usize::from(is_noticed(&damaged, &expected));
        }
    }
    println!("{damaged_count} sectors damaged, {noticed} times noticed, else harmless");
    // Nearly every byte of a store is covered by a checksum that a full read verifies.
    assert!(noticed * 10 > damaged_count * 9, "noticed only {noticed} of {damaged_count}");
}

#[test]
fn damage_to_a_closed_store_is_noticed_or_harmless() {
    damage_sectors(false, 1);
}

#[test]
fn damage_to_a_crashed_store_is_noticed_or_harmless() {
    damage_sectors(true, 3);
}

#[test]
fn a_file_that_is_cut_or_missing_is_noticed() {
    let (good, expected) = made(false);
    for (name, content) in &good {
        let mut missing = good.clone();
        missing.remove(name);
        assert!(is_noticed(&missing, &expected), "{name} is missing");
        for bytes in [0, 1, content.len() / 2, content.len() - 1] {
            let mut cut = good.clone();
            cut.get_mut(name).unwrap().truncate(bytes);
            assert!(is_noticed(&cut, &expected), "{name} is cut to {bytes} bytes");
        }
    }
}

/// Models a part of an older backup that was copied over the store.
#[test]
fn a_file_of_another_time_is_noticed() {
    let (good, expected) = made(false);
    let names: Vec<&String> = good.keys().collect();
    for pair in names.windows(2) {
        let mut exchanged = good.clone();
        exchanged.insert(pair[0].clone(), good[pair[1]].clone());
        assert!(is_noticed(&exchanged, &expected), "{} in place of {}", pair[1], pair[0]);
    }
}

#[test]
fn a_store_opens_after_a_crash_during_its_creation() {
    let disk = disk_with(&[("manifest-unfinished".to_owned(), b"half".to_vec())].into());
    read_back(&open(&disk).unwrap(), &Rows::new()).unwrap();
}
