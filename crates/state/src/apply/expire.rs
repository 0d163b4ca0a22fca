//! Removes expired keys and fields in bounded steps, so that a million of them do not delay other commands.
//!
//! Reads and writes already treat expired keys as absent, so this only frees their storage and quota. The same steps
//! remove outdated idempotency records.

use std::iter;

use storage::{Bytes, KeyRange, Transaction};

use super::{
    accounts::Opened,
    edit::Guarded,
    flush, reap,
    requests::{self, IdempotencyRecords},
    writer::{Target, Writer},
};
use crate::{
    bounds::{EXPIRE_BYTES_MAX, REQUEST_KEPT_MS},
    changes::{Effect, FIELDS_EXPIRED, Removal},
    command::Expire,
    ids::{ScopeId, Slot, Store},
    kv::Key,
    layout::{self, Deadline, ExpiryCursor, Head, StoredValue, fields, members::ReadRows, row},
    member::Edit,
    outcome::{Done, Fault},
    query::moves::is_arriving,
    rows::{Abort, Rows},
    space::Space,
};

pub(super) fn apply<T: Transaction>(
    rows: &mut Rows<T>,
    store: Store,
    now_ms: u64,
    step: Expire,
) -> Result<Done, Abort> {
    let (scope, Expire { slot, keys_max, .. }) = (rows.live(step.scope)?, step);
    let (mut keys, mut done) = (0, true);
    if is_arriving(rows.read(), scope)? {
        return Ok(Done::Expired { keys, done });
    }
    // A scope without an account was deleted. It has no keys, but may still have rows in the slot index.
    if let Some(mut opened) = Opened::find(rows, scope)? {
        let usage = opened.account.usage;
        let mut writer = Writer::unlimited(store, scope, now_ms, usage);
        (keys, done) = writer.remove_overdue(rows, keys_max)?;
        let records = IdempotencyRecords { scope, now_ms, revision: writer.usage.revision };
        done &= records.delete_expired(rows, keys_max)?;
        opened.account.usage = writer.usage;
        opened.store_changed(rows)?;
    }
    if layout::has_passed(slot.last_ms(), now_ms) && is_empty(rows, step.scope, slot)? {
        rows.remove_slot(slot, step.scope)?;
    }
    Ok(Done::Expired { keys, done })
}

/// Whether no key under this id expires by the end of `slot`, and no idempotency record if the id is live.
fn is_empty<T: Transaction>(rows: &mut Rows<T>, scope: ScopeId, slot: Slot) -> Result<bool, Fault> {
    if let Some(row_key) = rows.deadlines(scope)?.next()
        && layout::deadline_of(&row_key?)?.at_ms <= slot.last_ms()
    {
        return Ok(false);
    }
    if rows.live(scope)? != scope {
        return Ok(true);
    }
    Ok(requests::oldest(rows, scope)?.is_none_or(|(_, oldest)| oldest.at_ms + REQUEST_KEPT_MS > slot.last_ms()))
}

impl Writer {
    /// Handles up to `keys_max` rows of the deadline index that are due, earliest first. An expired key is removed, and
    /// an extended one is listed under its present deadline. Each expired field counts as a row. Returns the number of removed keys and fields, and whether no row is
    /// due any more.
    pub(super) fn remove_overdue<T: Transaction>(
        &mut self,
        rows: &mut Rows<T>,
        keys_max: u32,
    ) -> Result<(u32, bool), Abort> {
        let (mut due, mut is_done) = self.overdue(rows, keys_max)?;
        let has_access_counts = !due.is_empty() && self.has_access_counts(rows)?;
        let mut values = Vec::with_capacity(due.len());
        let (mut handled, mut bytes, horizon) = (0, 0, rows.horizon(self.scope)?);
        let (mut fields, keys_before) = (0, self.usage.keys);
        for row_key in &due {
            let rows_left = (keys_max as usize).saturating_sub(handled + fields);
            if bytes >= EXPIRE_BYTES_MAX || rows_left == 0 {
                is_done = false;
                break;
            }
            let deadline = layout::deadline_of(row_key)?;
            let key = Key::of_stored(deadline.key).map_err(|error| layout::damaged("a deadline's key", error))?;
            let row = Target::read(rows.read(), self.store, self.scope, &key)?;
            let stored = row.stored()?.ok_or_else(|| layout::damaged("a deadline", "its key is gone"))?;
            let head = stored.is_collection.then(|| Head::split(stored.value)).transpose()?.map(|(head, _)| head);
            let mut hash = head.filter(|head| head.deadlines.count > 0);
            // A flushed hash counts in no usage, and so ends with its first field.
            let mut ends = stored.has_expired(self.now_ms) || (hash.is_some() && horizon.hides_value(&stored));
            if let Some(head) = hash.as_mut().filter(|_| !ends) {
                let before = head.summary;
                ends = !self.remove_fields(rows, (&key, stored), head, rows_left)?;
                (fields, bytes) = (
                    fields + (before.length - head.summary.length) as usize,
                    bytes + before.bytes - head.summary.bytes,
                );
            }
            if !ends {
                let head = hash.map(Head::encode);
                bytes += (deadline.key.len() + stored.value.len()) as u64;
                if !self.list_again(
                    rows,
                    (&row, deadline),
                    StoredValue { value: head.as_deref().unwrap_or(stored.value), ..stored },
                )? {
                    is_done = false;
                    break;
                }
                handled += 1;
                continue;
            }
            handled += 1;
            bytes += stored.size_bytes(deadline.key);
            if horizon.hides_value(&stored) {
                flush::count_removed(rows, self.store, self.scope, 1, stored.size_bytes(deadline.key))?;
            } else {
                self.count_end(rows, &key, stored, Removal::Expired)?;
            }
            self.release(rows, Some(stored))?;
            if has_access_counts {
                self.remove_access_count(rows, &key)?;
            }
            values.extend(row.into_row());
        }
        due.truncate(handled);
        self.count_expired(rows, keys_before - self.usage.keys)?;
        if fields > 0 {
            self.settled = self.usage;
        }
        let Some(last) = due.last() else { return Ok((fields as u32, is_done)) };
        rows.store(&row::EXPIRY_CURSOR.key(self.scope), &ExpiryCursor::at(last))?;
        values.sort_unstable_by(|(a, _), (b, _)| a.cmp(b));
        let (value_keys, values): (Vec<_>, Vec<_>) = values.into_iter().unzip();
        rows.remove_sorted(&value_keys, values.iter().map(|value| &**value));
        due.sort_unstable();
        rows.remove_sorted(&due, iter::repeat(&[][..]));
        self.settled = self.usage;
        Ok((u32::try_from(values.len() + fields).unwrap_or(u32::MAX), is_done))
    }

    /// Stores a key that has outlived its row of the index, and lists it under its next deadline. Returns false if further fields are
    /// due, so that the row must stay.
    fn list_again<T: Transaction>(
        &self,
        rows: &mut Rows<T>,
        (row, deadline): (&Target, Deadline<'_>),
        stored: StoredValue<'_>,
    ) -> Result<bool, Fault> {
        let next_ms = stored.due_at_ms(0);
        if next_ms.is_some_and(|at_ms| layout::has_passed(at_ms, self.now_ms)) {
            row.rewrite(rows, stored);
            return Ok(false);
        }
        let listed = rows.list((self.scope, deadline.key), stored, next_ms)?;
        row.rewrite(rows, listed);
        Ok(true)
    }

    /// Removes up to `fields_max` expired fields of a hash, whose head the caller stores. Returns false, with nothing done, if none would be left.
    fn remove_fields<T: Transaction>(
        &mut self,
        rows: &mut Rows<T>,
        (key, stored): (&Key, StoredValue<'_>),
        head: &mut Head,
        fields_max: usize,
    ) -> Result<bool, Abort> {
        let (scope, before, mut guarded) = (self.scope, head.summary, Guarded::by_caller(rows));
        let Some(hash) = head.expiring_hash(scope) else { return Ok(true) };
        let (mut edit, mut count, mut bytes) = (Edit::new(hash.kind, false), 0, 0);
        for field in fields::in_order(&guarded, hash, false)?.take(fields_max) {
            let field = field?;
            if !layout::has_passed(field.score().0, self.now_ms) || bytes >= EXPIRE_BYTES_MAX as usize {
                break;
            }
            // Only a large hash can exceed the bound on bytes.
            let value = if before.bytes > EXPIRE_BYTES_MAX { guarded.get(&hash.key(&field.name))? } else { None };
            (count, bytes) = (count + 1, bytes + field.name.len() + value.map_or(0, |value| value.len()));
            edit.push(&field.name, None);
        }
        if count == 0 || count == before.length {
            return Ok(count == 0);
        }
        guarded.apply(head, (scope, hash.id), &edit, 0)?;
        guarded.settle(head, scope, self.now_ms)?;
        let (summary, freed_bytes) = (head.summary, before.bytes - head.summary.bytes);
        self.usage.replace(scope, Some(freed_bytes), Some(0), None)?;
        rows.count_in_space(scope, stored.space, (0, -freed_bytes.cast_signed()))?;
        reap::count(rows, (scope, Space::of_id(hash.id)), -count.cast_signed(), 0)?;
        self.advance()?;
        let effect = || Effect::Edit {
            summary,
            members: Some(edit.into()),
            expires_at_ms: stored.expires_at_ms,
            keeps_expiry: true,
        };
        rows.recorder.change(scope, self.usage.revision, (key, false), effect);
        rows.recorder.announce(scope, self.usage.revision, || FIELDS_EXPIRED.into());
        Ok(true)
    }

    /// Whether any key of the scope has an access count.
    fn has_access_counts<T: Transaction>(&self, rows: &Rows<T>) -> Result<bool, Fault> {
        let range = KeyRange::prefix(&layout::access_count_key(self.scope, b""));
        Ok(self.store == Store::Cache && rows.scan(range).next().transpose()?.is_some())
    }

    /// Returns the row keys of up to `keys_max` deadlines that have passed, and whether there are no more.
    fn overdue<T: Transaction>(&self, rows: &mut Rows<T>, keys_max: u32) -> Result<(Vec<Bytes>, bool), Fault> {
        let mut due = Vec::new();
        for row_key in rows.deadlines(self.scope)? {
            let row_key = row_key?;
            if !layout::has_passed(layout::deadline_of(&row_key)?.at_ms, self.now_ms) {
                break;
            }
            if due.len() as u64 >= u64::from(keys_max) {
                return Ok((due, false));
            }
            due.push(row_key);
        }
        Ok((due, true))
    }
}
