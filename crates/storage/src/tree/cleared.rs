//! Marks the children of a branch that are *cleared*: a scan found no live key in their key range, either in this tree
//! or in the layers below it.
//!
//! Readers set marks in nodes that they share with the writer's newer trees. A mark stays valid for the node's
//! lifetime, because the layers below a tree never change, and a write clears the marks on its path.

use std::{
    ops::Range,
    sync::atomic::{AtomicU64, Ordering},
};

/// One bit for each child. Children after the 64th are never marked.
#[derive(Debug, Default)]
pub(super) struct Cleared(AtomicU64);

impl Cleared {
    /// Marks the child at `slot` as cleared.
    pub(super) fn note(&self, slot: usize) {
        self.0.fetch_or(bits(slot..slot + 1), Ordering::Relaxed);
    }

    /// Whether all children at `slots` are cleared.
    pub(super) fn has(&self, slots: Range<usize>) -> bool {
        slots.end <= u64::BITS as usize && bits(slots.clone()) & !self.bits() == 0
    }

    /// Whether no child is marked.
    pub(super) fn is_empty(&self) -> bool {
        self.bits() == 0
    }

    /// Removes the mark of the child at `slot`.
    pub(super) fn forget(&mut self, slot: usize) {
        *self.0.get_mut() &= !bits(slot..slot + 1);
    }

    /// Shifts the marks to account for `count` new, unmarked children at `slot`.
    pub(super) fn insert_unmarked(&mut self, slot: usize, count: usize) {
        let before = bits(0..slot);
        let behind = (self.bits() & !before).checked_shl(count as u32).unwrap_or(0);
        *self.0.get_mut() = (self.bits() & before) | behind;
    }

    /// Returns the marks of the children at `slots`, which are split off into a new branch.
    pub(super) fn part(&self, slots: Range<usize>) -> Self {
        Self(AtomicU64::new((self.bits() & bits(slots.clone())).checked_shr(slots.start as u32).unwrap_or(0)))
    }

    fn bits(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

impl Clone for Cleared {
    fn clone(&self) -> Self {
        Self(AtomicU64::new(self.bits()))
    }
}

fn bits(slots: Range<usize>) -> u64 {
    let below = |slot: usize| 1_u64.checked_shl(slot as u32).map_or(u64::MAX, |bit| bit - 1);
    below(slots.end) & !below(slots.start)
}
