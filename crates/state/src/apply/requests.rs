//! The first answers to requests, kept for those who send them again (`docs/api.md`, section 1).
//!
//! 1. An accepted request leaves its answer in a row of its own, in the transaction of its writes.
//! 2. All requests of a scope that one entry of the log answers are listed in one more row. Its key is the entry's index, so
//!    that the lists lie in the order of time.
//! 3. An answer that is too old counts as forgotten. Its row goes later, with its list: each new list removes twice what it
//!    brings, and the removal of expired keys does the rest.

use storage::{KeyRange, Transaction};

use crate::{
    bounds::{REQUEST_KEPT_MS, REQUEST_KEPT_WRITES},
    ids::{RequestId, ScopeId, Slot},
    layout::{self, Remembered, RememberedIds, RequestCursor},
    outcome::Fault,
    rows::Rows,
};

/// What a scope remembers at some moment.
pub(super) struct Memory {
    pub(super) scope: ScopeId,
    /// The state's time.
    pub(super) now_ms: u64,
    /// The scope's counter of writes.
    pub(super) revision: u64,
}

impl Memory {
    /// The first answer to a request, unless it is forgotten.
    pub(super) fn recall<T: Transaction>(
        &self,
        rows: &Rows<T>,
        request: RequestId,
    ) -> Result<Option<Remembered>, Fault> {
        let first: Option<Remembered> = rows.load(&layout::remembered_key(self.scope, request))?;
        Ok(first.filter(|first| !self.is_over(first.at_ms, first.revision)))
    }

    /// Keeps the answer to a request, which must be [listed](Memory::list) too.
    pub(super) fn remember<T: Transaction>(
        &self,
        rows: &mut Rows<T>,
        request: RequestId,
        first: &Remembered,
    ) -> Result<(), Fault> {
        rows.store(&layout::remembered_key(self.scope, request), first)
    }

    /// Lists the requests that the entry at `index` has answered, and forgets some that are over.
    pub(super) fn list<T: Transaction>(
        &self,
        rows: &mut Rows<T>,
        index: u64,
        ids: Vec<RequestId>,
    ) -> Result<(), Fault> {
        let forgotten_max = u32::try_from(2 * ids.len()).unwrap_or(u32::MAX);
        let row_key = layout::remembered_ids_key(self.scope, index);
        // The scope's commands may stand in more than one place of the entry.
        let mut listed: RememberedIds = rows.load(&row_key)?.unwrap_or_default();
        listed.ids.extend(ids);
        rows.store(&row_key, &RememberedIds { at_ms: self.now_ms, revision: self.revision, ids: listed.ids })?;
        rows.add_slot(Slot::of(self.now_ms + REQUEST_KEPT_MS), self.scope)?;
        self.forget(rows, forgotten_max)?;
        Ok(())
    }

    /// Removes answers that are over, the oldest first, some `requests_max` of them. Answers whether none is left.
    pub(super) fn forget<T: Transaction>(&self, rows: &mut Rows<T>, requests_max: u32) -> Result<bool, Fault> {
        forget_while(rows, self.scope, requests_max, |oldest| self.is_over(oldest.at_ms, oldest.revision))
    }

    fn is_over(&self, at_ms: u64, revision: u64) -> bool {
        at_ms + REQUEST_KEPT_MS < self.now_ms || revision + REQUEST_KEPT_WRITES < self.revision
    }
}

/// Removes all answers of a scope that is being removed, some `requests_max` at a time. Answers whether none is left.
pub(super) fn forget_all<T: Transaction>(rows: &mut Rows<T>, scope: ScopeId, requests_max: u32) -> Result<bool, Fault> {
    let is_done = forget_while(rows, scope, requests_max, |_| true)?;
    if is_done {
        rows.discard(&layout::request_cursor_key(scope))?;
    }
    Ok(is_done)
}

/// The scope's oldest list, with its entry's index.
pub(super) fn oldest<T: Transaction>(rows: &Rows<T>, scope: ScopeId) -> Result<Option<(u64, RememberedIds)>, Fault> {
    let cursor: RequestCursor = rows.load(&layout::request_cursor_key(scope))?.unwrap_or_default();
    let mut range = KeyRange::prefix(&layout::remembered_ids_prefix(scope));
    range.start = layout::remembered_ids_key(scope, cursor.index).to_vec().into();
    let Some(row) = rows.scan(range).next() else { return Ok(None) };
    let (row_key, row) = row?;
    Ok(Some((layout::remembered_ids_index(&row_key)?, layout::decode(&row)?)))
}

fn forget_while<T: Transaction>(
    rows: &mut Rows<T>,
    scope: ScopeId,
    requests_max: u32,
    is_over: impl Fn(&RememberedIds) -> bool,
) -> Result<bool, Fault> {
    let mut left = u64::from(requests_max);
    while let Some((index, listed)) = oldest(rows, scope)?.filter(|(_, listed)| is_over(listed)) {
        if left == 0 {
            return Ok(false);
        }
        for id in &listed.ids {
            let row_key = layout::remembered_key(scope, *id);
            // One that was forgotten and asked again belongs to a later list.
            if rows.load::<Remembered>(&row_key)?.is_some_and(|first| first.index == index) {
                rows.discard(&row_key)?;
            }
        }
        left = left.saturating_sub(listed.ids.len() as u64);
        rows.discard(&layout::remembered_ids_key(scope, index))?;
        rows.store(&layout::request_cursor_key(scope), &RequestCursor { index: index + 1 })?;
    }
    Ok(true)
}
