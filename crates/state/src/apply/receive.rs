//! Stores a chunk's keys and idempotency records in the arriving scope.
//!
//! It uses the writer of ordinary writes, so the copy's usage and indexes are right after every chunk. A chunk comes
//! from outside the cluster: whatever is wrong with it is a refusal, and never a fault.

use storage::Transaction;

use super::{
    edit::Guarded,
    reap,
    requests::IdempotencyRecords,
    tenant::account_of,
    writer::{Target, Writer},
};
use crate::{
    bounds::PURGE_BYTES_MAX,
    changes::Removal,
    ids::{ScopeId, Store},
    layout::{self, Head, body::INLINE_BYTES_MAX, pending},
    member::Edit,
    moves::{Arrival, Chunk, Content, Item},
    outcome::{Rejection, RequestRecord},
    pack::digest,
    rows::{Abort, Rows},
    space::{REVISION_END, Space},
    usage::Usage,
};

/// Returns the scope's new usage. The caller rolls a refused chunk back.
pub(super) fn store<T: Transaction>(
    rows: &mut Rows<T>,
    (scope, arrival): (ScopeId, &mut Arrival),
    chunk: &Chunk,
    index: u64,
    now_ms: u64,
) -> Result<Usage, Abort> {
    let mut opened = account_of(rows, scope)?;
    let mut writer = Writer::unlimited(Store::Values, scope, now_ms, opened.account.usage);
    let revision = chunk.revision.max(writer.usage.revision);
    check_revision(revision)?;
    for item in &chunk.items {
        if item.key.as_bytes().is_empty() || item.revision > revision {
            return Err(Rejection::CopyDiffers.into());
        }
        // The writer gives a key the next revision.
        writer.usage.revision = item.revision.saturating_sub(1);
        writer.receive(rows, item, Some(&mut arrival.collections))?;
    }
    let usage = Usage { revision, ..writer.usage };
    opened.account.usage = usage;
    opened.store(rows)?;

    for (id, record) in &chunk.records {
        check_revision(record.revision)?;
        rows.store(&layout::request_record_key(scope, *id), &RequestRecord { index, at_ms: now_ms, ..record.clone() })?;
    }
    if let Some(revision) = chunk.records.iter().map(|(_, record)| record.revision).max() {
        let ids = chunk.records.iter().map(|(id, _)| *id).collect();
        IdempotencyRecords { scope, now_ms, revision }.list(rows, index, ids)?;
    }
    if let Some((from, bytes, expected)) = &chunk.digest
        && (*bytes > PURGE_BYTES_MAX || digest(rows.read(), scope, from, *bytes)?.0 != *expected)
    {
        return Err(Rejection::CopyDiffers.into());
    }
    Ok(usage)
}

pub(super) fn check_revision(revision: u64) -> Result<(), Rejection> {
    if revision < REVISION_END / 2 { Ok(()) } else { Err(Rejection::CopyDiffers) }
}

impl Writer {
    /// Stores an item. `ids` counts the ids that large collections and long values have got in a new copy. Among live keys, they get revisions.
    pub(super) fn receive<T: Transaction>(
        &mut self,
        rows: &mut Rows<T>,
        item: &Item,
        ids: Option<&mut u64>,
    ) -> Result<(), Abort> {
        self.receive_from(self.now_ms, rows, item, ids)
    }

    /// The same for an item whose times to live count from `origin_ms`.
    pub(super) fn receive_from<T: Transaction>(
        &mut self,
        origin_ms: u64,
        rows: &mut Rows<T>,
        item: &Item,
        mut ids: Option<&mut u64>,
    ) -> Result<(), Abort> {
        let (next_id, space) = (self.next_id(rows, &item.key), rows.ranges_for(Some(item.key.space())));
        let mut id = |is_new: bool| {
            ids.as_deref_mut().map_or(next_id, |count| {
                *count += u64::from(is_new);
                space.copied_id(*count)
            })
        };
        let (key, row) = (&item.key, Target::read(rows.read(), self.store, self.scope, &item.key)?);
        let expires_at_ms = item.ttl_ms.map(|ttl_ms| origin_ms.saturating_add(ttl_ms));
        let (edit, has_rows) = match &item.content {
            Content::Absent => return self.delete(rows, key, row, Removal::Requested),
            Content::Value(value) => {
                let id = id(rows.rules().has_bodies && value.as_bytes().len() > INLINE_BYTES_MAX);
                return self.put(rows, key, &row, (value.as_bytes(), || value.clone()), (expires_at_ms, id));
            }
            Content::Inline(edit) => (edit, false),
            Content::Rows(edit) => (edit, true),
        };
        let continued = continued(&row, edit)?.filter(|_| has_rows);
        if continued.is_none() {
            self.release(rows, row.stored()?)?;
        }
        let new_id = id(continued.is_none());
        let mut head = continued.unwrap_or_else(|| Head::new(edit.kind));
        head.id = head.id.or(has_rows.then_some(new_id));
        let members_before = head.row_members();
        let mut guarded = Guarded::by_caller(rows);
        // Pending entries are copied after the counters. Until then, only those that change during the move arrive.
        let is_new = head
            .large_stream(self.scope)
            .map_or(Ok(false), |it| pending::has_counters(&guarded, it))
            .map(|has| !has)?;
        guarded.apply(&mut head, (self.scope, new_id), edit, origin_ms)?;
        guarded.settle(&mut head, self.scope, self.now_ms)?;
        match head.large_stream(self.scope) {
            Some(stream) if head.summary.length == 0 => pending::remove(&mut guarded, stream)?,
            Some(stream) if is_new => guarded.index_new(stream)?,
            Some(_) | None => {}
        }
        let added_members = head.row_members().wrapping_sub(members_before).cast_signed();
        reap::count(rows, (self.scope, Space::of_id(head.id.unwrap_or(new_id))), added_members, 0)?;
        // The members that are copied so far may all be removed. Later ones then begin a new collection.
        if head.summary.length == 0 {
            return self.unlink(rows, key, &row, Removal::Requested);
        }
        self.store_head(rows, key, &row, (&head.encode(), None), expires_at_ms)
    }
}

/// The head of the large collection that `edit` adds to, if the key holds one.
fn continued(row: &Target, edit: &Edit) -> Result<Option<Head>, Abort> {
    let stored = row.stored()?.filter(|stored| stored.is_collection && !edit.is_new);
    let head = stored.map(|stored| Head::decode(stored.value)).transpose()?;
    Ok(head.filter(|head| head.id.is_some() && head.summary.kind == edit.kind))
}
