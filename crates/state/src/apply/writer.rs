//! Applies one write to its key's row, to the deadline index, and to the scope's usage.
//!
//! A write first removes its key if it has expired, and that removal stands even if the write is refused. So a write
//! sees the same state as a reader, and an expired value never reappears.

use std::str;

use storage::{Bytes, Read, Transaction};

use super::{cursor_eviction, flush, scripts};
use crate::{
    changes::{Effect, FIELDS_EXPIRED, Message, Removal},
    command::{Condition, Counter, Eviction, Expiry, Write},
    ids::{ScopeId, Store},
    kv::{Key, Value},
    layout::{self, Body, StoredValue, ValueKey, body::INLINE_BYTES_MAX},
    outcome::{Fault, Rejection},
    rows::{Abort, Rows},
    usage::{Expired, Usage},
};

/// Applies the writes of one command to one scope.
pub(super) struct Writer {
    pub(super) store: Store,
    pub(super) scope: ScopeId,
    /// The state machine's time.
    pub(super) now_ms: u64,
    /// The position of the log entry, for published messages.
    pub(super) position: u64,
    pub(super) quota_bytes: Option<u64>,
    /// The quota from which the bounds on members follow. Unlike `quota_bytes`, it stays set during atomic writes.
    pub(super) member_quota_bytes: Option<u64>,
    /// Whether the caller rolls the writes back if one is refused.
    pub(super) has_savepoint: bool,
    pub(super) usage: Usage,
    /// The usage to restore if the writes are refused. It reflects expiries and evictions, but none of the writes.
    pub(super) settled: Usage,
    /// By how many bytes the writes exceeded the quota, if [`Writer::check_quota`] refused them.
    pub(super) excess_bytes: u64,
    /// The policy for evicting other keys when the writes exceed the quota.
    pub(super) eviction: Eviction,
    /// Whether a key whose expiry is extended keeps its row in the deadline index, until that row is due. Sessions are
    /// extended with each request, and moving the row costs more than the write itself.
    pub(super) extends_lazily: bool,
    /// The memory of the last edit's head, for the next one.
    pub(super) head_buffer: Vec<u8>,
}

impl Writer {
    /// Creates a writer without a quota or eviction.
    pub(super) fn unlimited(store: Store, scope: ScopeId, now_ms: u64, usage: Usage) -> Self {
        Self {
            store,
            scope,
            now_ms,
            position: 0,
            quota_bytes: None,
            member_quota_bytes: None,
            has_savepoint: false,
            usage,
            settled: usage,
            excess_bytes: 0,
            eviction: Eviction::Off,
            extends_lazily: false,
            head_buffer: Vec::new(),
        }
    }

    /// Applies one write, and returns a counter's new value or a message's position. A refused write has no effect.
    pub(super) fn write<T: Transaction>(&mut self, rows: &mut Rows<T>, write: &Write) -> Result<Option<i64>, Abort> {
        if let Write::Publish { channel, payload, after } = write {
            let (channel, payload, position) = (channel.clone(), payload.clone(), self.position);
            rows.recorder
                .recorded
                .messages
                .push((self.scope.owner(), Message { channel, payload, position, after: *after }));
            return Ok(Some(position.cast_signed()));
        } else if let Write::Script { digest, text, is_loaded } = write {
            let queue = crate::layout::scripts::Queue { scope: self.scope, is_loaded: *is_loaded };
            return Ok(scripts::keep(rows, queue, digest.as_bytes(), text.as_bytes()).map(|()| None)?);
        }
        let key = write.key();
        let row = self.target(rows, key)?;
        match write {
            Write::Put { value, condition, expiry, .. } => {
                self.check(rows, &row, condition)?;
                let expires_at_ms = self.deadline(&row, *expiry)?;
                self.put(
                    rows,
                    key,
                    &row,
                    (value.as_bytes(), || value.unpacked()),
                    (expires_at_ms, self.next_id(rows, key)),
                )?;
            }
            Write::Edit { edit, condition, expiry, .. } => {
                self.check(rows, &row, condition)?;
                let before = self.usage.revision;
                if edit.is_delete() {
                    self.delete(rows, key, row, Removal::Requested)?;
                } else {
                    self.edit(rows, key, &row, edit, self.deadline(&row, *expiry)?)?;
                }
                rows.recorder.announce(self.scope, before + 1, || edit.events.clone());
            }
            Write::Patch { patch, condition, expiry, .. } => {
                self.check(rows, &row, condition)?;
                self.patch(rows, key, &row, patch, self.deadline(&row, *expiry)?)?;
            }
            Write::Rename { from, .. } => self.rename(rows, from, key, &row)?,
            Write::Delete { condition, .. } => {
                self.check(rows, &row, condition)?;
                self.delete(rows, key, row, Removal::Requested)?;
            }
            Write::Add { delta, counter: Counter::Signed, .. } => {
                let sum = row.with_value(rows.read(), self.scope, |value| add(value, *delta))?;
                return self.store_sum(rows, key, row, sum, None);
            }
            Write::Add { delta, counter: Counter::Clamped { condition, ttl_ms }, .. } => {
                self.check(rows, &row, condition)?;
                return self.bump(rows, key, row, *delta, *ttl_ms);
            }
            Write::Touch { condition, ttl_ms, .. } => {
                self.check(rows, &row, condition)?;
                self.touch(rows, key, &row, *ttl_ms)?;
            }
            Write::Check { condition, .. } => self.check(rows, &row, condition)?,
            Write::DeleteUpTo { revision, .. } => {
                if row.stored()?.is_some_and(|stored| stored.revision <= *revision) {
                    self.delete(rows, key, row, Removal::Requested)?;
                }
            }
            Write::Publish { .. } | Write::Script { .. } => unreachable!("it was done above"),
        }
        Ok(None)
    }

    /// Reads the key's row. An expired or flushed key is removed and reported as absent.
    pub(super) fn target<T: Transaction>(&mut self, rows: &mut Rows<T>, key: &Key) -> Result<Target, Abort> {
        let row = Target::read(rows.read(), self.store, self.scope, key)?;
        if let Some(stored) = &row.stored
            && rows.horizon(self.scope)?.hides(stored)
        {
            flush::remove(rows, self.store, self.scope, (row.key.as_slice().into(), stored.clone()))?;
            return Ok(Target { stored: None, ..row });
        }
        if row.ends_at_ms()?.is_none_or(|at_ms| !layout::has_passed(at_ms, self.now_ms)) {
            return Ok(row);
        }
        let gone = Target { key: row.key.clone(), stored: None };
        self.delete(rows, key, row, Removal::Expired)?;
        self.count_expired(rows, 1)?;
        self.settled = self.usage;
        Ok(gone)
    }

    pub(super) fn count_expired<T: Transaction>(&self, rows: &mut Rows<T>, keys: u64) -> Result<(), Fault> {
        if keys == 0 || !rows.rules().has_expiry_counts {
            return Ok(());
        }
        let key = layout::row::EXPIRED.key(self.scope);
        let before: Expired = rows.load(&key)?.unwrap_or_default();
        rows.store(&key, &Expired { keys: before.keys + keys })
    }

    /// Refuses the writes if together they raised the usage and it now exceeds the quota.
    pub(super) fn check_quota(&mut self) -> Result<(), Abort> {
        let (used_bytes, bytes) = (self.settled.bytes, self.usage.bytes);
        match self.quota_bytes {
            Some(quota_bytes) if bytes > used_bytes && bytes > quota_bytes => {
                self.excess_bytes = bytes - quota_bytes;
                Err(Rejection::QuotaExceeded { used_bytes, quota_bytes }.into())
            }
            _ => Ok(()),
        }
    }

    /// The deadline that `expiry` gives the key.
    fn deadline(&self, row: &Target, expiry: Option<Expiry>) -> Result<Option<u64>, Fault> {
        match expiry {
            None => Ok(None),
            Some(Expiry::After(ttl_ms)) => Ok(Some(self.after(ttl_ms))),
            Some(Expiry::Kept) => row.expires_at_ms(),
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
    ) -> Result<Option<i64>, Abort> {
        let sum = row.with_value(rows.read(), self.scope, |value| bump(value, delta))?;
        self.store_sum(rows, key, row, sum, ttl_ms)
    }

    /// Stores a counter's new value. `ttl_ms` applies only if this creates the key.
    fn store_sum<T: Transaction>(
        &mut self,
        rows: &mut Rows<T>,
        key: &Key,
        row: Target,
        sum: i64,
        ttl_ms: Option<u64>,
    ) -> Result<Option<i64>, Abort> {
        let expires_at_ms = match row.stored()? {
            Some(stored) => stored.expires_at_ms,
            None => ttl_ms.map(|ttl_ms| self.after(ttl_ms)),
        };
        let text = sum.to_string();
        let shared = || Value::new(text.as_bytes(), usize::MAX).expect("it has no bound");
        self.put(rows, key, &row, (text.as_bytes(), shared), (expires_at_ms, self.next_id(rows, key)))?;
        Ok(Some(sum))
    }

    fn check<T: Transaction>(&self, rows: &Rows<T>, row: &Target, condition: &Condition) -> Result<(), Abort> {
        if matches!(condition, Condition::Until(at_ms) if layout::has_passed(*at_ms, self.now_ms)) {
            return Err(Rejection::RevisionDiffers.into());
        }
        row.refusal(rows.read(), self.scope, condition)?.map_or(Ok(()), |rejection| Err(rejection.into()))
    }

    /// The id of a collection or a body that the next write of `key` creates.
    #[inline]
    pub(super) fn next_id<T: Transaction>(&self, rows: &Rows<T>, key: &Key) -> u64 {
        rows.ranges_for(Some(key.space())).id(self.usage.revision + 1)
    }

    /// Stores a value. `shared` returns the same value, if the change is recorded. A long one gets a body with this id.
    pub(super) fn put<T: Transaction>(
        &mut self,
        rows: &mut Rows<T>,
        key: &Key,
        row: &Target,
        (value, shared): (&[u8], impl FnOnce() -> Value),
        (expires_at_ms, id): (Option<u64>, u64),
    ) -> Result<(), Abort> {
        let effect = |keeps_expiry| Effect::Set { value: shared(), expires_at_ms, keeps_expiry };
        let new = StoredValue::new(value, expires_at_ms);
        if value.len() > INLINE_BYTES_MAX && rows.rules().has_bodies {
            let body = Body::of(self.scope, id, value);
            self.replace(rows, key, row, StoredValue { is_long: true, value: &body.encode(), ..new }, effect)?;
            rows.insert_body(self.scope, body, value);
        } else {
            self.replace(rows, key, row, new, effect)?;
        }
        if row.has_other_rows() {
            self.release(rows, row.stored()?)?;
        }
        Ok(())
    }

    /// Stores a value or a head under the next revision. `effect` is told whether the key keeps its expiry. The caller
    /// releases the content that this replaces.
    #[inline]
    pub(super) fn replace<T: Transaction>(
        &mut self,
        rows: &mut Rows<T>,
        key: &Key,
        row: &Target,
        new: StoredValue<'_>,
        effect: impl FnOnce(bool) -> Effect,
    ) -> Result<(), Abort> {
        let stored = row.stored()?;
        let new = StoredValue { space: rows.space_of(key), ..new };
        let (old_bytes, new_bytes) =
            (stored.map(|stored| stored.size_bytes(key.stored())), new.size_bytes(key.stored()));
        self.usage.replace(self.scope, old_bytes, Some(new_bytes), self.quota_bytes)?;
        if new.space.is_some() {
            let counted = old_bytes.filter(|_| stored.is_some_and(|stored| stored.space == new.space));
            let growth = new_bytes.cast_signed() - counted.unwrap_or(0).cast_signed();
            rows.count_in_space(self.scope, new.space, (counted.is_none().into(), growth))?;
        }
        self.advance()?;
        let keeps_expiry = stored.and_then(|stored| stored.expires_at_ms) == new.expires_at_ms;
        let concerns_value = !new.is_collection || stored.is_some_and(|stored| !stored.is_collection);
        let change =
            rows.recorder.change(self.scope, self.usage.revision, (key, concerns_value), || effect(keeps_expiry));
        change.into_iter().for_each(|change| change.is_creation = stored.is_none());
        let new = self.schedule(rows, key, stored, StoredValue { revision: self.usage.revision, ..new })?;
        rows.replace_value(&row.key, row.stored.as_deref(), new);
        if self.eviction.has_cursor() && row.stored.is_some() {
            cursor_eviction::count_access(rows, self.scope, key)?;
        }
        Ok(())
    }

    fn touch<T: Transaction>(
        &mut self,
        rows: &mut Rows<T>,
        key: &Key,
        row: &Target,
        ttl_ms: Option<u64>,
    ) -> Result<(), Abort> {
        let stored = row.stored()?.ok_or(Rejection::KeyAbsent)?;
        let expires_at_ms = ttl_ms.map(|ttl_ms| self.after(ttl_ms));
        self.advance()?;
        rows.recorder
            .change(self.scope, self.usage.revision, (key, !stored.is_collection), || Effect::Touch { expires_at_ms });
        let new = self.schedule(rows, key, Some(stored), StoredValue { expires_at_ms, ..stored })?;
        if stored.value.len() > INLINE_BYTES_MAX && !stored.is_collection && rows.rules().has_bodies {
            let body = Body::of(self.scope, rows.ranges_for(stored.space).id(self.usage.revision), stored.value);
            row.rewrite(rows, StoredValue { is_long: true, value: &body.encode(), ..new });
            rows.insert_body(self.scope, body, stored.value);
        } else {
            row.rewrite(rows, new);
        }
        Ok(())
    }

    pub(super) fn delete<T: Transaction>(
        &mut self,
        rows: &mut Rows<T>,
        key: &Key,
        row: Target,
        why: Removal,
    ) -> Result<(), Abort> {
        self.unlink(rows, key, &row, why)?;
        if row.has_other_rows() {
            self.release(rows, row.stored()?)?;
        }
        Ok(())
    }

    /// Removes a key's own row, and leaves its members or its body.
    pub(super) fn unlink<T: Transaction>(
        &mut self,
        rows: &mut Rows<T>,
        key: &Key,
        row: &Target,
        why: Removal,
    ) -> Result<(), Abort> {
        let Some(stored) = row.stored()? else { return Ok(()) };
        self.count_end(rows, key, stored, why)?;
        if let Some(deadline) = stored.deadline(self.scope, key.stored()) {
            rows.remove_deadline(deadline);
        }
        rows.remove(&row.key, row.stored.as_deref().unwrap_or_default());
        self.remove_access_count(rows, key)
    }

    /// Updates the usage and the revision for a deleted key, and records the change.
    pub(super) fn count_end<T: Transaction>(
        &mut self,
        rows: &mut Rows<T>,
        key: &Key,
        stored: StoredValue<'_>,
        why: Removal,
    ) -> Result<(), Abort> {
        let old_bytes = stored.size_bytes(key.stored());
        self.usage.replace(self.scope, Some(old_bytes), None, self.quota_bytes)?;
        rows.count_in_space(self.scope, stored.space, (-1, -old_bytes.cast_signed()))?;
        self.announce_end(rows, key, stored, why)
    }

    /// As [`Writer::count_end`], but leaves the usage to the caller.
    pub(super) fn announce_end<T: Transaction>(
        &mut self,
        rows: &mut Rows<T>,
        key: &Key,
        stored: StoredValue<'_>,
        why: Removal,
    ) -> Result<(), Abort> {
        // A flush or an eviction may find an expired key, whose watchers still wait for its expiry.
        let why = if stored.has_expired(self.now_ms) { Removal::Expired } else { why };
        self.advance()?;
        rows.recorder.change(self.scope, self.usage.revision, (key, !stored.is_collection), || Effect::Delete(why));
        if why == Removal::Expired && stored.ends_at_ms() != stored.expires_at_ms {
            rows.recorder.announce(self.scope, self.usage.revision, || FIELDS_EXPIRED.into());
        }
        Ok(())
    }

    /// Removes the access count of a deleted key.
    pub(super) fn remove_access_count<T: Transaction>(&self, rows: &mut Rows<T>, key: &Key) -> Result<(), Abort> {
        if self.store == Store::Cache {
            rows.discard(&layout::access_count_key(self.scope, key.stored()))?;
        }
        Ok(())
    }

    /// Moves the key's entry in the deadline index to the time at which `new` is due, and returns `new` with the reference to it. The
    /// entry may stay although the key is due later.
    #[inline]
    fn schedule<'v, T: Transaction>(
        &self,
        rows: &mut Rows<T>,
        key: &Key,
        old: Option<StoredValue<'_>>,
        new: StoredValue<'v>,
    ) -> Result<StoredValue<'v>, Fault> {
        let new_ms = new.due_at_ms(self.now_ms);
        if let Some(deadline) = old.and_then(|old| old.deadline(self.scope, key.stored())) {
            let old_ms = Some(deadline.at_ms);
            if old_ms == new_ms || (self.extends_lazily && old_ms < new_ms) {
                return Ok(new.listed_as(Some(deadline)));
            }
            rows.remove_deadline(deadline);
        }
        rows.list((self.scope, key.stored()), new, new_ms)
    }

    /// Increments the scope's revision, for an accepted write or a deleted key.
    pub(super) fn advance(&mut self) -> Result<(), Fault> {
        self.usage.revision = self.usage.revision.checked_add(1).ok_or(Fault::Unbalanced { scope: self.scope })?;
        Ok(())
    }
}

/// The current row of the key that a write addresses.
pub(super) struct Target {
    key: ValueKey,
    stored: Option<Bytes>,
}

impl Target {
    /// Wraps a row that the caller has already read.
    pub(super) fn found(key: &[u8], row: Bytes) -> Self {
        Self { key: ValueKey::from_slice(key), stored: Some(row) }
    }

    pub(super) fn read(read: &impl Read, store: Store, scope: ScopeId, key: &Key) -> Result<Self, Fault> {
        let key = layout::value_key(store, scope, key.stored());
        let stored = read.get(&key)?;
        Ok(Self { key, stored })
    }

    /// Returns the row's key and encoded value, or `None` if the key does not exist.
    pub(super) fn into_row(self) -> Option<(ValueKey, Bytes)> {
        Some((self.key, self.stored?))
    }

    /// Replaces the row with one that differs only in its header.
    pub(super) fn rewrite<T: Transaction>(&self, rows: &mut Rows<T>, new: StoredValue<'_>) {
        rows.replace_value(&self.key, self.stored.as_deref(), new);
    }

    pub(super) fn stored(&self) -> Result<Option<StoredValue<'_>>, Fault> {
        self.stored.as_deref().map(layout::decode_value).transpose()
    }

    fn is_collection(&self) -> bool {
        self.stored.as_deref().is_some_and(layout::is_collection)
    }

    fn has_other_rows(&self) -> bool {
        self.stored.as_deref().is_some_and(|row| layout::is_collection(row) || layout::is_long(row))
    }

    /// Computes something from the key's value. A collection is refused.
    fn with_value<A>(
        &self,
        read: &impl Read,
        scope: ScopeId,
        compute: impl FnOnce(Option<&[u8]>) -> Result<A, Rejection>,
    ) -> Result<A, Abort> {
        Ok(match self.stored()? {
            Some(stored) if stored.is_collection => Err(Rejection::WrongType),
            Some(stored) => stored.with_value(read, scope, |value| compute(Some(value)))?,
            None => compute(None),
        }?)
    }

    /// As [`StoredValue::ends_at_ms`].
    pub(super) fn ends_at_ms(&self) -> Result<Option<u64>, Fault> {
        Ok(self.stored()?.and_then(|stored| stored.ends_at_ms()))
    }

    /// Returns the key's deadline, or `None` if the key does not exist or never expires.
    fn expires_at_ms(&self) -> Result<Option<u64>, Fault> {
        Ok(self.stored()?.and_then(|stored| stored.expires_at_ms))
    }

    /// Returns the rejection for a write under `condition`, or `None` if the condition holds.
    pub(super) fn refusal(
        &self,
        read: &impl Read,
        scope: ScopeId,
        condition: &Condition,
    ) -> Result<Option<Rejection>, Fault> {
        let stored = self.stored()?;
        let revision = || stored.map_or(0, |stored| stored.revision);
        let (holds, rejection) = match condition {
            Condition::Always | Condition::Until(_) => return Ok(None),
            Condition::Absent => (stored.is_none(), Rejection::KeyExists),
            Condition::ValueIs(_) if self.is_collection() => (false, Rejection::WrongType),
            Condition::ValueIs(expected) => {
                let expected = expected.as_bytes();
                let alike = stored.filter(|stored| stored.size_bytes(&[]) == expected.len() as u64);
                let is_equal = alike.map(|stored| stored.with_value(read, scope, |value| value == expected));
                (is_equal.transpose()? == Some(true), Rejection::ValueDiffers)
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

/// Computes the result of a bump. An absent value counts as 0, and a negative sum becomes 0.
fn bump(stored: Option<&[u8]>, delta: i64) -> Result<i64, Rejection> {
    match integer(stored)?.checked_add(delta) {
        Some(sum) => Ok(sum.max(0)),
        None if delta < 0 => Ok(0), // below the least i64, and so below 0
        None => Err(Rejection::SumOutOfRange),
    }
}

/// Computes the result of an addition. An absent value counts as 0. The stored integer must be in canonical form, so
/// `+1` and `01` are refused.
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
