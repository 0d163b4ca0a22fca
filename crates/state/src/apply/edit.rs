//! Applies the writes to collections: changes of members, and the move to another key.

use std::{iter::Peekable, mem};

use storage::{Bytes, KeyRange, Row, Transaction};

use super::{
    flush::read_page,
    reap,
    writer::{Target, Writer},
};
use crate::{
    bounds::{MEMBERS_MAX_LEAST, PURGE_BYTES_MAX, PURGE_ROWS_MAX, QUOTA_BYTES_PER_MEMBER, UNREAPED_BYTES_MAX_LEAST},
    changes::{Effect, Removal},
    ids::ScopeId,
    kv::{Key, Value},
    layout::{
        Head, StoredValue,
        members::{Collection, MemberCounts, MemberRows, ReadRows, unreaped_key},
        pending, ranks,
    },
    member::{Edit, Kind, Update},
    outcome::{Done, Fault, Rejection},
    rows::{Abort, Rows, Savepoint},
    space::Space,
};

/// The most changes of a sorted set's order in one descent. Changing it requires a new feature level.
const REORDERS_MAX: usize = 4_096;
/// The bytes of the keys that are appended to a set together: about one leaf of the engines' tree.
const APPENDED_BYTES_MAX: usize = 6 * 1024;

/// The state's rows, with a savepoint before the first change. Edits of inline collections so need none.
pub(super) struct Guarded<'a, T: Transaction> {
    rows: &'a mut Rows<T>,
    needs_savepoint: bool,
    savepoint: Option<Savepoint<T>>,
}

impl<'a, T: Transaction> Guarded<'a, T> {
    /// The rows of a caller that has its own savepoint.
    pub(super) fn by_caller(rows: &'a mut Rows<T>) -> Self {
        Self { rows, needs_savepoint: false, savepoint: None }
    }

    /// Makes the changes of an edit. If the members outgrow the head, they get rows under `new_id`. Its deadlines count from `origin_ms`.
    pub(super) fn apply(
        &mut self,
        head: &mut Head,
        (scope, new_id): (ScopeId, u64),
        edit: &Edit,
        origin_ms: u64,
    ) -> Result<(), Fault> {
        let (mut is_empty, mut reorders, mut changes) =
            (head.row_members() == 0, Vec::new(), edit.updates().peekable());
        let mut may_append = edit.kind == Kind::Set && head.id.is_none();
        while let Some((name, update)) = changes.next() {
            let (rows, place) = ((&mut *self, &mut reorders), (scope, new_id));
            match update {
                Update::Remove => _ = head.change(rows, place, name, None)?,
                Update::Set(value) => _ = head.change(rows, place, name, Some(value))?,
                Update::Deadline(at_ms) => {
                    head.change_deadline(rows, place, name, at_ms.map(|at_ms| origin_ms.saturating_add(at_ms)))?
                }
                Update::Gaps(gaps) => head.set_gaps(postcard::from_bytes(gaps).unwrap_or_default()),
            }
            if let Some(id) = head.id.filter(|_| mem::take(&mut may_append)) {
                self.append(head, Collection { scope, id, kind: Kind::Set }, &mut changes)?;
            }
            let is_due = reorders.len() >= REORDERS_MAX || (changes.peek().is_none() && !reorders.is_empty());
            if let Some(id) = head.id.filter(|_| is_due) {
                let plants = mem::replace(&mut is_empty, head.row_members() == 0) && self.rows.rules().has_rank_trees;
                ranks::reorder(self, Collection { scope, id, kind: edit.kind }, mem::take(&mut reorders), plants)?;
            }
        }
        head.first = edit.first;
        Ok(())
    }

    /// Completes the head of a hash with deadlines after an edit at `now_ms`.
    #[inline]
    pub(super) fn settle(&self, head: &mut Head, scope: ScopeId, now_ms: u64) -> Result<(), Fault> {
        head.expiring_hash(scope).map_or(Ok(()), |hash| head.deadlines.settle(self, hash, now_ms))
    }

    /// Gives a stream its whole index. Only a new stream has few enough pending entries for that.
    pub(super) fn index_new(&mut self, stream: Collection) -> Result<(), Fault> {
        while self.rows.rules().has_pending_index
            && !pending::step(self, stream, |it, range| it.page(range, PURGE_ROWS_MAX))?
        {}
        Ok(())
    }

    /// The rows that one step of an upgrade reads.
    fn page(&self, range: KeyRange, rows_max: u32) -> Result<Vec<Row>, Fault> {
        read_page(self.rows.scan(range).take(rows_max.max(1) as usize), PURGE_BYTES_MAX)
    }

    /// Adds members to a set that has just outgrown its head, as long as each sorts after all its rows. They need no lookup, and
    /// fill whole leaves.
    fn append<'e>(
        &mut self,
        head: &mut Head,
        set: Collection,
        changes: &mut Peekable<impl Iterator<Item = (&'e [u8], Update<'e>)>>,
    ) -> Result<(), Fault> {
        let Some((last, _)) = self.rows.scan(set.named_from(&[])).last().transpose()? else { return Ok(()) };
        // The first key has its row already.
        let (mut keys, mut bytes) = (vec![last.to_vec()], 0);
        while let Some(&(name, Update::Set([]))) = changes.peek()
            && let key = set.key(name).into_vec()
            && keys.last() < Some(&key)
        {
            changes.next();
            head.summary.length += 1;
            head.summary.bytes += Kind::Set.member_bytes(name, &[]);
            bytes += keys.push_mut(key).len();
            if bytes >= APPENDED_BYTES_MAX {
                self.rows.insert_empty_sorted(&keys[1..]);
                keys.drain(..keys.len() - 1);
                bytes = 0;
            }
        }
        self.rows.insert_empty_sorted(&keys[1..]);
        Ok(())
    }
}

impl<T: Transaction> ReadRows for Guarded<'_, T> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Fault> {
        self.rows.get(key)
    }
}

impl<T: Transaction> MemberRows for Guarded<'_, T> {
    fn change(&mut self, key: &[u8], old: Option<&[u8]>, new: Option<&[u8]>) {
        if self.needs_savepoint && self.savepoint.is_none() {
            self.savepoint = Some(self.rows.savepoint());
        }
        match new {
            Some(new) => self.rows.replace(key, old, new),
            None => self.rows.remove(key, old.unwrap_or_default()),
        }
    }
}

/// One step of [`Cleanup::Rank`](crate::command::Cleanup::Rank).
pub(super) fn rank<T: Transaction>(rows: &mut Rows<T>, set: Collection, rows_max: u32) -> Result<Done, Abort> {
    if !rows.rules().has_rank_trees {
        return Err(Rejection::NotReady.into());
    }
    let page = |it: &Guarded<'_, T>, range| Ok(it.page(range, rows_max)?.into_iter().map(|(key, _)| key).collect());
    // The reaper may have passed the nodes of a set that has ended.
    let done = rows.contains(&unreaped_key(set.scope, set.id))?
        || ranks::upgrade_step(&mut Guarded::by_caller(rows), set, page)?;
    Ok(Done::Purged { rows: 0, done })
}

/// One step of [`Cleanup::IndexPending`](crate::command::Cleanup::IndexPending).
pub(super) fn index_pending<T: Transaction>(
    rows: &mut Rows<T>,
    stream: Collection,
    rows_max: u32,
) -> Result<Done, Abort> {
    if !rows.rules().has_pending_index {
        return Err(Rejection::NotReady.into());
    }
    let (has_ended, mut rows) = (rows.contains(&unreaped_key(stream.scope, stream.id))?, Guarded::by_caller(rows));
    let done = has_ended
        || !pending::has_counters(&rows, stream)?
        || pending::step(&mut rows, stream, |it, range| it.page(range, rows_max))?;
    Ok(Done::Purged { rows: 0, done })
}

impl Writer {
    /// Changes members. An edit that leaves none is refused, because the proposer deletes the key instead.
    pub(super) fn edit<T: Transaction>(
        &mut self,
        rows: &mut Rows<T>,
        key: &Key,
        row: &Target,
        edit: &Edit,
        expires_at_ms: Option<u64>,
    ) -> Result<(), Abort> {
        let mut guarded = Guarded { rows, needs_savepoint: !self.has_savepoint, savepoint: None };
        let done = self.edit_guarded(&mut guarded, key, row, edit, expires_at_ms);
        if let (Err(_), Some(savepoint)) = (&done, guarded.savepoint) {
            rows.rollback(savepoint);
        }
        done
    }

    fn edit_guarded<T: Transaction>(
        &mut self,
        guarded: &mut Guarded<'_, T>,
        key: &Key,
        row: &Target,
        edit: &Edit,
        expires_at_ms: Option<u64>,
    ) -> Result<(), Abort> {
        let mut head = Head::in_buffer(edit.kind, mem::take(&mut self.head_buffer));
        match row.stored()? {
            _ if edit.is_new => {}
            Some(stored) if stored.is_collection => head.load(stored.value)?,
            Some(_) => return Err(Rejection::WrongType.into()),
            None => return Err(Rejection::KeyAbsent.into()),
        }
        let (before, row_members_before) = (head.summary, head.row_members());
        if before.kind != edit.kind {
            return Err(Rejection::WrongType.into());
        }
        let new_id = self.next_id(guarded.rows, key);
        guarded.apply(&mut head, (self.scope, new_id), edit, 0)?;
        guarded.settle(&mut head, self.scope, self.now_ms)?;
        if head.summary.length == 0 {
            return Err(Rejection::KeyAbsent.into());
        }
        if let Some(stream) = head.large_stream(self.scope).filter(|_| row_members_before == 0) {
            guarded.index_new(stream)?;
        }
        let rows = &mut *guarded.rows;
        let added_members = head.row_members().wrapping_sub(row_members_before).cast_signed();
        if head.id.is_some() && (added_members > 0 || head.summary.bytes > before.bytes) {
            self.check_member_bounds(reap::counts(rows, self.scope)?, added_members)?;
        }
        let (id, encoded) = (head.id.unwrap_or(new_id), head.encode());
        self.store_head(rows, key, row, (&encoded, (row_members_before > 0).then_some(edit)), expires_at_ms)?;
        self.head_buffer = encoded;
        if edit.is_new {
            self.release(rows, row.stored()?)?;
        }
        Ok(reap::count(rows, (self.scope, Space::of_id(id)), added_members, 0)?)
    }

    /// Bounds the rows, which cost more memory and disk than their bytes count against the quota.
    fn check_member_bounds(&self, counts: MemberCounts, added_members: i64) -> Result<(), Rejection> {
        let Some(quota_bytes) = self.member_quota_bytes else { return Ok(()) };
        let members_max = (quota_bytes / QUOTA_BYTES_PER_MEMBER).max(MEMBERS_MAX_LEAST);
        let is_within = counts.members.saturating_add_signed(added_members) <= members_max
            && counts.unreaped_bytes <= quota_bytes.max(UNREAPED_BYTES_MAX_LEAST);
        if is_within { Ok(()) } else { Err(Rejection::TooManyMembers { members_max }) }
    }

    /// Moves the collection or the long value at `from` to the key `to`, with its expiry. Its other rows stay as they are.
    pub(super) fn rename<T: Transaction>(
        &mut self,
        rows: &mut Rows<T>,
        from: &Key,
        to: &Key,
        row: &Target,
    ) -> Result<(), Abort> {
        let source = self.target(rows, from)?;
        let moved = source.stored()?.ok_or(Rejection::KeyAbsent)?;
        if !(moved.is_collection || moved.is_long) {
            return Err(Rejection::WrongType.into());
        }
        if from == to {
            return Ok(());
        }
        // Only the net effect of both steps must fit the quota.
        let replaced_bytes = row.stored()?.map_or(0, |stored| stored.size_bytes(to.stored()));
        let freed_bytes = moved.size_bytes(from.stored()) + replaced_bytes;
        let mut usage = self.usage;
        usage.replace(
            self.scope,
            Some(freed_bytes),
            Some(StoredValue { space: rows.space_of(to), ..moved }.size_bytes(to.stored())),
            self.quota_bytes,
        )?;
        let quota_bytes = self.quota_bytes.take();
        self.unlink(rows, from, &source, Removal::Requested)?;
        if moved.is_collection {
            let [left, arrived] =
                if from.space() == to.space() { ["rename_from", "rename_to"] } else { ["move_from", "move_to"] };
            rows.recorder.announce(self.scope, self.usage.revision, || left.into());
            self.store_head(rows, to, row, (moved.value, None), moved.expires_at_ms)?;
            rows.recorder.announce(self.scope, self.usage.revision, || arrived.into());
        } else {
            // Only watchers need the value.
            let copy =
                rows.recorder.watches(self.scope).then(|| moved.with_value(rows.read(), self.scope, <[u8]>::to_vec));
            let value = Value::new(copy.transpose()?.unwrap_or_default(), usize::MAX).expect("it has no bound");
            let expires_at_ms = moved.expires_at_ms;
            self.replace(rows, to, row, moved, |keeps_expiry| Effect::Set { value, expires_at_ms, keeps_expiry })?;
        }
        self.quota_bytes = quota_bytes;
        Ok(self.release(rows, row.stored()?)?)
    }

    /// Stores a head. `edit` is given if it has changed a large collection in place.
    pub(super) fn store_head<T: Transaction>(
        &mut self,
        rows: &mut Rows<T>,
        key: &Key,
        row: &Target,
        (head, edit): (&[u8], Option<&Edit>),
        expires_at_ms: Option<u64>,
    ) -> Result<(), Abort> {
        let new = StoredValue { is_collection: true, ..StoredValue::new(head, expires_at_ms) };
        let summary = Head::split(head)?.0.shown();
        self.replace(rows, key, row, new, |keeps_expiry| Effect::Edit {
            summary,
            expires_at_ms,
            keeps_expiry,
            members: edit.and_then(Edit::without_values).map(Into::into),
        })
    }

    /// Gives up the members or the body of a key whose row was removed or replaced.
    pub(super) fn release<T: Transaction>(
        &self,
        rows: &mut Rows<T>,
        old: Option<StoredValue<'_>>,
    ) -> Result<(), Fault> {
        old.map_or(Ok(()), |old| reap::release(rows, self.scope, old))
    }
}
