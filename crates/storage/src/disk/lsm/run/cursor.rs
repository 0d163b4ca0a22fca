//! Iterates over the rows of a run.
//!
//! A merge has a cursor in each run, and each of them may stand at a [long](LONG_BYTES) key. So a merge's cursor can be *parked*: it
//! keeps its position and a lower bound of its key, but no long block.

use super::{FoundRow, Run};
use crate::{
    disk::lsm::{
        block::{BOUND_BYTES, Block, LONG_BYTES, Payload},
        cache::Admission,
    },
    engine::Result,
};

/// A cursor in a run, positioned at a row or at the end.
#[derive(Debug)]
pub(in crate::disk::lsm) struct RunCursor<'a> {
    run: &'a Run,
    fills_cache: bool,
    /// Whether the cursor parks at a long block, instead of reading it.
    is_lazy: bool,
    /// The block and row index on each level, from the root down to the data block. Empty at the end of the run.
    path: Vec<(Block, usize)>,
    /// While parked, the row indexes in the blocks that `path` has dropped, lowest level first.
    dropped: Vec<usize>,
    /// The key of the current row, or its bound while parked. Empty if the block's prefix is the whole key.
    key: Vec<u8>,
    is_parked: bool,
}

impl<'a> RunCursor<'a> {
    /// Returns a cursor at the first row whose key is at least `start`. Callers that read each block only once, such as
    /// compaction, set `fills_cache` to false.
    pub(in crate::disk::lsm) fn seek(run: &'a Run, start: &[u8], fills_cache: bool) -> Result<Self> {
        let mut cursor = Self { is_lazy: false, ..Self::seek_lazily(run, start, fills_cache)? };
        cursor.load()?;
        Ok(cursor)
    }

    /// Like [`RunCursor::seek`], but the cursor may be parked now and after each move.
    pub(in crate::disk::lsm) fn seek_lazily(run: &'a Run, start: &[u8], fills_cache: bool) -> Result<Self> {
        let (path, dropped, key) = Default::default();
        let mut cursor = Self { run, fills_cache, is_lazy: true, path, dropped, key, is_parked: false };
        cursor.move_to(start)?;
        cursor.park();
        Ok(cursor)
    }

    /// Moves to the first row whose key is at least `start`.
    pub(in crate::disk::lsm) fn move_to(&mut self, start: &[u8]) -> Result<()> {
        let start = start.max(self.run.floor());
        self.path.clear();
        self.dropped.clear();
        let mut block = self.run.root.clone();
        loop {
            let (at, is_there) = block.search(start);
            if at == 0 || is_there || self.path.len() == self.run.info.height as usize {
                self.path.push((block, at));
                return self.settle();
            }
            let below = self.run.child(&block, at - 1, self.admission(self.path.len() + 1))?;
            self.path.push((block, at - 1));
            block = below;
        }
    }

    /// Parks the cursor if it holds a long block.
    pub(in crate::disk::lsm) fn park(&mut self) {
        let Some(long) = (1..self.path.len()).find(|depth| self.path[*depth].0.bytes() > LONG_BYTES) else { return };
        self.key = self.key().into_iter().flatten().take(BOUND_BYTES).copied().collect();
        self.dropped.extend(self.path.drain(long..).rev().map(|(_, at)| at));
        self.is_parked = true;
    }

    /// Reads the current row if the cursor is parked. Only [`RunCursor::key`] and [`RunCursor::move_to`] work without that.
    pub(in crate::disk::lsm) fn load(&mut self) -> Result<()> {
        if self.is_parked { self.descend(false) } else { Ok(()) }
    }

    pub(in crate::disk::lsm) fn run(&self) -> &'a Run {
        self.run
    }

    pub(in crate::disk::lsm) fn is_parked(&self) -> bool {
        self.is_parked
    }

    /// Returns the current key, or a lower bound of it while parked, or `None` at the end.
    pub(in crate::disk::lsm) fn key(&self) -> Option<&[u8]> {
        let (block, _) = self.path.last()?;
        Some(if self.key.is_empty() && !self.is_parked { block.prefix() } else { &self.key })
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
        self.descend(self.is_lazy)
    }

    /// Completes the path down to a data block, and copies the key. If `is_lazy`, parks before a long block.
    fn descend(&mut self, is_lazy: bool) -> Result<()> {
        self.is_parked = false;
        self.key.clear();
        self.key.shrink_to(LONG_BYTES);
        while let Some((block, at)) = self.path.last() {
            let pieces = [block.prefix(), block.suffix(*at)];
            if self.path.len() > self.run.info.height as usize {
                if !pieces[1].is_empty() {
                    self.key.reserve(pieces[0].len() + pieces[1].len());
                    pieces.iter().for_each(|piece| self.key.extend_from_slice(piece));
                }
                break;
            }
            if is_lazy && self.run.child_info(block, *at)?.address.bytes as usize > LONG_BYTES {
                self.key.extend(pieces.into_iter().flatten().take(BOUND_BYTES));
                self.is_parked = true;
                break;
            }
            let below = self.run.child(block, *at, self.admission(self.path.len()))?;
            self.path.push((below, self.dropped.pop().unwrap_or(0)));
        }
        Ok(())
    }
}
