//! Finds the next live row after a long sequence of tombstones in the in-memory layers.
//!
//! A tenant that uses its keys as a queue leaves a tombstone for each consumed row until the next checkpoint. Every
//! scan that starts before them would have to skip them all. This module visits them only once:
//!
//! 1. For each leaf of a layer's tree, it checks whether the leaf's tombstones shadow all rows of the layers below.
//! 2. It marks a leaf without live rows as cleared, and later whole branches. The next scan skips a cleared subtree in
//!    one step.
//! 3. During a checkpoint there are two layers. The active layer is then checked against the frozen layer and the LSM
//!    tree together.
//!
//! The rows below a layer never change during the layer's lifetime, because a checkpoint only moves the frozen layer
//! into the LSM tree. So a mark is valid in every view that shares the leaf. For the same reason the layers' range tombstones
//! are ignored here: an older view may lack them. The scan skips the rows that they hide.

use super::Layers;
use crate::{
    disk::lsm::{Levels, LevelsScan},
    engine::{Bytes, KeyRange, Result},
    tree::{Part, Tree},
};

/// Returns the smallest live key in `range`.
pub(super) fn next_live(layers: &Layers, range: &KeyRange) -> Result<Option<Bytes>> {
    let levels = LevelsRows::new(&layers.levels, range);
    let active = &layers.active.changes;
    match &layers.frozen {
        Some(frozen) => Overlay(active, Overlay(&frozen.changes, levels)).next_live(range),
        None => Overlay(active, levels).next_live(range),
    }
}

/// A source of live rows. Successive calls must ask for ascending ranges.
trait Rows {
    /// Returns the smallest live key in `range`.
    fn next_live(&mut self, range: &KeyRange) -> Result<Option<Bytes>>;
}

/// The live rows of the LSM tree.
struct LevelsRows<'a> {
    levels: &'a Levels,
    rows: LevelsScan<'a>,
}

impl<'a> LevelsRows<'a> {
    fn new(levels: &'a Levels, range: &KeyRange) -> Self {
        Self { levels, rows: levels.scan(&KeyRange { start: range.start.clone(), end: None }) }
    }

    fn comes_before(&mut self, key: &[u8]) -> bool {
        matches!(self.rows.peek(), Some(Ok((next, _))) if **next < *key)
    }
}

impl Rows for LevelsRows<'_> {
    fn next_live(&mut self, range: &KeyRange) -> Result<Option<Bytes>> {
        // The wanted row is usually the next one, so try one step before seeking.
        if self.comes_before(&range.start) {
            drop(self.rows.next());
        }
        if self.comes_before(&range.start) {
            *self = Self::new(self.levels, range);
        }
        match self.rows.peek() {
            Some(Ok((key, _))) => Ok(range.end.as_ref().is_none_or(|end| key < end).then(|| key.clone())),
            Some(Err(_)) => self.rows.next().transpose().map(|_| None),
            None => Ok(None),
        }
    }
}

/// A layer's changes on top of the rows below it.
struct Overlay<'a, R>(&'a Tree, R);

impl<R: Rows> Rows for Overlay<'_, R> {
    fn next_live(&mut self, range: &KeyRange) -> Result<Option<Bytes>> {
        let mut rest = range.clone();
        while !rest.is_empty() {
            let part = self.0.part(&rest.start);
            if !part.is_cleared() {
                if let Some(key) = self.next_live_of(&part, &rest.start)? {
                    return Ok(range.end.as_ref().is_none_or(|end| key < *end).then_some(key));
                }
                if *rest.start <= *part.start {
                    self.0.note_cleared(&rest.start);
                }
            }
            let Some(end) = part.end else { break };
            rest.start = end;
        }
        Ok(None)
    }
}

impl<R: Rows> Overlay<'_, R> {
    /// Returns the smallest live key of `part` that is at least `start`.
    fn next_live_of(&mut self, part: &Part, start: &Bytes) -> Result<Option<Bytes>> {
        let own = part.first_value(start);
        let mut below = KeyRange { start: start.clone(), end: own.clone().or_else(|| part.end.clone()) };
        while let Some(key) = self.1.next_live(&below)? {
            if !part.removes(&key) {
                return Ok(Some(key));
            }
            below.start = [&*key, &[0]].concat().into();
        }
        Ok(own)
    }
}

#[cfg(test)]
mod tests;
