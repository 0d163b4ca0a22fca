//! Iterates over the rows of a run.

use super::{FoundRow, Run};
use crate::{
    disk::lsm::{
        block::{Block, Payload},
        cache::Admission,
    },
    engine::Result,
};

/// A cursor in a run, positioned at a row or at the end.
#[derive(Debug)]
pub(in crate::disk::lsm) struct RunCursor<'a> {
    run: &'a Run,
    fills_cache: bool,
    /// The block and row index on each level, from the root down to the data block. Empty at the end of the run.
    path: Vec<(Block, usize)>,
    /// The key of the current row.
    key: Vec<u8>,
}

impl<'a> RunCursor<'a> {
    /// Returns a cursor at the first row whose key is at least `start`. Callers that read each block only once, such as
    /// compaction, set `fills_cache` to false.
    pub(in crate::disk::lsm) fn seek(run: &'a Run, start: &[u8], fills_cache: bool) -> Result<Self> {
        let mut cursor = Self { run, fills_cache, path: Vec::new(), key: Vec::new() };
        cursor.move_to(start)?;
        Ok(cursor)
    }

    /// Moves to the first row whose key is at least `start`.
    pub(in crate::disk::lsm) fn move_to(&mut self, start: &[u8]) -> Result<()> {
        self.path.clear();
        let mut block = self.run.root.clone();
        for _ in 0..self.run.info.height {
            let child = block.last_up_to(start);
            let below = self.run.child(&block, child, self.admission(self.path.len() + 1))?;
            self.path.push((block, child));
            block = below;
        }
        let (at, _) = block.search(start);
        self.path.push((block, at));
        self.settle()
    }

    /// Returns the current key, or `None` at the end.
    pub(in crate::disk::lsm) fn key(&self) -> Option<&[u8]> {
        (!self.path.is_empty()).then_some(&self.key)
    }

    /// Returns the current row's payload.
    pub(in crate::disk::lsm) fn payload(&self) -> Payload<'_> {
        let (block, at) = self.path.last().expect("a row was found");
        block.row(*at).1
    }

    pub(in crate::disk::lsm) fn row(&self) -> FoundRow {
        let (block, at) = self.path.last().expect("a row was found");
        FoundRow { block: block.clone(), at: *at }
    }

    /// Goes to the next row.
    pub(in crate::disk::lsm) fn advance(&mut self) -> Result<()> {
        if let Some((_, at)) = self.path.last_mut() {
            *at += 1;
        }
        self.settle()
    }

    /// Skips between 1 and `most` rows, and returns their number. If `below` is given, only smaller keys are skipped.
    /// Blocks that are skipped entirely are not read.
    pub(in crate::disk::lsm) fn skip_rows(&mut self, most: u64, below: Option<&[u8]>) -> Result<u64> {
        let Some((block, at)) = self.path.last_mut() else { return Ok(0) };
        let end = below.map_or(block.count(), |below| block.search(below).0).max(*at + 1);
        let mut passed = most.clamp(1, (end - *at) as u64);
        *at += passed as usize;
        let is_at_end = *at == block.count();
        if is_at_end && let [.., (parent, child), _] = &mut *self.path {
            // The last child that begins at or before `below` may contain it, so only the children before that one are
            // skipped.
            let end = below.map_or(parent.count(), |below| parent.last_up_to(below));
            while *child + 1 < end {
                let rows = u64::from(self.run.child_info(parent, *child + 1)?.rows);
                if passed + rows > most {
                    break;
                }
                passed += rows;
                *child += 1;
            }
        }
        self.settle()?;
        Ok(passed)
    }

    /// Returns the cache admission policy for a block `depth` levels below the root.
    fn admission(&self, depth: usize) -> Admission {
        if self.fills_cache { Admission::at(self.run.info.height - depth as u32) } else { Admission::Never }
    }

    /// Moves to the next data block if the current one is exhausted, and loads the current key.
    fn settle(&mut self) -> Result<()> {
        while self.path.last().is_some_and(|(block, at)| *at == block.count()) {
            self.path.pop();
            if let Some((_, at)) = self.path.last_mut() {
                *at += 1;
            }
        }
        if self.path.is_empty() {
            return Ok(());
        }
        while self.path.len() <= self.run.info.height as usize {
            let (block, at) = self.path.last().expect("it was not empty");
            let below = self.run.child(block, *at, self.admission(self.path.len()))?;
            self.path.push((below, 0));
        }
        let (block, at) = self.path.last().expect("it was not empty");
        self.key.clear();
        self.key.extend_from_slice(block.prefix());
        self.key.extend_from_slice(block.suffix(*at));
        Ok(())
    }
}
