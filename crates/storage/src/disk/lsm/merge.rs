//! Merges runs into one ascending sequence of rows. Each key appears once, with its row from the newest run. The rows that a
//! newer run's range tombstone deletes are skipped without being read.
//!
//! Only the source of the current row keeps a long key in memory. The others are [parked](RunCursor::park).

use std::cmp::Reverse;

use super::{
    Levels,
    block::Payload,
    run::{Run, RunCursor},
    scan::ValueRef,
};
use crate::engine::{Bytes, KeyRange, Result};

/// One input of a merge: rows in ascending key order, without duplicates.
pub(super) enum Source<'a> {
    /// One run.
    Run(RunCursor<'a>),
    /// Runs of the bottom level, one after the other.
    Bottom(BottomCursor<'a>),
}

impl<'a> Source<'a> {
    /// Returns a source over one run, positioned at `start`.
    pub(super) fn run(run: &'a Run, start: &[u8], fills_cache: bool) -> Result<Self> {
        RunCursor::seek_lazily(run, start, fills_cache).map(Self::Run)
    }

    /// Returns a source over bottom runs, positioned at `start`. It does not fill the block cache.
    pub(super) fn bottom(runs: &'a [Run], start: &[u8]) -> Result<Self> {
        BottomCursor::seek(runs, start, false).map(Self::Bottom)
    }

    /// Like [`RunCursor::key`].
    pub(super) fn key(&self) -> Option<&[u8]> {
        match self {
            Self::Run(rows) => rows.key(),
            Self::Bottom(rows) => rows.current.as_ref()?.key(),
        }
    }

    /// Returns the current row's payload.
    pub(super) fn payload(&self) -> Option<Payload<'_>> {
        match self {
            Self::Run(rows) => Some(rows.payload()),
            Self::Bottom(rows) => Some(rows.current.as_ref()?.payload()),
        }
    }

    pub(super) fn value_ref(&self) -> ValueRef {
        match self {
            Self::Run(rows) => ValueRef::Row(rows.row()),
            Self::Bottom(rows) => ValueRef::Row(rows.current.as_ref().expect("a row was found").row()),
        }
    }

    /// The first range tombstone that ends after `key`.
    fn range_from(&self, key: &[u8]) -> Option<(&'a [u8], &'a [u8])> {
        match self {
            Self::Run(rows) if rows.run().has_ranges() => rows.run().ranges_from(key).next(),
            Self::Run(_) | Self::Bottom(_) => None,
        }
    }

    fn cursor(&mut self) -> Option<&mut RunCursor<'a>> {
        match self {
            Self::Run(rows) => Some(rows),
            Self::Bottom(rows) => rows.current.as_mut(),
        }
    }

    fn is_parked(&mut self) -> bool {
        self.cursor().is_some_and(|rows| rows.is_parked())
    }

    fn load(&mut self) -> Result<()> {
        self.cursor().map_or(Ok(()), RunCursor::load)
    }

    fn park(&mut self) {
        self.cursor().into_iter().for_each(RunCursor::park);
    }

    fn advance(&mut self) -> Result<()> {
        match self {
            Self::Run(rows) => rows.advance(),
            Self::Bottom(rows) => rows.advance(),
        }
    }

    /// Moves forward to the first row whose key is at least `start`. Never moves backward.
    fn skip_to(&mut self, start: &[u8]) -> Result<()> {
        let is_behind = |source: &Self| source.key().is_some_and(|key| key < start);
        if is_behind(self) {
            self.load()?;
        }
        if is_behind(self) {
            match self {
                Self::Run(rows) => rows.move_to(start)?,
                Self::Bottom(rows) => rows.move_to(start)?,
            }
        }
        self.park();
        Ok(())
    }
}

/// A cursor over the runs of the bottom level.
pub(super) struct BottomCursor<'a> {
    runs: &'a [Run],
    /// The run after the current one.
    next: usize,
    current: Option<RunCursor<'a>>,
    fills_cache: bool,
}

impl<'a> BottomCursor<'a> {
    /// Returns a cursor at the first row of `runs` whose key is at least `start`.
    fn seek(runs: &'a [Run], start: &[u8], fills_cache: bool) -> Result<Self> {
        let mut cursor = Self { runs, next: 0, current: None, fills_cache };
        cursor.move_to(start)?;
        Ok(cursor)
    }

    fn move_to(&mut self, start: &[u8]) -> Result<()> {
        self.next = self.runs.partition_point(|run| *run.start <= *start).saturating_sub(1);
        self.open_next(start)
    }

    fn advance(&mut self) -> Result<()> {
        if let Some(rows) = &mut self.current {
            rows.advance()?;
        }
        self.settle()
    }

    /// Like [`RunCursor::skip_rows`].
    fn skip_rows(&mut self, most: u64, below: Option<&[u8]>) -> Result<u64> {
        let Some(rows) = &mut self.current else { return Ok(0) };
        let passed = rows.skip_rows(most, below)?;
        self.settle()?;
        Ok(passed)
    }

    fn open_next(&mut self, start: &[u8]) -> Result<()> {
        let run = self.runs.get(self.next);
        self.current = run.map(|run| RunCursor::seek_lazily(run, start, self.fills_cache)).transpose()?;
        self.next += 1;
        self.settle()
    }

    /// Opens the next run if the current one is exhausted.
    fn settle(&mut self) -> Result<()> {
        if self.current.as_ref().is_some_and(|rows| rows.key().is_none()) { self.open_next(&[]) } else { Ok(()) }
    }
}

/// A cursor over the merged rows of several sources.
pub(super) struct Merge<'a> {
    /// The sources, newest first.
    sources: Vec<Source<'a>>,
    /// The index of the source that has the current row, or `None` at the end.
    current: Option<usize>,
    /// The indexes of the other sources, in descending [`order`]. So choosing a row compares only a few keys, even among a hundred runs.
    waiting: Vec<usize>,
    /// The start of the next range tombstone of a newer source than the current one.
    next_range: Option<&'a [u8]>,
    /// The merge ends before this key.
    end: Option<Bytes>,
    /// Whether it ends early instead of loading a long key.
    avoids_long: bool,
}

impl<'a> Merge<'a> {
    /// Merges `sources`, which must be ordered newest first.
    pub(super) fn new(sources: Vec<Source<'a>>, end: Option<Bytes>) -> Result<Self> {
        Self::begin(sources, end, false)
    }

    fn begin(sources: Vec<Source<'a>>, end: Option<Bytes>, avoids_long: bool) -> Result<Self> {
        let waiting = Vec::from_iter(0..sources.len());
        let mut merge = Self { sources, current: None, waiting, next_range: None, end, avoids_long };
        merge.sort();
        merge.select()?;
        Ok(merge)
    }

    /// Merges a range of all runs of `levels`. It fills the block cache. If it `avoids_long`, it ends once it [is blocked](Self::is_blocked).
    pub(super) fn of_levels(levels: &'a Levels, range: &KeyRange, avoids_long: bool) -> Result<Self> {
        let start = &*range.start;
        let mut sources = Vec::with_capacity(levels.upper.len() + 2);
        for run in &levels.upper {
            sources.push(Source::run(run, start, true)?);
        }
        if !levels.bottom.is_empty() {
            sources.push(Source::Bottom(BottomCursor::seek(&levels.bottom, start, true)?));
        }
        Self::begin(sources, range.end.clone(), avoids_long)
    }

    /// Whether a source stands at a long key that may be before the end.
    pub(super) fn is_blocked(&mut self) -> bool {
        (0..self.sources.len()).any(|at| self.sources[at].is_parked() && self.is_before_end(at))
    }

    /// Returns the source that has the current row, or `None` at the end.
    pub(super) fn current(&self) -> Option<&Source<'a>> {
        self.current.map(|at| &self.sources[at])
    }

    /// Returns the current row of a merge of runs.
    pub(super) fn row(&self) -> Option<(&[u8], Payload<'_>)> {
        self.current().and_then(|row| row.key().zip(row.payload()))
    }

    /// Goes to the next row.
    pub(super) fn advance(&mut self) -> Result<()> {
        let Some(current) = self.current else { return Ok(()) };
        self.sources[current].advance()?;
        self.settle()
    }

    /// Selects a new current source if the one that just advanced no longer has the smallest key.
    fn settle(&mut self) -> Result<()> {
        let Some(current) = self.current else { return Ok(()) };
        let following = self.waiting.last().and_then(|at| self.sources[*at].key());
        let is_still_least = match self.sources[current].key() {
            Some(key) => {
                following.into_iter().chain(self.next_range).chain(self.end.as_deref()).all(|bound| key < bound)
            }
            None => false,
        };
        if is_still_least && !self.sources[current].is_parked() { Ok(()) } else { self.select() }
    }

    /// Skips between 1 and `most` rows, and returns their number. If `below` is given, only smaller keys are skipped.
    /// The current row must not be a tombstone. In a range where only the bottom level has rows, whole blocks are
    /// skipped.
    pub(super) fn skip_rows(&mut self, most: u64, below: Option<&[u8]>) -> Result<u64> {
        let Some(current) = self.current else { return Ok(0) };
        let (former, rest) = self.sources.split_at_mut(current);
        let Some((Source::Bottom(rows), older)) = rest.split_first_mut() else { return self.advance().map(|()| 1) };
        let following =
            self.waiting.last().and_then(|&at| if at < current { &former[at] } else { &older[at - current - 1] }.key());
        let bounds = [following, self.next_range, below, self.end.as_deref()];
        let passed = rows.skip_rows(most, bounds.into_iter().flatten().min())?;
        self.settle()?;
        Ok(passed)
    }

    /// Selects the first row that no range tombstone deletes.
    fn select(&mut self) -> Result<()> {
        loop {
            self.select_least()?;
            self.next_range = None;
            let Some((current, key)) = self.current.and_then(|at| Some((at, self.sources[at].key()?))) else {
                return Ok(());
            };
            let mut deleted = None;
            for (at, source) in self.sources[..current].iter().enumerate() {
                match source.range_from(key) {
                    Some((start, end)) if start <= key => deleted = deleted.or(Some((at, end))),
                    Some((start, _)) => self.next_range = Some(self.next_range.map_or(start, |next| next.min(start))),
                    None => {}
                }
            }
            let Some((newer, end)) = deleted else { return Ok(()) };
            self.sources[newer + 1..].iter_mut().try_for_each(|source| source.skip_to(end))?;
            self.waiting.extend(self.current.take());
            self.sort();
        }
    }

    /// Selects the source with the smallest key, and skips the shadowed rows with that key in older sources.
    fn select_least(&mut self) -> Result<()> {
        let former = self.current.take();
        if self.avoids_long && self.is_blocked() {
            return Ok(());
        }
        if let Some(former) = former {
            if self.waiting.last().is_some_and(|next| order(&self.sources, *next) < order(&self.sources, former)) {
                self.sources[former].park();
            }
            self.waiting.push(former);
            self.sort_in(self.waiting.len() - 1);
        }
        let Some(mut current) = self.waiting.pop().filter(|at| self.is_before_end(*at)) else { return Ok(()) };
        self.sources[current].load()?;
        let mut sorted = self.waiting.len();
        while let Some(&other) = self.waiting[..sorted].last()
            && self.sources[other].key().is_some_and(|bound| Some(bound) <= self.sources[current].key())
        {
            sorted -= 1;
            (current, self.waiting[sorted]) = self.contest(current, other)?;
        }
        (sorted..self.waiting.len()).for_each(|loser| self.sort_in(loser));
        self.current = Some(current).filter(|at| self.is_before_end(*at));
        Ok(())
    }

    /// Returns the source whose row comes first, and the other, which it parks. Of two rows with the same key, the older one is skipped.
    fn contest(&mut self, loaded: usize, other: usize) -> Result<(usize, usize)> {
        self.sources[other].load()?;
        let order = self.sources[loaded].key().cmp(&self.sources[other].key());
        let (winner, loser) = if order.then(loaded.cmp(&other)).is_lt() { (loaded, other) } else { (other, loaded) };
        if order.is_eq() {
            self.sources[loser].advance()?;
        }
        self.sources[loser].park();
        Ok((winner, loser))
    }

    fn is_before_end(&self, source: usize) -> bool {
        self.sources[source].key().is_some_and(|key| self.end.as_deref().is_none_or(|end| key < end))
    }

    fn sort(&mut self) {
        self.waiting.sort_unstable_by_key(|at| Reverse(order(&self.sources, *at)));
    }

    /// Moves the waiting source at `place` to its place among those before it, which are in order.
    fn sort_in(&mut self, place: usize) {
        let own = order(&self.sources, self.waiting[place]);
        let to = self.waiting[..place].partition_point(|other| order(&self.sources, *other) > own);
        self.waiting[to..=place].rotate_right(1);
    }
}

/// Orders sources by their keys or bounds, and then from the newest to the oldest. Those that have ended come last.
fn order<'s>(sources: &'s [Source<'_>], at: usize) -> (bool, Option<&'s [u8]>, usize) {
    let key = sources[at].key();
    (key.is_none(), key, at)
}
