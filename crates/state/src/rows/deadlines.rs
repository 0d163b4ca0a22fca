//! Buffers a transaction's changes to the deadline index.
//!
//! Keys that are written together usually expire together, so their index rows are adjacent. An engine writes adjacent
//! rows much faster in one call than one by one. So changes are queued until the index is read or the transaction
//! commits. The state's hash is updated immediately.

use storage::{Bytes, Transaction};

use super::Rows;
use crate::{
    ids::{ScopeId, Slot},
    layout::{self, Deadline, StoredValue},
    outcome::Fault,
};

/// The queue is flushed when its keys reach this size, which bounds the work of one engine call.
const QUEUED_BYTES_MAX: usize = 32 << 10;

/// One transaction's changes to the deadline index.
#[derive(Default)]
pub(super) struct Deadlines {
    /// All changes in order. Flushed ones are kept, because a rollback may undo their flush.
    changes: Vec<Change>,
    queue: Queue,
}

struct Change {
    row_key: Vec<u8>,
    exists: bool,
}

/// The range of changes that are not yet flushed to the engine's transaction.
#[derive(Clone, Copy, Default)]
pub(super) struct Queue {
    start: usize,
    end: usize,
    bytes: usize,
    /// The last slot whose row is known to exist. Most deadlines fall into the same slot as the previous one.
    known_slot: Option<(Slot, ScopeId)>,
}

impl Deadlines {
    pub(super) fn savepoint(&self) -> Queue {
        self.queue
    }

    pub(super) fn rollback(&mut self, savepoint: Queue) {
        self.changes.truncate(savepoint.end);
        self.queue = savepoint;
    }

    fn push(&mut self, change: Change, transaction: &mut impl Transaction) {
        self.queue.end += 1;
        self.queue.bytes += change.row_key.len();
        self.changes.push(change);
        if self.queue.bytes >= QUEUED_BYTES_MAX {
            self.flush(transaction);
        }
    }

    /// Writes the queued changes to `transaction`. If a row changed several times, the last change wins.
    pub(super) fn flush(&mut self, transaction: &mut impl Transaction) {
        let Queue { start, end, .. } = self.queue;
        if start == end {
            return;
        }
        let mut queued: Vec<&Change> = self.changes[start..end].iter().collect();
        queued.sort_by_key(|change| &change.row_key);
        let (mut removed, mut added) = (Vec::new(), Vec::new());
        for last in queued.chunk_by(|a, b| a.row_key == b.row_key).filter_map(<[_]>::last) {
            if last.exists { &mut added } else { &mut removed }.push(&last.row_key);
        }
        transaction.delete_sorted(&removed);
        transaction.put_empty_sorted(&added);
        (self.queue.start, self.queue.bytes) = (end, 0);
    }
}

impl<T: Transaction> Rows<T> {
    /// Adds a new deadline to the index, and creates its slot's row if needed.
    fn add_deadline(&mut self, deadline: Deadline<'_>) -> Result<(), Fault> {
        let row_key = layout::deadline_key(deadline);
        self.count_inserted(&row_key, &[]);
        self.deadlines.push(Change { row_key, exists: true }, &mut self.transaction);
        self.add_slot(Slot::of(deadline.at_ms), deadline.scope)
    }

    /// Adds the deadline of a key that is due at `at_ms`, and returns the key's row with the reference to it.
    #[inline]
    pub(crate) fn list<'v>(
        &mut self,
        (scope, key): (ScopeId, &[u8]),
        stored: StoredValue<'v>,
        at_ms: Option<u64>,
    ) -> Result<StoredValue<'v>, Fault> {
        let deadline = at_ms.map(|at_ms| Deadline { scope, space: self.ranges_for(stored.space), at_ms, key });
        deadline.map_or(Ok(()), |deadline| self.add_deadline(deadline))?;
        Ok(stored.listed_as(deadline))
    }

    /// Removes an existing deadline from the index. Its slot's row stays until the slot has passed, because other keys
    /// may need it.
    pub(crate) fn remove_deadline(&mut self, deadline: Deadline<'_>) {
        let row_key = layout::deadline_key(deadline);
        self.count_removed(&row_key, &[]);
        self.deadlines.push(Change { row_key, exists: false }, &mut self.transaction);
    }

    /// Returns the row keys of a scope's deadlines, earliest first. This is the only scan that sees the queued changes.
    pub(crate) fn deadlines(&mut self, scope: ScopeId) -> Result<impl Iterator<Item = Result<Bytes, Fault>>, Fault> {
        self.deadlines.flush(&mut self.transaction);
        let mut summaries = layout::stored_summaries(&self.transaction, self.store, scope)?;
        self.add_summary_changes(scope, &mut summaries);
        Ok(layout::deadlines_left(&self.transaction, scope, summaries)?.map(|row_key| Ok(row_key?)))
    }

    /// Records that the scope has something that expires in `slot`.
    pub(crate) fn add_slot(&mut self, slot: Slot, scope: ScopeId) -> Result<(), Fault> {
        if self.deadlines.queue.known_slot.replace((slot, scope)) != Some((slot, scope)) {
            let row_key = layout::slot_key(slot, scope);
            if !self.contains(&row_key)? {
                self.replace(&row_key, None, &[]);
            }
        }
        Ok(())
    }

    /// Removes the scope's row for `slot`, if it exists.
    pub(crate) fn remove_slot(&mut self, slot: Slot, scope: ScopeId) -> Result<(), Fault> {
        self.deadlines.queue.known_slot = None;
        self.discard(&layout::slot_key(slot, scope))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::{collection::vec, prelude::*};
    use storage::{Engine, KeyRange, MemoryEngine, Read};

    use super::*;
    use crate::{applied::Applied, hash::StateHash, ids::Store, space::Space};

    const SCOPE: ScopeId = ScopeId::ROOT;

    #[derive(Clone, Debug)]
    enum Step {
        /// Adds the deadline of a key of this length, or removes it if it exists.
        Toggle(u64, usize),
        RemoveSlot(u64),
        Read,
        Savepoint,
        Rollback,
    }

    fn steps() -> impl Strategy<Value = Vec<Step>> {
        let times = || prop::sample::select(&[1, 2, 1 << 20][..]);
        let lengths = prop_oneof![9 => 1..4_usize, 1 => Just(QUEUED_BYTES_MAX / 2)];
        let step = prop_oneof![
            10 => (times(), lengths).prop_map(|(at_ms, bytes)| Step::Toggle(at_ms, bytes)),
            1 => times().prop_map(Step::RemoveSlot),
            1 => Just(Step::Read),
            2 => Just(Step::Savepoint),
            2 => Just(Step::Rollback),
        ];
        vec(step, 0..60)
    }

    proptest! {
        #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

        #[test]
        fn queued_changes_leave_the_rows_and_the_hash_that_single_ones_would(steps in steps()) {
            let engine = MemoryEngine::new();
            let mut rows = Rows::new(engine.begin(), &Applied::new(Store::Cache));
            let (mut model, mut savepoints) = (BTreeSet::new(), Vec::new());
            for step in steps {
                match step {
                    Step::Toggle(at_ms, bytes) => {
                        let deadline = Deadline { scope: SCOPE, space: Space::HOME, at_ms, key: &vec![b'k'; bytes] };
                        if model.remove(&layout::deadline_key(deadline)) {
                            rows.remove_deadline(deadline);
                        } else {
                            rows.add_deadline(deadline).unwrap();
                            model.extend([layout::deadline_key(deadline), layout::slot_key(Slot::of(at_ms), SCOPE)]);
                        }
                    }
                    Step::RemoveSlot(at_ms) => {
                        rows.remove_slot(Slot::of(at_ms), SCOPE).unwrap();
                        model.remove(&layout::slot_key(Slot::of(at_ms), SCOPE));
                    }
                    Step::Read => {
                        let expected = model.iter().filter(|key| layout::row::DEADLINE.has(key)).cloned();
                        prop_assert!(rows.deadlines(SCOPE).unwrap().map(|key| key.unwrap().to_vec()).eq(expected));
                    }
                    Step::Savepoint => savepoints.push((rows.savepoint(), model.clone())),
                    Step::Rollback => {
                        let Some((savepoint, then)) = savepoints.pop() else { continue };
                        rows.rollback(savepoint);
                        model = then;
                    }
                }
            }
            let mut hash = StateHash::default();
            model.iter().for_each(|key| hash.insert(key, &[]));
            prop_assert_eq!(rows.hash(), hash);
            rows.commit(b"applied").unwrap();
            model.insert(layout::row::APPLIED.key().to_vec());
            prop_assert!(engine.view().scan(KeyRange::prefix(&[])).map(|row| row.unwrap().0.to_vec()).eq(model));
        }
    }
}
