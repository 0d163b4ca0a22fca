//! Writes a run in ascending key order.

use std::{path::PathBuf, sync::Arc};

use super::{Address, Child, Run, RunInfo};
use crate::{
    disk::lsm::{
        block::{BlockBuilder, Payload},
        cache::BlockCache,
        filter::{Filter, KeyHash},
        output::Output,
    },
    engine::Result,
    fs::Disk,
};

#[derive(Debug, Default)]
struct Level {
    block: BlockBuilder,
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
    /// A reusable buffer for the encoded block.
    block: Vec<u8>,
}

impl RunWriter {
    /// Creates the run's file. `filter`, if given, must be empty.
    pub(in crate::disk::lsm) fn create(
        disk: &dyn Disk,
        path: PathBuf,
        number: u64,
        filter: Option<Filter>,
    ) -> Result<Self> {
        let output = Output::create(disk, path)?;
        let levels = vec![Level::default()];
        Ok(Self { output, levels, filter, number, rows: 0, removals: 0, long_bytes: 0, block: Vec::new() })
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
        self.add(0, key, payload, 1, pause)
    }

    /// Returns the size written so far, including the rows' long values.
    pub(in crate::disk::lsm) fn bytes(&self) -> u64 {
        self.output.bytes() + self.long_bytes
    }

    /// Writes the remaining blocks and syncs the file, but not its directory. The run must have at least one row.
    pub(in crate::disk::lsm) fn finish(mut self, cache: Arc<BlockCache>, pause: &mut dyn FnMut()) -> Result<Run> {
        let mut height = 0;
        while height + 1 < self.levels.len() {
            self.close(height, pause)?;
            height += 1;
        }
        let root = self.write_block(height, pause)?;
        let filter = match self.filter.take() {
            Some(filter) => Some(append(&mut self.output, &filter.into_bytes(), pause)?),
            None => None,
        };
        let info = RunInfo {
            number: self.number,
            bytes: self.output.bytes(),
            rows: self.rows,
            removals: self.removals,
            long_bytes: self.long_bytes,
            height: u32::try_from(height).expect("each level is at most half of the one below"),
            root,
            filter,
        };
        let (file, path) = self.output.finish()?;
        Run::open(info, file, path, cache)
    }

    /// Adds an entry to the block on `level`. `rows` is the number of data rows that the entry covers.
    fn add(
        &mut self,
        level: usize,
        key: &[u8],
        payload: Payload<'_>,
        rows: u32,
        pause: &mut dyn FnMut(),
    ) -> Result<()> {
        if level == self.levels.len() {
            self.levels.push(Level::default());
        }
        // Index blocks with one row each would never narrow to a root.
        let block = &self.levels[level].block;
        if !block.accepts(key) && (level == 0 || block.count() > 1) {
            self.close(level, pause)?;
        }
        self.levels[level].block.push(key, payload);
        self.levels[level].rows += rows;
        Ok(())
    }

    /// Writes the unfinished block on `level`, and adds an index entry for it to the level above.
    fn close(&mut self, level: usize, pause: &mut dyn FnMut()) -> Result<()> {
        let first_key = self.levels[level].block.first_key().expect("a block is closed when it has rows").to_vec();
        let rows = std::mem::take(&mut self.levels[level].rows);
        let child = Child { address: self.write_block(level, pause)?, rows };
        self.add(level + 1, &first_key, Payload::Inline(&child.to_bytes()), rows, pause)
    }

    fn write_block(&mut self, level: usize, pause: &mut dyn FnMut()) -> Result<Address> {
        self.block.clear();
        self.levels[level].block.finish(&mut self.block);
        append(&mut self.output, &self.block, pause)
    }
}

fn append(output: &mut Output, bytes: &[u8], pause: &mut dyn FnMut()) -> Result<Address> {
    let offset = output.append(bytes, pause)?;
    let bytes_count = u32::try_from(bytes.len()).expect("a block is shorter than 4 GiB");
    Ok(Address { offset, bytes: bytes_count, checksum: crc32c::crc32c(bytes) })
}
