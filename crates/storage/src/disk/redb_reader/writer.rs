//! Writes a store in the legacy redb format, for tests.

use std::{path::Path, sync::Arc};

use redb::Database;

use super::{PIECES, ROWS, pieces, row};
use crate::fs::{Disk, File};

/// Longer values are cut into pieces. Earlier versions cut at the page size, but readers accept any piece size.
const WHOLE_BYTES_MAX: usize = 3_000;
const PIECE_BYTES: usize = 40_000;

/// Writes `rows` into a legacy redb file in `dir`, which must exist.
///
/// # Panics
/// If a disk operation fails.
pub fn write_redb<'a>(disk: &dyn Disk, dir: &Path, rows: impl Iterator<Item = (&'a [u8], &'a [u8])>) {
    let file = disk.create(&dir.join("floor.redb")).expect("the disk works");
    let database = Database::builder().create_with_backend(Whole(file)).expect("the file is new");
    let mut transaction = database.begin_write().expect("the disk works");
    transaction.set_quick_repair(true);
    {
        let mut table = transaction.open_table(ROWS).expect("the disk works");
        let mut piece_table = transaction.open_table(PIECES).expect("the disk works");
        for (key, value) in rows {
            let (first, tail) = value.split_at(if value.len() > WHOLE_BYTES_MAX { value.len() - 9 } else { 0 });
            let cut: Vec<_> = first.chunks(PIECE_BYTES).collect();
            for (piece, key) in cut.iter().zip(pieces::keys(key)) {
                piece_table.insert(&*key, *piece).expect("the disk works");
            }
            let sealed = if cut.is_empty() { sealed(key, value) } else { sealed_cut(key, value, cut.len(), tail) };
            table.insert(key, &*sealed).expect("the disk works");
        }
    }
    transaction.commit().expect("the disk works");
    drop(database);
    disk.sync_dir(dir).expect("the disk works");
}

pub(super) fn sealed(key: &[u8], value: &[u8]) -> Vec<u8> {
    [&row::checksum(key, value).to_le_bytes(), value].concat()
}

pub(super) fn sealed_cut(key: &[u8], value: &[u8], pieces: usize, tail: &[u8]) -> Vec<u8> {
    let rest = [
        &(pieces as u32).to_le_bytes()[..],
        &(value.len() as u64).to_le_bytes(),
        &row::checksum(key, value).to_le_bytes(),
        tail,
    ];
    let rest = rest.concat();
    [&row::checksum_from(row::CUT, key, &rest).to_le_bytes()[..], &rest].concat()
}

/// A redb backend that reads and writes the file directly.
#[derive(Debug)]
struct Whole(Arc<dyn File>);

impl redb::StorageBackend for Whole {
    fn len(&self) -> std::io::Result<u64> {
        self.0.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> std::io::Result<()> {
        self.0.read_exact_at(out, offset)
    }

    fn set_len(&self, bytes: u64) -> std::io::Result<()> {
        self.0.set_len(bytes)
    }

    fn sync_data(&self) -> std::io::Result<()> {
        self.0.sync_data()
    }

    fn write(&self, offset: u64, data: &[u8]) -> std::io::Result<()> {
        self.0.write_all_at(data, offset)
    }
}
