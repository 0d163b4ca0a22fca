//! A leaf in its parent, where the writer can put a value while clones of the tree share both.
//!
//! The writer holds the latch for the change of one row, never for a transaction. If a reader holds it, the writer copies the leaf
//! instead of waiting. Only inline values are put here, and only in a leaf that has a value. So all clones agree on its tombstones, and
//! none takes it for [cleared](super::cleared).

use std::sync::{PoisonError, RwLock, RwLockReadGuard};

use super::{
    Bounds, Change,
    leaf::Leaf,
    undo::{Declined, Later, Record, UndoLog},
};

/// A leaf is copied after so many changes, which bounds the records that an old clone follows.
const CHANGES_MAX: u8 = 128;

#[derive(Debug, Default)]
pub(super) struct Latched(RwLock<Newest>);

/// A leaf with all changes.
#[derive(Clone, Debug, Default)]
pub(super) struct Newest {
    pub(super) leaf: Leaf,
    /// The [version](super::undo) of the last change in place.
    version: u64,
    changes: u8,
}

/// The version of a clone, and the log of the changes after it.
#[derive(Clone, Copy)]
pub(super) struct AsOf<'a>(pub(super) u64, pub(super) Option<&'a UndoLog>);

impl<'a> AsOf<'a> {
    fn later(self) -> Later<'a> {
        self.1.expect("a tree without a log shares no leaf that is changed").since(self.0)
    }
}

impl Latched {
    pub(super) fn new(leaf: Leaf) -> Self {
        Self(RwLock::new(Newest { leaf, version: 0, changes: 0 }))
    }

    #[inline]
    pub(super) fn newest(&self) -> RwLockReadGuard<'_, Newest> {
        self.0.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// The leaf, for any change. No clone shares it, so none needs its earlier changes.
    pub(super) fn get_mut(&mut self) -> &mut Leaf {
        let newest = self.0.get_mut().unwrap_or_else(PoisonError::into_inner);
        (newest.version, newest.changes) = (0, 0);
        &mut newest.leaf
    }

    /// The row at `slot`, if it has `key`.
    #[inline]
    pub(super) fn get(&self, as_of: AsOf<'_>, (slot, key): (usize, &[u8])) -> Option<Change> {
        let Newest { leaf, version, .. } = &*self.newest();
        leaf.cells().has(slot, key).then_some(())?;
        if *version > as_of.0
            && let Some(record) = as_of.later().of_row(*version, slot)
        {
            return record.value.map(|value| Some(value.into()));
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
        let value = match later.as_ref().and_then(|later| later.of_row(*version, slot)) {
            Some(Record { value: None, .. }) => return false,
            Some(record) => record.value,
            None => leaf.value(slot),
        };
        value.into_iter().for_each(visit);
        true
    }

    /// All rows. Later changes do not change the result.
    pub(super) fn rows(&self, as_of: AsOf<'_>, bounds: &Bounds) -> Leaf {
        let Newest { mut leaf, version, .. } = self.newest().clone();
        if version > as_of.0 {
            for Record { key, value, slot, .. } in as_of.later().of_leaf(version) {
                match value {
                    Some(_) => leaf.put(Ok(slot), key, value, bounds),
                    None => leaf = leaf.without(slot..slot + 1),
                }
            }
        }
        leaf
    }

    /// Puts an inline value at `key`, which belongs in this leaf and may be at `slot`. Returns the length of the former value.
    pub(super) fn put(
        &self,
        (slot, key): (usize, &[u8]),
        value: &[u8],
        log: &UndoLog,
        bounds: &Bounds,
        tally: &mut usize,
    ) -> Result<Option<usize>, Declined> {
        let Newest { leaf, version, changes } = &mut *self.0.try_write().map_err(|_| Declined::Otherwise)?;
        if *changes == CHANGES_MAX {
            return Err(Declined::Otherwise);
        }
        let at = if leaf.cells().has(slot, key) { Ok(slot) } else { leaf.cells().search(key) };
        let fits = |former: &&[u8]| leaf.bytes() - former.len() + value.len() <= bounds.leaf_bytes;
        let (slot, former) = match at {
            Ok(slot) => (slot, Some(leaf.inline(slot).filter(fits).ok_or(Declined::Otherwise)?)),
            Err(slot) if leaf.has_room(key, value, bounds) && leaf.has_value() => (slot, None),
            Err(_) => return Err(Declined::Otherwise),
        };
        *version = log.push(Record { key, value: former, slot, previous: *version })?;
        *changes += 1;
        let (former_bytes, before) = (former.map(<[u8]>::len), leaf.bytes());
        leaf.put(at, key, Some(value), bounds);
        *tally = *tally + leaf.bytes() - before;
        Ok(former_bytes)
    }
}

impl Clone for Latched {
    fn clone(&self) -> Self {
        Self(RwLock::new(self.newest().clone()))
    }
}
