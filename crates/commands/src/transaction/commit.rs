//! Turns a transaction into the writes and conditions that commit it.

use std::mem;

use smallvec::SmallVec;
use state::{
    command::{Condition, Write},
    history::LARGE_DELETE_KEYS,
    ids::Store,
    listing::{Budget, Listing},
};

use super::{Capacity, Change, Effects, Transaction};
use crate::{
    Database,
    error::{Abort, Error},
};

/// The bytes of a write in the log beside its key, its value and its condition, rounded up.
const WRITE_OVERHEAD_BYTES: usize = 64;

impl Transaction<'_> {
    /// Builds the writes, on the condition that the keys read or listed in the written store are unchanged. A
    /// transaction may read both stores, but they are two Raft groups, so it writes to one of them only.
    pub(crate) fn finish(&mut self) -> Result<Effects, Abort> {
        let store = match (self.has_changed(Store::Values), self.has_changed(Store::Cache)) {
            (false, false) if self.messages.is_empty() => return self.checks(),
            // Messages can go through either log.
            (false, false) => self
                .watched
                .first()
                .copied()
                .or(self.context.batch.map(|batch| batch.store))
                .unwrap_or(self.database.store()),
            (true, true) => return Err(Error::TWO_DATABASES.into()),
            (true, false) => Store::Values,
            (false, true) => Store::Cache,
        };
        if self.watched.iter().any(|watched| *watched != store) {
            return Err(Error::TWO_DATABASES.into());
        }
        let batch = self.context.batch.filter(|batch| batch.store == store).ok_or(Abort::OtherStore)?;
        self.database = Database::home(store);
        let (now_ms, sizes) = (self.now_ms()?, self.sizes());
        let validity = self.validity();
        let mut rows = mem::take(&mut self.rows[store as usize]);
        let (rows, work) = (rows.get_mut().all.as_mut_slice(), self.context.work);
        // Watchers get the changes of a transaction in the order of their keys.
        let mut rows = SmallVec::<[_; 16]>::from_iter(rows.iter_mut());
        rows.sort_unstable_by(|one, other| {
            work.tick();
            one.0.cmp(other.0)
        });
        let mut effects = Effects {
            writes: mem::take(&mut self.renames).into(),
            renamed_bytes: self.renamed_bytes,
            ..Effects::default()
        };
        effects.writes.extend(validity);
        effects.writes.reserve_exact(rows.len());
        let renames = effects.writes.iter().map(|write| write.weight_bytes() + WRITE_OVERHEAD_BYTES);
        let (mut keys, mut bytes) = (effects.writes.len(), renames.sum::<usize>());
        for (key, row) in rows {
            work.tick();
            let patch = if row.changes.is_some() {
                // A few changed bytes may become a whole value.
                self.check_capacity(keys, bytes, sizes)?;
                self.patch(key, row)?
            } else {
                None
            };
            // Deletes have bounds of their own.
            let is_counted = !(row.was_deleted && row.entry.is_none());
            if row.change != Change::None {
                effects.growth_bytes += row.growth_bytes(key);
                effects.changed.push((key.clone(), row.entry.clone()));
            }
            let Some(write) = mem::take(row).into_write(key.clone(), now_ms, patch) else { continue };
            if is_counted {
                (keys, bytes) = (keys + 1, bytes + write.weight_bytes() + WRITE_OVERHEAD_BYTES);
            }
            effects.writes.push(write);
        }
        (effects.publishes, effects.has_popped) = (!self.messages.is_empty(), self.edits.has_popped);
        effects.purpose = self.edits.purpose(effects.growth_bytes, effects.changed.len());
        for message in self.messages.drain(..) {
            (keys, bytes) = (keys + 1, bytes + message.weight_bytes() + WRITE_OVERHEAD_BYTES);
            effects.writes.push(message);
        }

        self.check_capacity(keys, bytes, sizes)?;
        // The state before a large delete must be restorable, so no earlier write shares its commit.
        let is_large_delete = effects.writes.len() - keys >= LARGE_DELETE_KEYS;
        if !batch.is_new() && (is_large_delete || batch.may_refuse(effects.growth_bytes)) {
            return Err(Abort::NeedsOwnBatch);
        }
        effects.listing = self.listing()?;
        Ok(effects)
    }

    /// Builds the conditions for the reads, and ignores the writes. Before the batch's first write there are none,
    /// because the transaction then takes effect at the moment of the view.
    pub(crate) fn checks(&mut self) -> Result<Effects, Abort> {
        let Some(batch) = self.context.batch.filter(|batch| !batch.is_empty()) else {
            return Ok(Effects::default());
        };
        self.database = Database::home(batch.store);
        if self.rows().len() > Capacity::new(self.sizes(), false).keys_max {
            return Err(Abort::NeedsOwnBatch);
        }
        if !self.renames.is_empty() {
            // The rows no longer have the conditions of the renamed keys.
            return Err(Abort::NeedsOwnBatch);
        }
        let validity = self.validity();
        let writes = self.rows().drain(..).filter_map(|(key, row)| row.into_check(key)).chain(validity).collect();
        Ok(Effects { writes, ..Effects::default() })
    }

    /// The check that no field has expired which the transaction has found alive. Any of its keys can carry that.
    fn validity(&mut self) -> Option<Write> {
        let (until_ms, rights) =
            (self.context.work.validity.until_ms(self.database.store())?, &self.context.caller.rights);
        let key = self.rows().keys().find(|key| rights.may_read(key.as_bytes()))?.clone();
        Some(Write::Check { key, condition: Condition::Until(until_ms) })
    }

    fn has_changed(&self, store: Store) -> bool {
        self.rows[store as usize].get().is_some_and(|rows| rows.all.values().any(|row| row.change != Change::None))
    }

    fn listing(&mut self) -> Result<Option<Listing>, Abort> {
        let listed = mem::take(self.listed());
        if listed.is_empty() {
            return Ok(None);
        }
        // From `BULK_KEYS_MIN` deleted keys on, listing them again costs the state machine no more than the deletes do.
        let budget = if self.context.work.is_bulk_delete() { Budget::Bulk } else { Budget::Normal };
        self.context.views.listing(self.database.store(), self.scope(), listed, budget).map(Some)
    }
}
