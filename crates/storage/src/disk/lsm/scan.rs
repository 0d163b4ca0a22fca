//! Scans the live rows of [`Levels`] in key order.

use super::{Levels, merge::Merge, run::FoundRow};
use crate::engine::{Bytes, KeyRange, Result};

/// A key and the location of its value.
pub(in crate::disk) type Found = (Bytes, ValueRef);

/// A value that a scan has located. [`Levels::read_value`] reads it on demand.
#[derive(Clone)]
pub(in crate::disk) enum ValueRef {
    /// The value is already in memory.
    InMemory(Bytes),
    /// A row of a run, which holds the value or its address.
    Row(FoundRow),
}

/// An iterator over live rows in ascending key order. It ends after an error.
pub(in crate::disk) struct LevelsScan<'a> {
    rows: Option<Merge<'a>>,
    /// The row that `peek` has read and `next` has not returned yet.
    ahead: Option<Result<Found>>,
}

impl<'a> LevelsScan<'a> {
    pub(super) fn new(levels: &'a Levels, range: &KeyRange) -> Self {
        let (rows, ahead) = match Merge::of_levels(levels, range, false) {
            Ok(rows) => (Some(rows), None),
            Err(error) => (None, Some(Err(error))),
        };
        Self { rows, ahead }
    }

    /// Returns the next row without consuming it.
    pub(in crate::disk) fn peek(&mut self) -> Option<&Result<Found>> {
        if self.ahead.is_none() {
            self.ahead = self.read();
        }
        self.ahead.as_ref()
    }

    /// Skips up to `most` rows, and returns their number. If `below` is given, only smaller keys are skipped.
    pub(in crate::disk) fn skip_rows(&mut self, most: u64, below: Option<&[u8]>) -> Result<u64> {
        let is_below = |key: &[u8]| below.is_none_or(|below| key < below);
        let mut passed = 0;
        if most > 0
            && let Some(row) = self.ahead.take_if(|row| row.as_ref().map_or(true, |(key, _)| is_below(key)))
        {
            row?;
            passed = 1;
        }
        if self.ahead.is_some() {
            return Ok(passed);
        }
        while passed < most && self.settle()? {
            let Some(rows) = &mut self.rows else { break };
            if !rows.current().and_then(|row| row.key()).is_some_and(is_below) {
                break;
            }
            let more = rows.skip_rows(most - passed, below);
            if more.is_err() {
                self.rows = None;
            }
            passed += more?;
        }
        Ok(passed)
    }

    fn read(&mut self) -> Option<Result<Found>> {
        let row = self.settle().and_then(|is_there| {
            let found = self.rows.as_ref().filter(|_| is_there).and_then(Merge::current);
            let found = found.and_then(|row| Some((row.key()?.into(), row.value_ref())));
            if found.is_some() {
                self.step()?;
            }
            Ok(found)
        });
        row.transpose()
    }

    /// Skips tombstones until the cursor is at a live row. Returns false if the range has no more live rows.
    fn settle(&mut self) -> Result<bool> {
        let Some(rows) = &mut self.rows else { return Ok(false) };
        let settled = loop {
            let Some(row) = rows.current() else { break Ok(false) };
            if !row.payload().is_some_and(|payload| payload.is_removal()) {
                break Ok(true);
            }
            if let Err(error) = rows.advance() {
                break Err(error);
            }
        };
        if !matches!(settled, Ok(true)) {
            self.rows = None;
        }
        settled
    }

    fn step(&mut self) -> Result<()> {
        let stepped = self.rows.as_mut().map_or(Ok(()), Merge::advance);
        if stepped.is_err() {
            self.rows = None;
        }
        stepped
    }
}

impl Iterator for LevelsScan<'_> {
    type Item = Result<Found>;

    fn next(&mut self) -> Option<Result<Found>> {
        self.ahead.take().or_else(|| self.read())
    }
}
