//! Writes a run in ascending key order.

use std::{path::PathBuf, sync::Arc};

use super::{Address, Child, Run, RunInfo};
use crate::{
    disk::lsm::{
        block::{BOUND_BYTES, BlockBuilder, LONG_BYTES, Payload},
        cache::BlockCache,
        filter::{Filter, KeyHash},
        output::Output,
        ranges::Ranges,
    },
    engine::Result,
    fs::Disk,
    keys::{shared_bytes, shared_bytes_of_pieces, successor},
};

#[derive(Debug, Default)]
struct Level {
    block: BlockBuilder,
    /// The key of `block` in the level above.
    separator: Vec<u8>,
    /// The number of data rows in the subtree of `block`.
    rows: u32,
}

#[derive(Debug)]
pub(in crate::disk::lsm) struct RunWriter {
    output: Output,
    /// The unfinished block on each level of the run's B+tree. Index 0 is the data block.
    levels: Vec<Level>,
    filter: Option<Filter>,
    number: u64,
    rows: u64,
    removals: u64,
    long_bytes: u64,
}

impl RunWriter {
    /// Creates the run's file. `filter`, if given, must be empty. Its keys and its [`Run::start`] will be at least `floor`.
    pub(in crate::disk::lsm) fn create(
        disk: &dyn Disk,
        path: PathBuf,
        number: u64,
        filter: Option<Filter>,
        floor: &[u8],
    ) -> Result<Self> {
        let output = Output::create(disk, path)?;
        let levels = vec![Level { separator: floor.to_vec(), ..Level::default() }];
        Ok(Self { output, levels, filter, number, rows: 0, removals: 0, long_bytes: 0 })
    }

    /// Appends a row. Keys must be added in ascending order.
    pub(in crate::disk::lsm) fn push(
        &mut self,
        key: &[u8],
        payload: Payload<'_>,
        pause: &mut dyn FnMut(),
    ) -> Result<()> {
        self.rows += 1;
        self.removals += u64::from(payload.is_removal());
        if let Payload::Long(value) = payload {
            self.long_bytes += u64::from(value.bytes);
        }
        if let Some(filter) = &mut self.filter {
            filter.insert(KeyHash::of(key));
        }
        if self.rows == 1 {
            let floor = &mut self.levels[0].separator;
            *floor = shortened(key, shared_bytes(floor, key));
        } else if !self.levels[0].block.accepts(key) {
            let separator = self.separator(key);
            self.close(0, pause)?;
            self.levels[0].separator = separator;
        }
        self.levels[0].block.push(key, payload);
        self.levels[0].rows += 1;
        Ok(())
    }

    /// Returns a key above all rows so far and at most `next`. It lies close to a long key on either side, so that few
    /// searches end in that key's block.
    pub(in crate::disk::lsm) fn separator(&self, next: &[u8]) -> Vec<u8> {
        let block = &self.levels[0].block;
        let shared = shared_bytes_of_pieces(block.last_key(), [next, &[]]);
        let behind_long = (block.bytes() > LONG_BYTES)
            .then(|| Vec::from_iter(block.last_key().into_iter().flatten().take(BOUND_BYTES).copied()));
        let behind_long = behind_long.and_then(|bound| successor(&bound)).filter(|_| next.len() <= LONG_BYTES);
        behind_long.filter(|key| **key <= *next).unwrap_or_else(|| shortened(next, shared))
    }

    /// Returns the size written so far, including the rows' long values.
    pub(in crate::disk::lsm) fn bytes(&self) -> u64 {
        self.output.bytes() + self.long_bytes
    }

    /// Writes the remaining blocks and syncs the file, but not its directory. The run must have at least one row.
    pub(in crate::disk::lsm) fn finish(
        mut self,
        ranges: &Ranges,
        cache: Arc<BlockCache>,
        pause: &mut dyn FnMut(),
    ) -> Result<Run> {
        let mut height = 0;
        while height + 1 < self.levels.len() {
            self.close(height, pause)?;
            height += 1;
        }
        // The root stays in memory, so a long one gets a parent.
        if self.levels[height].block.bytes() > LONG_BYTES {
            self.close(height, pause)?;
            height += 1;
        }
        let root = self.write_block(height, pause)?;
        let filter = match self.filter.take() {
            Some(filter) => Some(append(&mut self.output, &[&filter.into_bytes()], pause)?),
            None => None,
        };
        let ranges =
            (!ranges.is_empty()).then(|| append(&mut self.output, &[&ranges.to_bytes()], pause)).transpose()?;
        let info = RunInfo {
            number: self.number,
            bytes: self.output.bytes(),
            rows: self.rows,
            removals: self.removals,
            long_bytes: self.long_bytes,
            height: u32::try_from(height).expect("each level is at most half of the one below"),
            root,
            filter,
            ranges,
        };
        let (file, path) = self.output.finish()?;
        Run::open(info, file, path, cache)
    }

    /// Writes the unfinished block on `level`, and adds an index entry for it to the level above.
    fn close(&mut self, level: usize, pause: &mut dyn FnMut()) -> Result<()> {
        let separator = std::mem::take(&mut self.levels[level].separator);
        let rows = std::mem::take(&mut self.levels[level].rows);
        let child = Child { address: self.write_block(level, pause)?, rows };
        match self.levels.get(level + 1) {
            None => self.levels.push(Level::default()),
            // Index blocks with one row each would never narrow to a root.
            Some(above) if above.block.count() > 1 && !above.block.accepts(&separator) => {
                self.close(level + 1, pause)?
            }
            Some(_) => {}
        }
        let above = &mut self.levels[level + 1];
        above.block.push(&separator, Payload::Inline(&child.to_bytes()));
        above.rows += rows;
        if above.block.count() == 1 {
            above.separator = separator;
        }
        Ok(())
    }

    fn write_block(&mut self, level: usize, pause: &mut dyn FnMut()) -> Result<Address> {
        self.levels[level].block.finish(|pieces| append(&mut self.output, &pieces, pause))
    }
}

/// Returns a prefix of `key` that is still above a smaller key with which it shares so many bytes.
fn shortened(key: &[u8], shared_bytes: usize) -> Vec<u8> {
    key[..key.len().min(BOUND_BYTES.max(shared_bytes + 1))].to_vec()
}

fn append(output: &mut Output, pieces: &[&[u8]], pause: &mut dyn FnMut()) -> Result<Address> {
    let (offset, mut checksum) = (output.bytes(), 0);
    for piece in pieces {
        output.append(piece, pause)?;
        checksum = crc32c::crc32c_append(checksum, piece);
    }
    let bytes = u32::try_from(output.bytes() - offset).expect("a block is shorter than 4 GiB");
    Ok(Address { offset, bytes, checksum })
}
