//! Finds a row of a cached block by the hash of its key, as RocksDB's "data block hash index" does.
//!
//! A binary search in a block that is not in the processor's cache waits for memory at each step. The index is a table with open
//! addressing, of one byte for each slot. It is built when the block enters the block cache, and is no part of the disk format.

use xxhash_rust::xxh3::xxh3_64;

const EMPTY: u8 = u8::MAX;
/// In a smaller block a search takes no longer.
const ROWS_MIN: usize = 8;

/// The size of the index for so many rows. It is 0 if they get none.
pub(super) fn bytes_for(rows: usize) -> usize {
    if (ROWS_MIN..EMPTY.into()).contains(&rows) { 3 * rows } else { 0 }
}

/// Fills a table of [`bytes_for`] the keys.
pub(super) fn build<'a>(table: &mut [u8], keys: impl Iterator<Item = &'a [u8]>) {
    if table.is_empty() {
        return;
    }
    table.fill(EMPTY);
    for (row, key) in keys.enumerate() {
        let free = slots(table.len(), key).find(|slot| table[*slot] == EMPTY);
        table[free.expect("the table has more slots than rows")] = row as u8;
    }
}

/// The rows that may have the key.
#[inline]
pub(super) fn candidates(table: &[u8], key: &[u8]) -> impl Iterator<Item = usize> {
    slots(table.len(), key).map(|slot| table[slot]).take_while(|row| *row != EMPTY).map(usize::from)
}

#[inline]
fn slots(count: usize, key: &[u8]) -> impl Iterator<Item = usize> + use<> {
    let first = (((xxh3_64(key) >> 32) * count as u64) >> 32) as usize;
    (first..count).chain(0..first)
}
