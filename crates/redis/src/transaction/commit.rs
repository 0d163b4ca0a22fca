//! Turns a transaction into the writes and conditions that commit it.

use std::mem;

use state::{
    applied::{FEATURE_LEVEL_ACCESS, FEATURE_LEVEL_BULK},
    command::{Condition, Expiry, Write},
    ids::Keyspace,
    kv::Key,
    listing::{Budget, Listing},
};

use super::{BULK_KEYS_MIN, Base, Batch, Change, Content, Effects, Entry, Row, Rows, Transaction};
use crate::{errors::Error, store, views::Abort};

/// The most keys that a transaction reads and writes, beside those that it deletes.
const KEYS_MAX: usize = 10_000;
/// The bytes of a write in the log beside its key, its value and its condition, rounded up.
const WRITE_OVERHEAD_BYTES: usize = 64;

impl<'a> Transaction<'a> {
    /// Builds the writes, on the condition that the keys read or listed in the written store are unchanged. A
    /// transaction may read both stores, but they are two Raft groups, so it writes to one of them only.
    ///
    /// `level` returns the feature level that the writes may use.
    pub(crate) fn finish(&mut self, bytes_max: usize, level: impl FnOnce() -> u32) -> Result<Effects, Abort> {
        let database = match (is_changed(&self.values), is_changed(&self.cache)) {
            (false, false) if self.messages.is_empty() => return self.checks(),
            // Messages can go through either log.
            (false, false) => {
                self.watched.first().copied().or(self.batch.map(|batch| batch.store)).unwrap_or(self.database)
            }
            (true, true) => return Err(Error::TWO_DATABASES.into()),
            (true, false) => Keyspace::Values,
            (false, true) => Keyspace::Cache,
        };
        if self.watched.iter().any(|watched| *watched != database) {
            return Err(Error::TWO_DATABASES.into());
        }
        let batch = self.batch.filter(|batch| batch.store == database).ok_or(Abort::OtherStore)?;
        self.database = database;
        let now_ms = self.now_ms()?;
        let rows = mem::take(self.rows());
        let mut effects = Effects { writes: mem::take(&mut self.renames), ..Effects::default() };
        effects.writes.reserve_exact(rows.len());
        let renames = effects.writes.iter().map(|write| write.weight_bytes() + WRITE_OVERHEAD_BYTES);
        let (mut keys, mut bytes) = (effects.writes.len(), renames.sum::<usize>());
        for (key, row) in rows {
            // Deletes have bounds of their own.
            let is_counted = !(row.was_deleted && row.entry.is_none());
            if row.change != Change::None {
                effects.growth_bytes += row.growth_bytes(&key);
                effects.changed.push((key.clone(), row.entry.clone()));
            }
            let Some(write) = row.into_write(key, now_ms) else { continue };
            if is_counted {
                (keys, bytes) = (keys + 1, bytes + write.weight_bytes() + WRITE_OVERHEAD_BYTES);
            }
            effects.writes.push(write);
        }
        effects.publishes = !self.messages.is_empty();
        for message in self.messages.drain(..) {
            (keys, bytes) = (keys + 1, bytes + message.weight_bytes() + WRITE_OVERHEAD_BYTES);
            effects.writes.push(message);
        }
        if self.work.is_some() && bytes > bytes_max {
            return Err(Error::TOO_MANY_CHANGES.into());
        }
        if keys > KEYS_MAX || (keys > 1 && bytes > bytes_max) {
            return Err(Error::TOO_MUCH_AT_ONCE.into());
        }
        if !batch.is_empty() && batch.may_refuse(effects.growth_bytes) {
            return Err(Abort::NeedsOwnTurn);
        }
        effects.listing = self.listing(level)?;
        Ok(effects)
    }

    /// Builds the conditions for the reads, and ignores the writes. Before the batch's first write there are none,
    /// because the transaction then takes effect at the moment of the view.
    pub(crate) fn checks(&mut self) -> Result<Effects, Abort> {
        let Some(batch) = self.batch.filter(|batch: &&'a Batch| !batch.is_empty()) else {
            return Ok(Effects::default());
        };
        self.database = batch.store;
        let rows = mem::take(self.rows());
        if rows.len() > KEYS_MAX {
            return Err(Abort::NeedsOwnTurn);
        }
        if !self.renames.is_empty() {
            // The rows no longer have the conditions of the renamed keys.
            return Err(Abort::NeedsOwnTurn);
        }
        let writes = rows.into_iter().filter_map(|(key, row)| row.into_check(key)).collect();
        Ok(Effects { writes, ..Effects::default() })
    }

    fn listing(&mut self, level: impl FnOnce() -> u32) -> Result<Option<Listing>, Abort> {
        let listed = mem::take(self.listed());
        // From `BULK_KEYS_MIN` deleted keys on, listing them again costs the state machine no more than the deletes do.
        let budget = match (!listed.is_empty()).then(level) {
            Some(FEATURE_LEVEL_BULK..) if self.deleted_keys >= BULK_KEYS_MIN => Budget::Bulk,
            Some(FEATURE_LEVEL_ACCESS..) => Budget::Normal,
            Some(_) | None => return Ok(None),
        };
        self.views.listing(self.database, self.scope(), listed, budget).map(Some)
    }
}

fn is_changed(rows: &Rows) -> bool {
    rows.values().any(|row| row.change != Change::None)
}

impl Row {
    fn condition(&self) -> Condition {
        match self.base {
            Base::Unread | Base::Batch => Condition::Always,
            Base::View(seen) if seen.existed() && !self.was_read => store::exists(),
            Base::View(seen) => seen.unchanged(),
        }
    }

    /// An upper bound on the bytes that the row adds to the scope's usage. It is negative if the row frees bytes.
    fn growth_bytes(&self, key: &Key) -> i64 {
        let size = |value_bytes: usize| (key.as_bytes().len() + value_bytes) as i64;
        let before = self.before.map_or(0, |before| size(before.value_bytes));
        self.entry.as_ref().map_or(0, |entry| size(entry.content_bytes())) - before
    }

    pub(super) fn into_check(self, key: Key) -> Option<Write> {
        matches!(self.base, Base::View(_)).then(|| Write::Check { key, condition: self.condition() })
    }

    /// The write for this row. A key that was created and deleted again needs only a check.
    pub(super) fn into_write(self, key: Key, now_ms: u64) -> Option<Write> {
        let was_absent = matches!(self.base, Base::View(_)) && self.before.is_none();
        if self.change <= Change::Renamed || (self.entry.is_none() && was_absent) {
            return self.into_check(key);
        }
        let condition = self.condition();
        let Some(Entry { content, expires_at_ms }) = self.entry else { return Some(Write::Delete { key, condition }) };
        let ttl_ms = expires_at_ms.map(|at_ms| at_ms.saturating_sub(now_ms).max(1));
        // A time to live counts from the commit, so it would extend the key's life a little with each write.
        let had_expiry = self.before.is_some_and(|before| before.expires_at_ms == expires_at_ms);
        let is_kept = self.was_read && !self.was_renamed && had_expiry;
        let expiry = ttl_ms.map(|ttl_ms| if is_kept { Expiry::Kept } else { Expiry::After(ttl_ms) });
        Some(match (content, self.edit) {
            (Content::New(value), _) if self.change == Change::Value => Write::Put { key, value, condition, expiry },
            (Content::Collection(_), Some(edit)) => Write::Edit { key, edit, condition, expiry },
            (Content::New(_) | Content::Stored(_) | Content::InView { .. } | Content::Collection(_), _) => {
                Write::Touch { key, condition, ttl_ms }
            }
        })
    }
}
