//! Wraps an engine's transaction, and keeps the state's hash and totals up to date with every changed row.

mod deadlines;
mod summaries;

use storage::{Bytes, KeyRange, Row, Transaction};

use self::{
    deadlines::{Deadlines, Queue},
    summaries::SummaryChanges,
};
use crate::{
    applied::{Applied, Totals},
    changes::{Mark, Recorded, Recorder},
    feature::Feature,
    hash::StateHash,
    history::Point,
    ids::{ScopeId, Store},
    kv::Key,
    layout::{self, Body, Horizon, Record, SpaceUsage, StoredValue, row, twins::Twins},
    legacy::Rules,
    outcome::{Fault, Rejection},
    space::Space,
    usage::Usage,
};

/// The memory of a row beside its key and value: little, because a leaf stores the common prefix of its keys once.
const ROW_OVERHEAD_BYTES: usize = 4;
/// [`Rows::pace`] is called after each so many bytes of changed rows.
const BYTES_PER_PACE: u64 = 16 * 1024;

/// An insert or a removal copies a leaf of the engine's tree, if an older view has it. An overwrite counts twice.
const COPIED_BYTES: u64 = 2_048;

/// The size of a row, which is the same on every replica. The Cache stores its sum over each scope's idempotency records, so changing it
/// requires a new feature level.
fn row_bytes(key: &[u8], value: &[u8]) -> u64 {
    (ROW_OVERHEAD_BYTES + key.len() + value.len()) as u64
}

/// The reason why a command was aborted.
pub(crate) enum Abort {
    /// The command was refused. Only its removals of expired or evicted keys remain.
    Refused(Rejection),
    /// A fault prevented a decision, and the node must stop.
    Failed(Fault),
}

impl Abort {
    /// Returns the rejection of a refused command, or the fault as the error.
    pub(crate) fn refusal(self) -> Result<Rejection, Fault> {
        match self {
            Self::Refused(rejection) => Ok(rejection),
            Self::Failed(fault) => Err(fault),
        }
    }
}

impl From<Rejection> for Abort {
    fn from(rejection: Rejection) -> Self {
        Self::Refused(rejection)
    }
}

impl From<Fault> for Abort {
    fn from(fault: Fault) -> Self {
        Self::Failed(fault)
    }
}

impl From<storage::Error> for Abort {
    fn from(error: storage::Error) -> Self {
        Self::Failed(error.into())
    }
}

/// The rows of the state inside one transaction.
pub(crate) struct Rows<T: Transaction> {
    transaction: T,
    hash: StateHash,
    summary_changes: SummaryChanges,
    totals: Totals,
    deadlines: Deadlines,
    pub(crate) recorder: Recorder,
    /// False if no scope has [flushed](layout::Flushed) rows, which saves a lookup for each write.
    pub(crate) may_have_flushed: bool,
    pub(crate) has_forgotten_scripts: bool,
    /// The scopes whose twin may be live.
    pub(crate) twins: Twins,
    /// The entry that is being applied.
    pub(crate) entry: Point,
    /// The feature level at the command that is being applied.
    pub(crate) level: u32,
    pub(crate) store: Store,
    /// The change of the [`row_bytes`] of all rows.
    pub(crate) growth_bytes: i64,
    /// See [`Footprint::replaced_bytes`](crate::apply::Footprint::replaced_bytes).
    pub(crate) replaced_bytes: u64,
    /// See [`StateMachine::pace`](crate::apply::StateMachine::pace).
    pub(crate) pace: fn(),
    unpaced_bytes: u64,
    /// The buffer in which values are encoded.
    encoded: Vec<u8>,
}

/// A state of the transaction that [`Rows::rollback`] can restore.
pub(crate) struct Savepoint<T: Transaction> {
    transaction: T::Savepoint,
    hash: StateHash,
    summary_changes: SummaryChanges,
    totals: Totals,
    deadlines: Queue,
    recorded: Mark,
    growth_bytes: i64,
}

impl<T: Transaction> Rows<T> {
    pub(crate) fn new(transaction: T, applied: &Applied) -> Self {
        let (deadlines, recorder, growth_bytes, unpaced_bytes) = Default::default();
        Self {
            transaction,
            hash: applied.state_hash,
            summary_changes: SummaryChanges::new(),
            totals: applied.totals,
            deadlines,
            recorder,
            may_have_flushed: true,
            has_forgotten_scripts: false,
            twins: Twins::ANY,
            entry: Point::default(),
            level: applied.feature_level,
            store: applied.store,
            replaced_bytes: 0,
            growth_bytes,
            pace: || (),
            unpaced_bytes,
            encoded: Vec::new(),
        }
    }

    #[inline]
    pub(crate) fn rules(&self) -> Rules {
        Rules::at(self.level)
    }

    #[inline]
    pub(crate) fn has(&self, feature: Feature) -> bool {
        feature.is_in(self.level)
    }

    #[inline]
    pub(crate) fn horizon(&self, scope: ScopeId) -> Result<Horizon, Fault> {
        if self.may_have_flushed { Horizon::of(&self.transaction, scope) } else { Ok(Horizon::default()) }
    }

    /// The id under which a scope's keys are stored.
    #[inline]
    pub(crate) fn live(&self, scope: ScopeId) -> Result<ScopeId, Fault> {
        self.twins.live(&self.transaction, scope)
    }

    pub(crate) fn hash(&self) -> StateHash {
        self.hash
    }

    pub(crate) fn totals(&self) -> Totals {
        self.totals
    }

    /// Gives read access to the transaction. Use [`Rows::deadlines`] for the deadline index, whose changes are
    /// buffered.
    pub(crate) fn read(&self) -> &T {
        &self.transaction
    }

    pub(crate) fn prefetch(&mut self, keys: impl Iterator<Item = Vec<u8>>, bytes_max: usize) -> Result<(), Fault> {
        Ok(self.transaction.prefetch(keys, bytes_max)?)
    }

    pub(crate) fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Fault> {
        Ok(self.transaction.get(key)?)
    }

    pub(crate) fn load<R: Record>(&self, key: &[u8]) -> Result<Option<R>, Fault> {
        layout::load(&self.transaction, key)
    }

    pub(crate) fn contains(&self, key: &[u8]) -> Result<bool, Fault> {
        layout::contains(&self.transaction, key)
    }

    pub(crate) fn scan(&self, range: KeyRange) -> impl Iterator<Item = storage::Result<Row>> + '_ {
        self.transaction.scan(range)
    }

    /// Sets a row. `old` must be its current value, which the hash needs.
    pub(crate) fn replace(&mut self, key: &[u8], old: Option<&[u8]>, new: &[u8]) {
        if let Some(old) = old {
            self.count_removed(key, old);
        }
        self.count_inserted(key, new);
        self.transaction.put(key, new);
    }

    /// As [`Rows::replace`], for the row of a tenant's key.
    pub(crate) fn replace_value(&mut self, key: &[u8], old: Option<&[u8]>, new: StoredValue<'_>) {
        let mut encoded = std::mem::take(&mut self.encoded);
        layout::encode_value_into(new, &mut encoded);
        self.replace(key, old, &encoded);
        self.encoded = encoded;
    }

    /// Removes a row. `old` must be its current value, which the hash needs.
    pub(crate) fn remove(&mut self, key: &[u8], old: &[u8]) {
        self.count_removed(key, old);
        self.transaction.delete(key);
    }

    /// Adds the row of a long value.
    pub(crate) fn insert_body(&mut self, scope: ScopeId, body: Body, value: &[u8]) {
        let key = Body::key(scope, body.id);
        self.summarize_body(scope, body.id, body.hash);
        self.count_growth(row_bytes(&key, value));
        self.transaction.put(&key, value);
    }

    /// Removes the rows of a long value, without reading them.
    pub(crate) fn remove_body(&mut self, scope: ScopeId, body: Body) {
        self.summarize_body(scope, body.id, -body.hash);
        if body.is_paged {
            let keys = Vec::from_iter(body.page_keys(scope));
            self.count_shrinkage(keys.iter().map(|key| row_bytes(key, &[])).sum::<u64>() + body.bytes);
            return self.transaction.delete_sorted(&keys);
        }
        let key = Body::key(scope, body.id);
        self.count_shrinkage(row_bytes(&key, &[]) + body.bytes);
        self.transaction.delete(&key);
    }

    /// Adds empty rows at the ascending `keys`, which must have none.
    pub(crate) fn insert_empty_sorted(&mut self, keys: &[Vec<u8>]) {
        keys.iter().for_each(|key| self.count_inserted(key, &[]));
        if !keys.is_empty() {
            self.transaction.put_empty_sorted(keys);
        }
    }

    /// Removes the rows at the ascending `keys`. `old` must yield their current values.
    pub(crate) fn remove_sorted<'a, K: AsRef<[u8]>>(&mut self, keys: &[K], old: impl Iterator<Item = &'a [u8]>) {
        keys.iter().zip(old).for_each(|(key, old)| self.count_removed(key.as_ref(), old));
        self.transaction.delete_sorted(keys);
    }

    /// Removes `rows`, which must be the first that a scan from `start` finds.
    pub(crate) fn remove_adjacent(&mut self, start: &[u8], rows: &[Row]) {
        rows.iter().for_each(|(key, old)| self.count_removed(key, old));
        let keys = Vec::from_iter(rows.iter().map(|(key, _)| &**key));
        // The files of earlier levels have no range tombstones.
        if self.has(Feature::Volume) {
            self.transaction.delete_adjacent(start, &keys);
        } else {
            self.transaction.delete_sorted(&keys);
        }
    }

    #[inline]
    fn count_inserted(&mut self, key: &[u8], value: &[u8]) {
        self.summarize(key, value, true);
        self.count_growth(row_bytes(key, value));
    }

    #[inline]
    fn count_removed(&mut self, key: &[u8], value: &[u8]) {
        self.summarize(key, value, false);
        self.count_shrinkage(row_bytes(key, value));
    }

    #[inline]
    fn count_growth(&mut self, bytes: u64) {
        self.growth_bytes += bytes.cast_signed();
        self.count_work(bytes);
    }

    #[inline]
    fn count_shrinkage(&mut self, bytes: u64) {
        self.growth_bytes -= bytes.cast_signed();
        self.replaced_bytes += bytes;
        self.count_work(bytes);
    }

    #[inline]
    fn count_work(&mut self, bytes: u64) {
        self.replaced_bytes += COPIED_BYTES;
        self.unpaced_bytes += bytes;
        if self.unpaced_bytes >= BYTES_PER_PACE {
            self.unpaced_bytes = 0;
            (self.pace)();
        }
    }

    /// Inserts or overwrites a record.
    pub(crate) fn store<R: Record>(&mut self, key: &[u8], record: &R) -> Result<(), Fault> {
        let old = self.get(key)?;
        self.replace(key, old.as_deref(), &layout::encode(record));
        Ok(())
    }

    /// Stores a record, or removes its row.
    pub(crate) fn set<R: Record>(&mut self, key: &[u8], record: Option<R>) -> Result<(), Fault> {
        match record {
            Some(record) => self.store(key, &record),
            None => self.discard(key),
        }
    }

    /// Removes a row, if it exists.
    pub(crate) fn discard(&mut self, key: &[u8]) -> Result<(), Fault> {
        if let Some(old) = self.get(key)? {
            self.remove(key, &old);
        }
        Ok(())
    }

    /// Applies a change of one scope's usage to the totals.
    pub(crate) fn count(&mut self, scope: ScopeId, before: Usage, after: Usage) -> Result<(), Fault> {
        let moved = |total: u64, before: u64, after: u64| {
            let rest = total.checked_sub(before).and_then(|rest| rest.checked_add(after));
            rest.ok_or(Fault::Unbalanced { scope })
        };
        self.totals.bytes = moved(self.totals.bytes, before.bytes, after.bytes)?;
        self.totals.keys = moved(self.totals.keys, before.keys, after.keys)?;
        Ok(())
    }

    /// The [`StoredValue::space`] of a key that is written now.
    #[inline]
    pub(crate) fn space_of(&self, key: &Key) -> Option<Space> {
        Space::split(key.stored()).0.filter(|_| self.rules().has_databases)
    }

    /// Applies a change of keys and bytes to the usage of their space, if that is numbered.
    #[inline]
    pub(crate) fn count_in_space(
        &mut self,
        scope: ScopeId,
        space: Option<Space>,
        change: (i64, i64),
    ) -> Result<(), Fault> {
        match space.and_then(Space::number) {
            Some(number) if change != (0, 0) => self.count_numbered(scope, number, change),
            Some(_) | None => Ok(()),
        }
    }

    fn count_numbered(&mut self, scope: ScopeId, number: u8, (keys, bytes): (i64, i64)) -> Result<(), Fault> {
        let row_key = row::SPACE_USAGE.key(scope);
        let old = self.get(&row_key)?;
        let mut all: SpaceUsage = old.as_deref().map(layout::decode).transpose()?.unwrap_or_default();
        let own = &mut all.0[usize::from(number)];
        *own =
            own.0.checked_add_signed(keys).zip(own.1.checked_add_signed(bytes)).ok_or(Fault::Unbalanced { scope })?;
        match old {
            Some(old) if all == SpaceUsage::default() => self.remove(&row_key, &old),
            old => self.replace(&row_key, old.as_deref(), &layout::encode(&all)),
        }
        Ok(())
    }

    /// Applies a change of one scope's unreaped bytes to the totals.
    pub(crate) fn count_unreaped(&mut self, scope: ScopeId, bytes: i64) -> Result<(), Fault> {
        self.totals.bytes = self.totals.bytes.checked_add_signed(bytes).ok_or(Fault::Unbalanced { scope })?;
        Ok(())
    }

    /// Counts a new entity key in the totals.
    pub(crate) fn count_entity_made(&mut self) {
        self.totals.entities += 1;
    }

    /// Subtracts the deleted entity key of `scope` from the totals.
    pub(crate) fn count_entity_ended(&mut self, scope: ScopeId) -> Result<(), Fault> {
        self.totals.entities = self.totals.entities.checked_sub(1).ok_or(Fault::Unbalanced { scope })?;
        Ok(())
    }

    pub(crate) fn savepoint(&self) -> Savepoint<T> {
        let (transaction, deadlines) = (self.transaction.savepoint(), self.deadlines.savepoint());
        let Self { hash, totals, growth_bytes, .. } = *self;
        let (summary_changes, recorded) = (SummaryChanges::from_slice(&self.summary_changes), self.recorder.mark());
        Savepoint { transaction, hash, summary_changes, totals, deadlines, recorded, growth_bytes }
    }

    pub(crate) fn rollback(&mut self, savepoint: Savepoint<T>) {
        self.transaction.rollback(savepoint.transaction);
        self.hash = savepoint.hash;
        self.summary_changes = savepoint.summary_changes;
        self.totals = savepoint.totals;
        self.growth_bytes = savepoint.growth_bytes;
        self.deadlines.rollback(savepoint.deadlines);
        self.recorder.rollback(savepoint.recorded);
    }

    /// Writes the applied row, which the hash does not cover, and commits.
    pub(crate) fn commit(mut self, applied: &[u8]) -> Result<Recorded, Fault> {
        self.deadlines.flush(&mut self.transaction);
        self.transaction.put(&row::APPLIED.key(), applied);
        self.transaction.commit()?;
        Ok(self.recorder.recorded)
    }
}
