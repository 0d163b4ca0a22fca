//! A leaf in its parent, where the writer can overwrite a value while clones of the tree share both.
//!
//! The writer holds the latch for the change of one row, never for a transaction. If a reader holds it, the writer copies the leaf
//! instead of waiting. Only inline values are changed here, so all clones agree on the leaf's keys and tombstones.

use std::sync::{PoisonError, RwLock, RwLockReadGuard};

use super::{
    Bounds, Change,
    leaf::Leaf,
    undo::{Declined, Later, Record, UndoLog},
};

/// A leaf is copied after so many overwrites, which bounds the records that an old clone follows.
const OVERWRITES_MAX: u8 = 128;

#[derive(Debug, Default)]
pub(super) struct Latched(RwLock<Newest>);

/// A leaf with all overwrites.
#[derive(Clone, Debug, Default)]
pub(super) struct Newest {
    pub(super) leaf: Leaf,
    /// The [version](super::undo) of the last overwrite.
    version: u64,
    overwrites: u8,
}

/// The version of a clone, and the log of the overwrites after it.
#[derive(Clone, Copy)]
pub(super) struct AsOf<'a>(pub(super) u64, pub(super) Option<&'a UndoLog>);

impl<'a> AsOf<'a> {
    fn later(self) -> Later<'a> {
        self.1.expect("a tree without a log shares no leaf that is overwritten").since(self.0)
    }
}

impl Latched {
    pub(super) fn new(leaf: Leaf) -> Self {
        Self(RwLock::new(Newest { leaf, version: 0, overwrites: 0 }))
    }

    #[inline]
    pub(super) fn newest(&self) -> RwLockReadGuard<'_, Newest> {
        self.0.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// The leaf, for any change. No clone shares it, so none needs its earlier overwrites.
    pub(super) fn get_mut(&mut self) -> &mut Leaf {
        let newest = self.0.get_mut().unwrap_or_else(PoisonError::into_inner);
        (newest.version, newest.overwrites) = (0, 0);
        &mut newest.leaf
    }

    /// The row at `slot`, if it has `key`.
    #[inline]
    pub(super) fn get(&self, as_of: AsOf<'_>, (slot, key): (usize, &[u8])) -> Option<Change> {
        let Newest { leaf, version, .. } = &*self.newest();
        leaf.cells().has(slot, key).then_some(())?;
        if *version > as_of.0
            && let Some(record) = as_of.later().of_leaf(*version).filter(|record| record.slot == slot).last()
        {
            return Some(Some(record.value.into()));
        }
        Some(leaf.change(leaf.cells(), slot))
    }

    /// As [`Tree::visit`](super::Tree::visit).
    pub(super) fn visit(&self, as_of: AsOf<'_>, (slot, key): (usize, &[u8]), visit: &mut dyn FnMut(&[u8])) -> bool {
        let Newest { leaf, version, .. } = &*self.newest();
        if !leaf.cells().has(slot, key) {
            return false;
        }
        let later = (*version > as_of.0).then(|| as_of.later());
        let record =
            later.as_ref().and_then(|later| later.of_leaf(*version).filter(|record| record.slot == slot).last());
        if let Some(value) = record.map(|record| record.value).or_else(|| leaf.value(slot)) {
            visit(value);
        }
        true
    }

    /// All rows. Later overwrites do not change the result.
    pub(super) fn rows(&self, as_of: AsOf<'_>, bounds: &Bounds) -> Leaf {
        let Newest { mut leaf, version, .. } = self.newest().clone();
        if version > as_of.0 {
            for Record { key, value, slot, .. } in as_of.later().of_leaf(version) {
                leaf.put(Ok(slot), key, Some(value), bounds);
            }
        }
        leaf
    }

    /// Overwrites the row at `slot`, if it has `key`. Returns the length of the former value.
    pub(super) fn overwrite(
        &self,
        (slot, key): (usize, &[u8]),
        value: &[u8],
        log: &UndoLog,
        bounds: &Bounds,
    ) -> Result<usize, Declined> {
        let Newest { leaf, version, overwrites } = &mut *self.0.try_write().map_err(|_| Declined::Otherwise)?;
        if *overwrites == OVERWRITES_MAX || !leaf.cells().has(slot, key) {
            return Err(Declined::Otherwise);
        }
        let fits = |former: &&[u8]| leaf.bytes() - former.len() + value.len() <= bounds.leaf_bytes;
        let former = leaf.inline(slot).filter(fits).ok_or(Declined::Otherwise)?;
        *version = log.push(Record { key, value: former, slot, previous: *version })?;
        *overwrites += 1;
        let former_bytes = former.len();
        leaf.put(Ok(slot), key, Some(value), bounds);
        Ok(former_bytes)
    }
}

impl Clone for Latched {
    fn clone(&self) -> Self {
        Self(RwLock::new(self.newest().clone()))
    }
}
