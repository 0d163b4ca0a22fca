//! What one write does to its key's row, to the index of deadlines, and to the scope's usage.
//!
//! A key whose time has passed is removed by whoever meets it, before anything else is decided, and that stands whatever
//! becomes of the write. So a write sees what a reader would see, and nothing expired comes back.

use std::str;

use storage::{Bytes, Read, Transaction};

use super::evict;
use crate::{
    command::{Condition, Counter, Eviction, Expiry, Write},
    ids::{Keyspace, ScopeId},
    kv::Key,
    layout::{self, Deadline, StoredValue},
    outcome::{Fault, Rejection},
    rows::{Rows, Stop},
    usage::{Usage, size_bytes},
};

/// One command's writes to one scope.
pub(super) struct Writer {
    pub(super) keyspace: Keyspace,
    pub(super) scope: ScopeId,
    /// The state's time.
    pub(super) now_ms: u64,
    pub(super) quota_bytes: Option<u64>,
    pub(super) usage: Usage,
    /// The usage without what had expired, and without any write: what a refusal leaves.
    pub(super) settled: Usage,
    /// By how much the quota was exceeded when it refused writes that were answered each.
    pub(super) excess_bytes: u64,
    /// Which other keys are removed when the writes exceed the quota.
    pub(super) eviction: Eviction,
}

impl Writer {
    /// One without a quota.
    pub(super) fn unlimited(keyspace: Keyspace, scope: ScopeId, now_ms: u64, usage: Usage) -> Self {
        Self {
            keyspace,
            scope,
            now_ms,
            quota_bytes: None,
            usage,
            settled: usage,
            excess_bytes: 0,
            eviction: Eviction::Off,
        }
    }

    /// Does one write, or refuses it and changes nothing. Answers the new value of a bump.
    pub(super) fn write<T: Transaction>(&mut self, rows: &mut Rows<T>, write: &Write) -> Result<Option<i64>, Stop> {
        let key = write.key();
        let row = self.target(rows, key)?;
        match write {
            Write::Put { value, condition, expiry, .. } => {
                row.check(condition)?;
                let expires_at_ms = match expiry {
                    None => None,
                    Some(Expiry::After(ttl_ms)) => Some(self.after(*ttl_ms)),
                    Some(Expiry::Kept) => row.expires_at_ms()?,
                };
                self.put(rows, key, row, value.as_bytes(), expires_at_ms)?;
            }
            Write::Delete { condition, .. } => {
                row.check(condition)?;
                self.delete(rows, key, row)?;
            }
            Write::Add { delta, counter: Counter::Signed, .. } => {
                let sum = add(row.stored()?.map(|stored| stored.value), *delta)?;
                return self.store_sum(rows, key, row, sum, None);
            }
            Write::Add { delta, counter: Counter::Clamped { condition, ttl_ms }, .. } => {
                row.check(condition)?;
                return self.bump(rows, key, row, *delta, *ttl_ms);
            }
            Write::Touch { condition, ttl_ms, .. } => {
                row.check(condition)?;
                self.touch(rows, key, &row, *ttl_ms)?;
            }
            Write::Check { condition, .. } => row.check(condition)?,
            Write::DeleteUpTo { revision, .. } => {
                if row.stored()?.is_some_and(|stored| stored.revision <= *revision) {
                    self.delete(rows, key, row)?;
                }
            }
        }
        Ok(None)
    }

    /// The key's row. One whose time has passed is gone.
    pub(super) fn target<T: Transaction>(&mut self, rows: &mut Rows<T>, key: &Key) -> Result<Target, Stop> {
        let row = Target::read(rows.read(), self.keyspace, self.scope, key)?;
        if row.expires_at_ms()?.is_none_or(|at_ms| !layout::has_passed(at_ms, self.now_ms)) {
            return Ok(row);
        }
        let gone = Target { key: row.key.clone(), stored: None };
        self.delete(rows, key, row)?;
        self.settled = self.usage;
        Ok(gone)
    }

    /// Whether the quota allows what the writes have made of the usage.
    pub(super) fn check_quota(&mut self) -> Result<(), Stop> {
        let (used_bytes, bytes) = (self.settled.bytes, self.usage.bytes);
        match self.quota_bytes {
            Some(quota_bytes) if bytes > used_bytes && bytes > quota_bytes => {
                self.excess_bytes = bytes - quota_bytes;
                Err(Rejection::QuotaExceeded { used_bytes, quota_bytes }.into())
            }
            _ => Ok(()),
        }
    }

    fn after(&self, ttl_ms: u64) -> u64 {
        self.now_ms.saturating_add(ttl_ms)
    }

    fn bump<T: Transaction>(
        &mut self,
        rows: &mut Rows<T>,
        key: &Key,
        row: Target,
        delta: i64,
        ttl_ms: Option<u64>,
    ) -> Result<Option<i64>, Stop> {
        let sum = bump(row.stored()?.map(|stored| stored.value), delta)?;
        self.store_sum(rows, key, row, sum, ttl_ms)
    }

    /// Stores a counter. `ttl_ms` is for a key that it makes.
    fn store_sum<T: Transaction>(
        &mut self,
        rows: &mut Rows<T>,
        key: &Key,
        row: Target,
        sum: i64,
        ttl_ms: Option<u64>,
    ) -> Result<Option<i64>, Stop> {
        let expires_at_ms = match row.stored()? {
            Some(stored) => stored.expires_at_ms,
            None => ttl_ms.map(|ttl_ms| self.after(ttl_ms)),
        };
        self.put(rows, key, row, sum.to_string().as_bytes(), expires_at_ms)?;
        Ok(Some(sum))
    }

    fn put<T: Transaction>(
        &mut self,
        rows: &mut Rows<T>,
        key: &Key,
        row: Target,
        value: &[u8],
        expires_at_ms: Option<u64>,
    ) -> Result<(), Stop> {
        let stored = row.stored()?;
        let new_bytes = size_bytes(key.as_bytes(), value);
        let old_bytes = stored.map(|stored| size_bytes(key.as_bytes(), stored.value));
        self.usage.replace(self.scope, old_bytes, Some(new_bytes), self.quota_bytes)?;
        self.advance()?;
        self.schedule(rows, key, stored.and_then(|stored| stored.expires_at_ms), expires_at_ms)?;
        let new = StoredValue { revision: self.usage.revision, expires_at_ms, value };
        rows.replace(&row.key, row.stored.as_deref(), &layout::encode_value(new));
        if self.eviction.evicts() && row.stored.is_some() {
            evict::sight(rows, self.scope, key)?;
        }
        Ok(())
    }

    fn touch<T: Transaction>(
        &mut self,
        rows: &mut Rows<T>,
        key: &Key,
        row: &Target,
        ttl_ms: Option<u64>,
    ) -> Result<(), Stop> {
        let stored = row.stored()?.ok_or(Rejection::KeyAbsent)?;
        let expires_at_ms = ttl_ms.map(|ttl_ms| self.after(ttl_ms));
        self.advance()?;
        self.schedule(rows, key, stored.expires_at_ms, expires_at_ms)?;
        rows.replace(&row.key, row.stored.as_deref(), &layout::encode_value(StoredValue { expires_at_ms, ..stored }));
        Ok(())
    }

    pub(super) fn delete<T: Transaction>(&mut self, rows: &mut Rows<T>, key: &Key, row: Target) -> Result<(), Stop> {
        let Some(stored) = row.stored()? else { return Ok(()) };
        self.count_end(key, stored)?;
        self.schedule(rows, key, stored.expires_at_ms, None)?;
        rows.remove(&row.key, row.stored.as_deref().unwrap_or_default());
        self.forget_sightings(rows, key)
    }

    /// Counts the end of a key. Answers what it used.
    pub(super) fn count_end(&mut self, key: &Key, stored: StoredValue<'_>) -> Result<u64, Stop> {
        let old_bytes = size_bytes(key.as_bytes(), stored.value);
        self.usage.replace(self.scope, Some(old_bytes), None, self.quota_bytes)?;
        self.advance()?;
        Ok(old_bytes)
    }

    /// Forgets whether a key that has ended was in use.
    pub(super) fn forget_sightings<T: Transaction>(&self, rows: &mut Rows<T>, key: &Key) -> Result<(), Stop> {
        if self.keyspace == Keyspace::Cache {
            rows.discard(&layout::sightings_key(self.scope, key.as_bytes()))?;
        }
        Ok(())
    }

    /// Brings the index of deadlines in line with the key's row.
    fn schedule<T: Transaction>(
        &self,
        rows: &mut Rows<T>,
        key: &Key,
        old_ms: Option<u64>,
        new_ms: Option<u64>,
    ) -> Result<(), Fault> {
        if old_ms == new_ms {
            return Ok(());
        }
        let deadline = |at_ms| Deadline { scope: self.scope, at_ms, key: key.as_bytes() };
        if let Some(at_ms) = old_ms {
            rows.remove_deadline(deadline(at_ms));
        }
        new_ms.map_or(Ok(()), |at_ms| rows.add_deadline(deadline(at_ms)))
    }

    /// Counts an accepted write, or the end of a key.
    fn advance(&mut self) -> Result<(), Fault> {
        self.usage.revision = self.usage.revision.checked_add(1).ok_or(Fault::Unbalanced { scope: self.scope })?;
        Ok(())
    }
}

/// The row that a write is about, as it is now.
pub(super) struct Target {
    key: Vec<u8>,
    stored: Option<Bytes>,
}

impl Target {
    /// A row that was found.
    pub(super) fn found(key: Vec<u8>, row: Bytes) -> Self {
        Self { key, stored: Some(row) }
    }

    pub(super) fn read(read: &impl Read, keyspace: Keyspace, scope: ScopeId, key: &Key) -> Result<Self, Fault> {
        let key = layout::value_key(keyspace, scope, key.as_bytes());
        let stored = read.get(&key)?;
        Ok(Self { key, stored })
    }

    /// The row's key, and what it holds.
    pub(super) fn into_row(self) -> Option<(Vec<u8>, Bytes)> {
        Some((self.key, self.stored?))
    }

    pub(super) fn stored(&self) -> Result<Option<StoredValue<'_>>, Fault> {
        self.stored.as_deref().map(layout::decode_value).transpose()
    }

    /// When the key expires, if it exists and does.
    pub(super) fn expires_at_ms(&self) -> Result<Option<u64>, Fault> {
        Ok(self.stored()?.and_then(|stored| stored.expires_at_ms))
    }

    fn check(&self, condition: &Condition) -> Result<(), Stop> {
        self.refusal(condition)?.map_or(Ok(()), |rejection| Err(rejection.into()))
    }

    /// Why a write under this condition is refused, if it is.
    pub(super) fn refusal(&self, condition: &Condition) -> Result<Option<Rejection>, Fault> {
        let stored = self.stored()?;
        let revision = || stored.map_or(0, |stored| stored.revision);
        let (holds, rejection) = match condition {
            Condition::Always => return Ok(None),
            Condition::Absent => (stored.is_none(), Rejection::KeyExists),
            Condition::ValueIs(expected) => {
                (stored.is_some_and(|stored| stored.value == expected.as_bytes()), Rejection::ValueDiffers)
            }
            Condition::RevisionIs(expected) => {
                (stored.is_some_and(|stored| stored.revision == *expected), Rejection::ValueDiffers)
            }
            Condition::RevisionAmong(revisions) => (revisions.contains(&revision()), Rejection::RevisionDiffers),
            Condition::RevisionNotAmong(revisions) => (!revisions.contains(&revision()), Rejection::RevisionDiffers),
            Condition::Unchanged { revision: expected, expires_at_ms } => (
                revision() == *expected && stored.and_then(|stored| stored.expires_at_ms) == *expires_at_ms,
                Rejection::RevisionDiffers,
            ),
        };
        Ok((!holds).then_some(rejection))
    }
}

/// The sum that a bump stores: an absent value counts as 0, a sum below 0 becomes 0.
fn bump(stored: Option<&[u8]>, delta: i64) -> Result<i64, Rejection> {
    match integer(stored)?.checked_add(delta) {
        Some(sum) => Ok(sum.max(0)),
        None if delta < 0 => Ok(0), // below the least i64, and so below 0
        None => Err(Rejection::SumOutOfRange),
    }
}

/// The sum that an addition stores: an absent value counts as 0. Only what a sum looks like is an integer, not `+1` or `01`.
fn add(stored: Option<&[u8]>, delta: i64) -> Result<i64, Rejection> {
    let value = integer(stored)?;
    if stored.is_some_and(|stored| stored != value.to_string().as_bytes()) {
        return Err(Rejection::NotAnInteger);
    }
    value.checked_add(delta).ok_or(Rejection::SumOutOfRange)
}

fn integer(stored: Option<&[u8]>) -> Result<i64, Rejection> {
    let Some(bytes) = stored else { return Ok(0) };
    let text = str::from_utf8(bytes).map_err(|_| Rejection::NotAnInteger)?;
    text.parse().map_err(|_| Rejection::NotAnInteger)
}
