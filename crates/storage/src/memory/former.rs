//! A snapshot of the memory engine, which takes memory only for the rows that change.
//!
//! A view would keep a whole leaf for each changed row, and so soon a second copy of the map. Instead, the writer saves each row before its
//! first change. The snapshot is the newest map with those former rows on top.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use arc_swap::ArcSwap;

use crate::{
    Overlay,
    engine::{Error, KeyRange, Result, Row, Snapshot},
    tree::Tree,
};

#[derive(Debug)]
pub(super) struct FormerRows {
    newest: Arc<ArcSwap<Tree>>,
    /// `None` once the snapshot is abandoned.
    saved: Mutex<Option<Overlay>>,
}

impl FormerRows {
    pub(super) fn new(newest: Arc<ArcSwap<Tree>>) -> Self {
        Self { newest, saved: Some(Overlay::default()).into() }
    }

    /// Saves the committed row at `key`, or its absence, unless an earlier change has done so.
    #[cold]
    pub(super) fn save(&self, key: &[u8]) {
        if let Some(saved) = self.saved().as_mut().filter(|saved| !saved.visit(key, &mut |_| ())) {
            saved.change(key, self.newest.load().get(key).flatten().as_deref());
        }
    }

    fn saved(&self) -> MutexGuard<'_, Option<Overlay>> {
        self.saved.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Snapshot for FormerRows {
    fn visit_rows(&self, range: KeyRange, visit: &mut dyn FnMut(Row) -> bool) -> Result<()> {
        // In this order, the saved rows cover every change that the map shows.
        let newest = self.newest.load_full();
        let saved = self.saved().clone().ok_or(Error::Cancelled)?;
        _ = saved.scan(&range, super::scan(&newest, &range)).flatten().all(visit);
        Ok(())
    }

    fn retained_bytes(&self) -> u64 {
        self.saved().as_ref().map_or(0, |saved| saved.memory_bytes() as u64)
    }

    fn abandon(&self) {
        self.saved().take();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Engine, Transaction, memory::MemoryEngine};

    fn rows(snapshot: &dyn Snapshot) -> Result<Vec<Row>> {
        let mut rows = Vec::new();
        snapshot.visit_rows(KeyRange::prefix(&[]), &mut |row| {
            rows.push(row);
            true
        })?;
        Ok(rows)
    }

    #[test]
    fn a_snapshot_outlasts_every_kind_of_change_and_keeps_only_the_changed_rows() {
        let engine = MemoryEngine::new();
        let row = |number: u32| (number.to_be_bytes().into(), [1; 100].into());
        engine.replace((0..40_000).step_by(2).map(row).map(Ok::<_, crate::Error>)).unwrap();
        let (snapshot, expected) = (engine.snapshot(), rows(&engine.view()).unwrap());
        for first in (0..80_000_u32).step_by(200) {
            let (key, mut transaction) = (|offset: u32| (first % 40_000 + offset).to_be_bytes(), engine.begin());
            transaction.put(&key(0), &[first as u8; 100]);
            transaction.put(&key(1), b"new");
            transaction.delete(&key(40));
            transaction.delete_sorted(&[key(80), key(81)]);
            transaction.put_empty_sorted(&[key(120), key(121)]);
            let savepoint = transaction.savepoint();
            transaction.put(&key(160), b"undone");
            transaction.rollback(savepoint);
            transaction.commit().unwrap();
        }
        assert!(rows(&*snapshot).unwrap() == expected);
        assert!(snapshot.retained_bytes() < engine.memory_bytes() / 10);

        engine.replace([row(0)].into_iter().map(Ok::<_, crate::Error>)).unwrap();
        assert!(matches!(rows(&*snapshot), Err(Error::Cancelled)));
    }
}
