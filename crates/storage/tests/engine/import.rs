//! Many rows that come into one narrow range of keys are merged in several steps.

use std::{collections::BTreeMap, path::Path, sync::Arc};

use storage::{
    DiskEngine, Engine, KeyRange, Read, Transaction,
    disk::Options,
    fs::{Disk, faulty::FaultyDisk},
};

/// A size at which 32 values fill a bottom run.
const VALUE_BYTES: usize = 1 << 20;

/// The byte that each key's value consists of.
type Model = BTreeMap<u8, u8>;

fn open(disk: &FaultyDisk) -> DiskEngine {
    DiskEngine::open(Arc::new(disk.clone()), Path::new("/store"), Options::default()).unwrap()
}

fn write(engine: &DiskEngine, model: &mut Model, keys: impl IntoIterator<Item = u8>, value: Option<u8>) {
    let mut transaction = engine.begin();
    for key in keys {
        if let Some(byte) = value {
            transaction.put(&[key], &vec![byte; VALUE_BYTES]);
            model.insert(key, byte);
        } else {
            transaction.delete(&[key]);
            model.remove(&key);
        }
    }
    transaction.commit().unwrap();
    engine.checkpoint().unwrap();
}

fn assert_has(engine: &DiskEngine, model: &Model) {
    let view = engine.view();
    let rows = view.scan(KeyRange::prefix(b"")).map(Result::unwrap).map(|(key, value)| (key[0], value[0]));
    assert_eq!(Vec::from_iter(rows), Vec::from_iter(model.clone()));
    for key in 0..=u8::MAX {
        assert_eq!(view.get(&[key]).unwrap().map(|value| value[0]), model.get(&key).copied(), "{key}");
    }
}

/// Returns the numbers of upper runs and bottom runs in the manifest.
fn runs(disk: &FaultyDisk) -> [usize; 2] {
    let file = disk.open(Path::new("/store/manifest")).unwrap();
    let mut bytes = vec![0; file.len().unwrap() as usize];
    file.read_exact_at(&mut bytes, 0).unwrap();
    ["\nupper ", "\nbottom "].map(|line| String::from_utf8_lossy(&bytes).matches(line).count())
}

/// Imports 140 values next to those of `former_keys`. Returns the numbers of runs after the first compaction step.
fn import_beside(former_keys: &[u8], has_format_14: bool) -> [usize; 2] {
    let (disk, mut model) = (FaultyDisk::new(), Model::new());
    let engine = open(&disk);
    engine.keep_format_14(has_format_14);
    write(&engine, &mut model, former_keys.iter().copied(), Some(1));
    while engine.compact(&mut |_| true).unwrap() {}
    write(&engine, &mut model, 10..150, Some(2));
    write(&engine, &mut model, [200], None);
    assert!(engine.compact(&mut |_| true).unwrap());
    let after_first_step = runs(&disk);

    let crashed = disk.copy_torn(0);
    for (engine, disk) in [(open(&crashed), crashed), (engine, disk)] {
        assert_has(&engine, &model);
        while engine.compact(&mut |_| true).unwrap() {}
        assert_has(&engine, &model);
        assert_eq!(runs(&disk)[0], 0);
    }
    after_first_step
}

#[test]
fn a_step_ends_after_one_run_or_in_format_14_after_four() {
    assert_eq!([false, true].map(|has_format_14| import_beside(&[0], has_format_14)), [[2, 2], [2, 4]]);
}

#[test]
fn former_rows_after_the_end_of_a_step_are_kept_overwritten_and_removed_by_the_next() {
    assert_eq!([false, true].map(|has_format_14| import_beside(&[145, 200, 255], has_format_14)), [[2, 2], [2, 5]]);
}
