//! The engine of the cache group, which keeps the map in memory only.
//!
//! 1. The published map is a copy-on-write tree (`tree.rs`), whose clones share all nodes.
//! 2. A transaction changes its own clone, and publishes it at commit.
//! 3. A view is a reference to the map that was published when the view was taken.

mod former;

use std::sync::{Arc, Mutex, PoisonError, Weak};

use arc_swap::ArcSwap;

use self::former::FormerRows;
use crate::{
    engine::{Backlog, Bytes, Engine, Error, KeyRange, Pause, Read, Result, Row, Snapshot, Staged, Transaction, View},
    movable_lock::{MovableGuard, MovableLock},
    tree::{Change, Mark, Tree},
};

/// An ordered map in memory.
#[derive(Debug, Default)]
pub struct MemoryEngine {
    published: Arc<ArcSwap<Tree>>,
    snapshots: Mutex<Vec<Weak<FormerRows>>>,
    writer: MovableLock,
}

impl MemoryEngine {
    /// An empty map.
    pub fn new() -> Self {
        Self::default()
    }

    /// The snapshots that are still in use.
    fn snapshots(&self) -> Vec<Arc<FormerRows>> {
        let (mut all, mut alive) = (self.snapshots.lock().unwrap_or_else(PoisonError::into_inner), Vec::new());
        all.retain(|snapshot| snapshot.upgrade().map(|snapshot| alive.push(snapshot)).is_some());
        alive
    }
}

impl Engine for MemoryEngine {
    type View = MemoryView;
    type Transaction<'a> = MemoryTransaction<'a>;

    fn view(&self) -> MemoryView {
        MemoryView { rows: self.published.load_full() }
    }

    fn begin(&self) -> MemoryTransaction<'_> {
        let guard = self.writer.take();
        MemoryTransaction {
            rows: Tree::clone(&self.published.load()),
            published: &self.published,
            snapshots: self.snapshots(),
            _guard: guard,
        }
    }

    fn replace<E: From<Error>>(
        &self,
        rows: impl Iterator<Item = std::result::Result<Row, E>>,
    ) -> std::result::Result<(), E> {
        Ok(self.adopt(self.stage(rows)?)?)
    }

    fn adopt(&self, rows: Staged) -> Result<()> {
        let _guard = self.writer.take();
        self.snapshots().iter().for_each(|snapshot| snapshot.abandon());
        self.published.store(Arc::new(rows.content::<Tree>().clone()));
        Ok(())
    }

    fn snapshot(&self) -> Arc<dyn Snapshot> {
        let (_guard, snapshot) = (self.writer.take(), Arc::new(FormerRows::new(self.published.clone())));
        self.snapshots.lock().unwrap_or_else(PoisonError::into_inner).push(Arc::downgrade(&snapshot));
        snapshot
    }

    fn memory_bytes(&self) -> u64 {
        self.published.load().memory_bytes() as u64
    }

    fn checkpoint_when(&self, ready: impl FnOnce(&MemoryView) -> Result<()>, _: Pause<'_>) -> Result<MemoryView> {
        let view = self.view();
        ready(&view)?;
        Ok(view)
    }

    fn checkpointed(&self) -> MemoryView {
        self.view()
    }

    fn backlog(&self) -> Backlog {
        Backlog::default()
    }
}

/// A view of a [`MemoryEngine`].
#[derive(Clone, Debug)]
pub struct MemoryView {
    rows: Arc<Tree>,
}

impl MemoryView {
    /// For each fraction between 0 and 1, a key of `range` that has about this part of the range's rows before it. The key need not exist.
    pub fn keys_at(&self, range: &KeyRange, fractions: impl Iterator<Item = f64>) -> impl Iterator<Item = Bytes> {
        let first = self.rows.position_of(&range.start);
        let span = range.end.as_ref().map_or(1.0, |end| self.rows.position_of(end)) - first;
        let is_within = |key: &Bytes| *key >= range.start && range.end.as_ref().is_none_or(|end| key < end);
        let key_at = move |fraction: f64| self.rows.key_at(first + span * fraction).filter(is_within);
        fractions.map(move |fraction| key_at(fraction).unwrap_or_else(|| range.start.clone()))
    }
}

impl Read for MemoryView {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>> {
        Ok(self.rows.get(key).flatten())
    }

    fn scan(&self, range: KeyRange) -> impl Iterator<Item = Result<Row>> + Send + '_ {
        scan(&self.rows, &range)
    }
}

impl View for MemoryView {
    fn visit(&self, key: &[u8], visit: &mut dyn FnMut(&[u8])) -> Result<()> {
        self.rows.visit(key, visit);
        Ok(())
    }

    fn keys(&self, range: KeyRange, offset: u64) -> impl Iterator<Item = Result<Bytes>> + Send + '_ {
        let mut rows = self.rows.range(&range);
        rows.skip_rows(offset);
        std::iter::from_fn(move || rows.next_key().map(Ok))
    }
}

/// The open transaction of a [`MemoryEngine`].
#[derive(Debug)]
pub struct MemoryTransaction<'a> {
    rows: Tree,
    published: &'a ArcSwap<Tree>,
    snapshots: Vec<Arc<FormerRows>>,
    _guard: MovableGuard<'a>,
}

impl MemoryTransaction<'_> {
    /// The rows, for a change of these keys.
    #[inline]
    fn rows_to_change<K: AsRef<[u8]>>(&mut self, keys: &[K]) -> &mut Tree {
        for snapshot in &self.snapshots {
            keys.iter().for_each(|key| snapshot.save(key.as_ref()));
        }
        &mut self.rows
    }
}

/// A savepoint of a [`MemoryTransaction`].
#[derive(Debug)]
pub struct MemorySavepoint(Tree);

impl Read for MemoryTransaction<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>> {
        Ok(self.rows.get(key).flatten())
    }

    fn scan(&self, range: KeyRange) -> impl Iterator<Item = Result<Row>> + Send + '_ {
        scan(&self.rows, &range)
    }
}

impl Transaction for MemoryTransaction<'_> {
    type Savepoint = MemorySavepoint;

    fn put(&mut self, key: &[u8], value: &[u8]) {
        self.rows_to_change(&[key]).put(key, value);
    }

    fn put_empty_sorted<K: AsRef<[u8]>>(&mut self, keys: &[K]) {
        self.rows_to_change(keys).mark_sorted(keys, Mark::Empty);
    }

    fn delete(&mut self, key: &[u8]) {
        self.rows_to_change(&[key]).remove(key);
    }

    fn delete_sorted<K: AsRef<[u8]>>(&mut self, keys: &[K]) {
        self.rows_to_change(keys).remove_sorted(keys);
    }

    fn savepoint(&self) -> MemorySavepoint {
        MemorySavepoint(self.rows.clone())
    }

    fn rollback(&mut self, savepoint: MemorySavepoint) {
        self.rows = savepoint.0;
        self.rows.catch_up();
    }

    fn commit(self) -> Result<()> {
        self.published.store(Arc::new(self.rows));
        Ok(())
    }
}

fn scan<'a>(rows: &'a Tree, range: &KeyRange) -> impl Iterator<Item = Result<Row>> + Send + use<'a> {
    rows.range(range).map(to_row)
}

fn to_row((key, value): (Bytes, Change)) -> Result<Row> {
    Ok((key, value.expect("a map of its own has nothing below to hide")))
}
