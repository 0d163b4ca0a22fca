//! Turns a transaction into the batch that commits it.

use std::{mem, sync::Arc};

use state::{
    applied::{FEATURE_LEVEL_ACCESS, FEATURE_LEVEL_BULK},
    command::{Atomic, Condition, Mode, Write},
    ids::Keyspace,
    kv::Key,
    listing::Budget,
};

use super::{Content, Entry, Row, Rows, Transaction};
use crate::{errors::Error, store, views::Abort};

/// The most keys that a transaction reads and writes, beside those that it deletes.
const KEYS_MAX: usize = 10_000;
/// The bytes of a write in the log beside its key, its value and its condition, rounded up.
const WRITE_OVERHEAD_BYTES: usize = 64;
/// From so many deleted keys on, listing them again costs the state machine no more than the deletes do.
const BULK_KEYS_MIN: usize = 1_000;

/// The writes that commit a transaction.
pub(crate) struct Commit {
    pub(crate) keyspace: Keyspace,
    pub(crate) writes: Arc<[Write]>,
    pub(crate) mode: Mode,
}

impl Transaction<'_> {
    /// Builds the batch that applies the writes, on the condition that the keys read or listed in the written store are
    /// unchanged. Returns `None` if nothing was written. A transaction may read both stores, but they are two Raft
    /// groups, so it writes to one of them only.
    ///
    /// `level` returns the feature level that the batch may use.
    pub(crate) fn commit(&mut self, bytes_max: usize, level: impl FnOnce() -> u32) -> Result<Option<Commit>, Abort> {
        let database = match (is_changed(&self.values), is_changed(&self.cache)) {
            (false, false) => return Ok(None),
            (true, true) => return Err(Error::TWO_DATABASES.into()),
            (true, false) => Keyspace::Values,
            (false, true) => Keyspace::Cache,
        };
        if self.watched.iter().any(|watched| *watched != database) {
            return Err(Error::TWO_DATABASES.into());
        }
        self.database = database;
        let now_ms = self.now_ms()?;
        let rows = mem::take(self.rows());
        let (mut writes, mut keys, mut bytes) = (Vec::with_capacity(rows.len()), 0, 0);
        for (key, row) in rows {
            // Deletes have bounds of their own.
            let is_counted = !(row.was_deleted && row.entry.is_none());
            let write = row.into_write(key, now_ms);
            if is_counted {
                (keys, bytes) = (keys + 1, bytes + write.weight_bytes() + WRITE_OVERHEAD_BYTES);
            }
            writes.push(write);
        }
        if keys > KEYS_MAX || (keys > 1 && bytes > bytes_max) {
            return Err(Error::TOO_MUCH_AT_ONCE.into());
        }
        let listed = mem::take(self.listed());
        let budget = match (!listed.is_empty()).then(level) {
            Some(FEATURE_LEVEL_BULK..) if self.deleted_keys >= BULK_KEYS_MIN => Some(Budget::Bulk),
            Some(FEATURE_LEVEL_ACCESS..) => Some(Budget::Normal),
            Some(_) | None => None,
        };
        let listing = budget.map(|budget| self.views.listing(database, self.scope, listed, budget)).transpose()?;
        let mode = match listing {
            None if writes.len() == 1 => Mode::Plain,
            listing => Mode::Atomic(Atomic { listing: listing.map(Box::new), ..Atomic::default() }),
        };
        Ok(Some(Commit { keyspace: database, writes: writes.into(), mode }))
    }
}

fn is_changed(rows: &Rows) -> bool {
    rows.values().any(|row| row.is_changed)
}

impl Row {
    /// The write for this row. A key that was created and deleted again needs only a check.
    fn into_write(self, key: Key, now_ms: u64) -> Write {
        let condition = match self.seen {
            None => Condition::Always,
            Some(seen) if seen.existed() && !self.was_read => store::exists(),
            Some(seen) => seen.unchanged(),
        };
        match self.entry {
            _ if !self.is_changed => Write::Check { key, condition },
            None if self.seen.is_some_and(|seen| !seen.existed()) => Write::Check { key, condition },
            None => Write::Delete { key, condition },
            Some(Entry { content: Content::Stored(_), expires_at_ms }) => {
                store::touch(key, condition, expires_at_ms, now_ms)
            }
            Some(Entry { content: Content::New(value), expires_at_ms }) => {
                store::put(key, value, condition, expires_at_ms, now_ms)
            }
        }
    }
}
