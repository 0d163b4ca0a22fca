//! Puts values in place, for an engine's writer. Its tree always has clones, because each commit publishes one.
//!
//! Clones that are changed in this way must not be changed at the same time.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::Relaxed},
};

use super::{
    Tree,
    hints::{Hints, Place},
    latch::{AsOf, Latched},
    node::Node,
    undo::{Declined, UndoLog},
};

/// The room in the next log for each branch that was copied because the last one was new: that of some fifty records.
const LOG_BYTES_PER_COPY: usize = 8 << 10;

/// What the clones of a tree share beside their nodes.
pub(super) struct Overwrites {
    pub(super) log: UndoLog,
    hints: Arc<Hints>,
    /// The overwrites that had to copy their path because this log was new.
    copies: AtomicUsize,
}

impl Tree {
    pub(super) fn as_of(&self) -> AsOf<'_> {
        AsOf(self.version, self.overwrites.as_ref().map(|overwrites| &overwrites.log))
    }

    /// Calls `read` with a leaf and a slot that may have the key, until it returns something. A later lookup or [`Tree::put`] of the key
    /// needs no search.
    #[inline]
    pub(super) fn find<T>(&self, key: &[u8], mut read: impl FnMut(&Latched, usize) -> Option<T>) -> Option<T> {
        if let (Some(overwrites), Node::Branch(root)) = (&self.overwrites, &self.root) {
            return overwrites.hints.of(key).find(root, key, |Place { leaf, slot, .. }| read(leaf, slot));
        }
        let leaf = self.leaf(key);
        let slot = leaf.newest().leaf.cells().search(key).ok()?;
        read(leaf, slot)
    }

    /// As [`Tree::insert`]. An inline value usually costs no copy of a node.
    pub(crate) fn put(&mut self, key: &[u8], value: &[u8]) -> Option<usize> {
        self.catch_up();
        match self.put_in_place(key, value) {
            Ok(former_bytes) => {
                self.version += 1;
                return former_bytes;
            }
            Err(Declined::LogFull) => {
                self.version += 1;
                let log = UndoLog::new(self.version, self.next_log_bytes());
                let kept =
                    self.overwrites.as_ref().map(|last| &last.hints).filter(|it| it.suffice_for(self.memory_bytes));
                let hints = kept.cloned().unwrap_or_else(|| Arc::new(Hints::new(self.memory_bytes)));
                self.overwrites = Some(Arc::new(Overwrites { log, hints, copies: 0.into() }));
            }
            Err(Declined::Otherwise) => {}
        }
        self.insert(key, Some(value))
    }

    /// A large log costs memory, and saves copies only if the overwrites are spread over many branches.
    pub(super) fn next_log_bytes(&self) -> usize {
        let copies = self.overwrites.as_ref().map_or(0, |overwrites| overwrites.copies.load(Relaxed));
        let [min, max] = self.bounds.undo_bytes;
        copies.saturating_mul(LOG_BYTES_PER_COPY).clamp(min, max)
    }

    fn put_in_place(&mut self, key: &[u8], value: &[u8]) -> Result<Option<usize>, Declined> {
        let (Node::Branch(root), true) = (&self.root, value.len() <= self.bounds.inline_bytes) else {
            return Err(Declined::Otherwise);
        };
        let overwrites = self.overwrites.as_deref().filter(|it| it.hints.suffice_for(self.memory_bytes));
        let Overwrites { log, hints, copies } = overwrites.ok_or(Declined::LogFull)?;
        let hint = hints.of(key);
        let has_key = |place: &Place<'_>| place.leaf.newest().leaf.cells().has(place.slot, key);
        let place = hint.follow(root).filter(has_key).unwrap_or_else(|| hint.search(root, key));
        if place.parent.log_base != log.base {
            copies.fetch_add(has_key(&place).into(), Relaxed);
            return Err(Declined::Otherwise);
        }
        place.leaf.put((place.slot, key), value, log, self.bounds, &mut self.memory_bytes)
    }

    /// Makes an older clone the newest, as after a rollback. It gets its own copies of the leaves that were changed in place since it
    /// was made, with its own rows. Every change begins with this.
    #[inline]
    pub(crate) fn catch_up(&mut self) {
        if self.overwrites.as_ref().is_some_and(|overwrites| overwrites.log.newest() != self.version) {
            self.restore(&self.clone());
        }
    }

    #[cold]
    fn restore(&mut self, old: &Self) {
        let AsOf(version, Some(log)) = old.as_of() else { return };
        self.version = log.newest();
        let keys: Vec<_> = log.since(version).all().map(|record| record.key.to_vec()).collect();
        keys.iter().for_each(|key| self.root.restore(key, old.as_of(), self.bounds));
    }
}
