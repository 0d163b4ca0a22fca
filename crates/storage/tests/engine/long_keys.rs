//! Keys that are longer than a block.

use std::{path::Path, sync::Arc};

use storage::{DiskEngine, Engine, KeyRange, Read, Transaction, disk::Options, fs::faulty::FaultyDisk};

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
