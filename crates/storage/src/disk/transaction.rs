//! The writer's transaction: a private clone of the active layer, on top of the layers that were published when it
//! began.

use std::sync::Arc;

use super::{
    DiskEngine, durable,
    layers::{DiskView, Layer, Layers},
    lsm::ranges::RANGE_ROWS_MIN,
};
use crate::{
    engine::{Bytes, KeyRange, Prefetched, Read, Result, Row, Transaction},
    movable_lock::MovableGuard,
    tree::Mark,
};

/// Adjacent keys are deleted one by one if the layer has so many range tombstones, or if their bounds are longer. Ranges stay in memory.
const RANGES_MAX: usize = 64;
const BOUND_BYTES_MAX: usize = 1 << 10;

/// The open transaction of a [`DiskEngine`].
#[derive(Debug)]
pub struct DiskTransaction<'a> {
    engine: &'a DiskEngine,
    layers: Layers,
    /// Prefetched rows of the LSM tree, which spare the transaction a lookup.
    ahead: Option<Prefetched<DiskView>>,
    _guard: MovableGuard<'a>,
}

/// A savepoint of a [`DiskTransaction`].
#[derive(Debug)]
pub struct DiskSavepoint(Layer);

impl<'a> DiskTransaction<'a> {
    pub(super) fn new(engine: &'a DiskEngine, guard: MovableGuard<'a>, ahead: Option<Prefetched<DiskView>>) -> Self {
        // Publishing layers requires the writer's lock, which this transaction holds, so they cannot change before the
        // commit.
        let layers = Layers::clone(&engine.published.load());
        let ahead = ahead.filter(|ahead| ahead.durable().shows_only(&layers.levels));
        Self { engine, layers, ahead, _guard: guard }
    }
}

impl Read for DiskTransaction<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>> {
        if let Some(change) = self.layers.change(key) {
            return Ok(change);
        }
        match self.ahead.as_ref().and_then(|ahead| ahead.get(key)) {
            Some(value) => Ok(value.clone()),
            None => self.layers.levels.get(key),
        }
    }

    fn scan(&self, range: KeyRange) -> impl Iterator<Item = Result<Row>> + Send + '_ {
        self.layers.scan(&range)
    }
}

impl Transaction for DiskTransaction<'_> {
    type Savepoint = DiskSavepoint;

    fn prefetch(&mut self, keys: impl Iterator<Item = Vec<u8>>, bytes_max: usize) -> Result<()> {
        if !self.engine.options.is_large(&self.layers.levels) {
            return Ok(());
        }
        let levels = DiskView(Arc::new(durable(self.layers.levels.clone())));
        let unchanged = keys.filter(|key| self.layers.change(key).is_none());
        self.ahead = Some(Prefetched::look_up(levels, unchanged, bytes_max)?);
        Ok(())
    }

    fn put(&mut self, key: &[u8], value: &[u8]) {
        self.layers.active.set(key, Some(value));
    }

    fn put_empty_sorted<K: AsRef<[u8]>>(&mut self, keys: &[K]) {
        self.layers.active.mark_sorted(keys, Mark::Empty);
    }

    fn delete(&mut self, key: &[u8]) {
        self.layers.active.set(key, None);
    }

    fn delete_sorted<K: AsRef<[u8]>>(&mut self, keys: &[K]) {
        self.layers.active.mark_sorted(keys, Mark::Removed);
    }

    fn delete_adjacent<K: AsRef<[u8]>>(&mut self, start: &[u8], keys: &[K]) {
        let is_worth_range = |last: &&[u8]| {
            keys.len() >= RANGE_ROWS_MIN
                && start.len().max(last.len()) <= BOUND_BYTES_MAX
                && self.layers.active.ranges_from(&[]).len() < RANGES_MAX
        };
        match keys.last().map(K::as_ref).filter(is_worth_range) {
            Some(last) => self.layers.active.remove_range(start, &[last, &[0]].concat()),
            None => self.delete_sorted(keys),
        }
    }

    fn delete_range(&mut self, start: &[u8], end: &[u8]) -> Result<()> {
        let range = KeyRange { start: start.into(), end: Some(end.into()) };
        let first: Vec<Bytes> = self.layers.keys(&range, 0).take(RANGE_ROWS_MIN).collect::<Result<_>>()?;
        match first.len() {
            RANGE_ROWS_MIN => self.layers.active.remove_range(start, end),
            _ => self.delete_sorted(&first),
        }
        Ok(())
    }

    fn savepoint(&self) -> DiskSavepoint {
        DiskSavepoint(self.layers.active.clone())
    }

    fn rollback(&mut self, savepoint: DiskSavepoint) {
        self.layers.active.roll_back(savepoint.0);
    }

    fn commit(self) -> Result<()> {
        self.engine.published.store(Arc::new(self.layers));
        Ok(())
    }
}
