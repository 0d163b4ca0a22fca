//! Idempotency records: the stored outcomes of requests that a client may repeat (`docs/api.md`).
//!
//! 1. An accepted request stores its outcome in a row of its own, in the same transaction as its writes.
//! 2. One more row lists all records that a log entry has added to a scope. Its key is the entry's index, so the lists
//!    are sorted by age.
//! 3. An expired record is ignored, and is deleted later together with its list. Each new list deletes expired lists
//!    until about twice as many records are gone as it adds. The removal of expired keys deletes the rest.
//! 4. In the Cache, the records count as their scope's real memory.

use std::collections::BTreeSet;

use storage::{KeyRange, Transaction};

use super::{producers, receipts};
use crate::{
    bounds::{REQUEST_KEPT_MS, REQUEST_KEPT_WRITES},
    command::{Once, Receipt},
    ids::{RequestId, ScopeId, Slot, Store},
    layout::{self, RecordBytes, RequestCursor, RequestList, row},
    outcome::{Accepted, Fault, Rejection, RequestRecord, WriteOutcome, WritesOutcome},
    query,
    rows::{Abort, Rows},
    usage::REVISION_GAP,
};

/// A scope's idempotency records. The time and the revision decide which of them have expired.
pub(super) struct IdempotencyRecords {
    pub(super) scope: ScopeId,
    /// The state's time.
    pub(super) now_ms: u64,
    /// The scope's revision.
    pub(super) revision: u64,
}

impl IdempotencyRecords {
    /// Returns the first outcome of a repeated request. Refuses a different request with the same idempotency key.
    pub(super) fn replay<T: Transaction>(&self, rows: &Rows<T>, once: Once) -> Result<Option<WritesOutcome>, Abort> {
        let record: Option<RequestRecord> = rows.load(&layout::request_record_key(self.scope, once.request))?;
        let Some(record) =
            record.filter(|record| !self.has_expired(rows.rules().has_revision_gaps, record.at_ms, record.revision))
        else {
            return Ok(None);
        };
        if record.fingerprint != once.fingerprint {
            return Err(Rejection::RequestReused.into());
        }
        // A restore raises the record's own revision. The last write still has the revision of the first outcome.
        let revision = record.writes.last().map_or(record.revision, |last| last.revision);
        let accepted = Accepted::of(record.writes.into_iter().map(Ok).collect());
        let accepted = Accepted { is_replay: true, was_absent: record.was_absent, ..accepted };
        Ok(Some(WritesOutcome { revision, result: Ok(accepted) }))
    }

    /// Stores the outcome of a request in the log entry `index`. The caller must also [list](Self::list) the request.
    pub(super) fn insert<T: Transaction>(
        &self,
        rows: &mut Rows<T>,
        once: Once,
        index: u64,
        accepted: &Accepted,
    ) -> Result<(), Fault> {
        let record = RequestRecord {
            fingerprint: once.fingerprint,
            index,
            at_ms: self.now_ms,
            revision: self.revision,
            was_absent: accepted.was_absent,
            writes: accepted.applied().collect(),
        };
        counted(rows, self.scope, |rows| rows.store(&layout::request_record_key(self.scope, once.request), &record))
    }

    /// Refuses receipts unless all are new. Unlike other records, a receipt counts until it is deleted.
    pub(super) fn check_new<T: Transaction>(
        &self,
        rows: &Rows<T>,
        receipts: &[Receipt],
        has_producers: bool,
    ) -> Result<(), Abort> {
        let mut seen = BTreeSet::new();
        for Receipt { once, .. } in receipts {
            let exists = match has_producers && once.sequence().is_some() {
                true => query::last_receipt(rows.read(), self.scope, *once)?.is_some(),
                false => rows.contains(&layout::request_record_key(self.scope, once.request))?,
            };
            if exists || !seen.insert(once.request.0) {
                return Err(Rejection::RevisionDiffers.into());
            }
        }
        Ok(())
    }

    /// As [`IdempotencyRecords::insert`], for a [receipt](receipts).
    pub(super) fn insert_receipt<T: Transaction>(
        &self,
        rows: &mut Rows<T>,
        receipt: &Receipt,
        index: u64,
    ) -> Result<(), Fault> {
        let commands = WriteOutcome { revision: self.revision, sum: Some(receipt.commands.into()), changed: false };
        self.insert(rows, receipt.once, index, &Accepted::of(vec![Ok(commands)]))?;
        let (id, replies) = (receipt.once.request, receipt.replies.as_bytes());
        counted(rows, self.scope, |rows| receipts::keep(rows, self.scope, index, id, replies))
    }

    /// Lists the records that the log entry `index` has added, and deletes some expired records.
    pub(super) fn list<T: Transaction>(
        &self,
        rows: &mut Rows<T>,
        index: u64,
        ids: Vec<RequestId>,
    ) -> Result<(), Fault> {
        let deleted_max = u32::try_from(2 * ids.len()).unwrap_or(u32::MAX);
        let row_key = layout::request_list_key(self.scope, index);
        // The scope's commands need not be consecutive, so the entry may have a list already.
        let mut listed: RequestList = rows.load(&row_key)?.unwrap_or_default();
        listed.ids.extend(ids);
        let listed = RequestList { at_ms: self.now_ms, revision: self.revision, ids: listed.ids };
        counted(rows, self.scope, |rows| rows.store(&row_key, &listed))?;
        rows.add_slot(Slot::of(self.now_ms + REQUEST_KEPT_MS), self.scope)?;
        self.delete_expired(rows, deleted_max)?;
        Ok(())
    }

    /// Deletes about `requests_max` expired records, the oldest first. Returns whether no expired record is left.
    pub(super) fn delete_expired<T: Transaction>(&self, rows: &mut Rows<T>, requests_max: u32) -> Result<bool, Fault> {
        let has_gaps = rows.rules().has_revision_gaps;
        delete_while(rows, self.scope, requests_max, |oldest| self.has_expired(has_gaps, oldest.at_ms, oldest.revision))
    }

    /// The gap that a restore leaves in the revisions is no write, so a request from before it is still applied once.
    fn has_expired(&self, has_gaps: bool, at_ms: u64, revision: u64) -> bool {
        let writes = self.revision.saturating_sub(revision);
        at_ms + REQUEST_KEPT_MS < self.now_ms
            || REQUEST_KEPT_WRITES < if has_gaps { writes % REVISION_GAP } else { writes }
    }
}

/// Deletes about `requests_max` records of a scope that is being removed. Returns whether no record is left.
pub(super) fn delete_all<T: Transaction>(rows: &mut Rows<T>, scope: ScopeId, requests_max: u32) -> Result<bool, Fault> {
    let is_done =
        delete_while(rows, scope, requests_max, |_| true)? && producers::delete_all(rows, scope, requests_max)?;
    if is_done {
        rows.discard(&row::REQUEST_CURSOR.key(scope))?;
        rows.discard(&row::RECORD_BYTES.key(scope))?;
    }
    Ok(is_done)
}

/// The scope's oldest list, with its entry's index.
pub(super) fn oldest<T: Transaction>(rows: &Rows<T>, scope: ScopeId) -> Result<Option<(u64, RequestList)>, Fault> {
    let cursor: RequestCursor = rows.load(&row::REQUEST_CURSOR.key(scope))?.unwrap_or_default();
    let mut range = KeyRange::prefix(&row::REQUEST_LIST.key(scope));
    range.start = layout::request_list_key(scope, cursor.index).to_vec().into();
    let Some(row) = rows.scan(range).next() else { return Ok(None) };
    let (row_key, row) = row?;
    Ok(Some((layout::row_number(&row_key)?, layout::decode(&row)?)))
}

fn delete_while<T: Transaction>(
    rows: &mut Rows<T>,
    scope: ScopeId,
    requests_max: u32,
    has_expired: impl Fn(&RequestList) -> bool,
) -> Result<bool, Fault> {
    let mut left = u64::from(requests_max);
    while let Some((index, listed)) = oldest(rows, scope)?.filter(|(_, listed)| has_expired(listed)) {
        if left == 0 {
            return Ok(false);
        }
        counted(rows, scope, |rows| {
            for id in &listed.ids {
                let row_key = layout::request_record_key(scope, *id);
                // A request that was repeated after its record expired has a new record, which belongs to a later list.
                if rows.load::<RequestRecord>(&row_key)?.is_some_and(|first| first.index == index) {
                    rows.discard(&row_key)?;
                }
                receipts::discard(rows, scope, &layout::replies_key(scope, index, *id))?;
            }
            rows.discard(&layout::request_list_key(scope, index))
        })?;
        left = left.saturating_sub(listed.ids.len() as u64);
        rows.store(&row::REQUEST_CURSOR.key(scope), &RequestCursor { index: index + 1 })?;
    }
    Ok(true)
}

/// Changes a scope's records, and keeps its [`RecordBytes`] up to date.
fn counted<T: Transaction>(
    rows: &mut Rows<T>,
    scope: ScopeId,
    change: impl FnOnce(&mut Rows<T>) -> Result<(), Fault>,
) -> Result<(), Fault> {
    let before = rows.growth_bytes;
    change(rows)?;
    if rows.store != Store::Cache || !rows.rules().has_record_bytes {
        return Ok(());
    }
    let key = row::RECORD_BYTES.key(scope);
    let RecordBytes(bytes) = rows.load(&key)?.unwrap_or_default();
    match bytes.saturating_add_signed(rows.growth_bytes - before) {
        0 => rows.discard(&key),
        bytes => rows.store(&key, &RecordBytes(bytes)),
    }
}
