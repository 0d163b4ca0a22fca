//! Removes the rows of collections that have ended, in bounded steps.
//!
//! No head refers to those rows any more, and their quota was refunded. In the Cache their bytes stay in the totals, and
//! so count against the node's memory, until they are removed.

use storage::{KeyRange, Row, Transaction};

use crate::{
    bounds::PURGE_BYTES_MAX,
    ids::{ScopeId, Store},
    layout::{
        self, Deletion, Head, StoredValue,
        members::{self, Collection, MemberCounts, PREFIX_BYTES, Unreaped},
        row,
    },
    outcome::Fault,
    rows::Rows,
    space::Space,
    summary::SpaceSummary,
};

/// Queues the members' rows, if `old` is the head of a collection that has any. The body of a long value is removed at once.
#[inline]
pub(super) fn release<T: Transaction>(rows: &mut Rows<T>, scope: ScopeId, old: StoredValue<'_>) -> Result<(), Fault> {
    if let Some(body) = old.body() {
        rows.remove_body(scope, body);
    } else if old.is_collection
        && let (Head { id: Some(id), summary, .. }, _) = Head::split(old.value)?
    {
        rows.store(&members::unreaped_key(scope, id), &Unreaped { kind: summary.kind, cursor: Vec::new() })?;
        count(rows, (scope, Space::of_id(id)), 0, summary.bytes.cast_signed())?;
    }
    Ok(())
}

/// Removes up to `rows_max` of the scope's unreaped rows. Returns their number, and whether none is left.
pub(super) fn step<T: Transaction>(rows: &mut Rows<T>, scope: ScopeId, rows_max: u32) -> Result<(u32, bool), Fault> {
    let (mut removed, mut removed_bytes) = (0, 0);
    let mut queue = KeyRange::prefix(&row::UNREAPED.key(scope));
    while counts(rows, scope)?.unreaped_bytes > 0 {
        let (queue_key, row) = rows.scan(queue.clone()).next().ok_or(Fault::Unbalanced { scope })??;
        let Unreaped { kind, cursor } = layout::decode(&row)?;
        let collection = Collection { scope, id: members::owner(&queue_key)?.1, kind };
        let mut last = None;
        for range in collection.reaped_from(&cursor) {
            let (start, mut page, mut is_done) = (range.start.clone(), Vec::new(), true);
            for row in rows.scan(range) {
                if removed >= rows_max || removed_bytes >= PURGE_BYTES_MAX {
                    is_done = false;
                    break;
                }
                let (key, value) = row?;
                (removed, removed_bytes) = (removed + 1, removed_bytes + key.len() + value.len());
                page.push((key, value));
            }
            remove_members(rows, collection, &start, &page)?;
            last = page.pop().map(|(key, _)| key).or(last);
            if !is_done {
                if let Some(last) = last {
                    let cursor = last[PREFIX_BYTES..].iter().take(Deletion::CURSOR_BYTES_MAX).copied().collect();
                    rows.store(&queue_key, &Unreaped { kind, cursor })?;
                }
                return Ok((removed, false));
            }
        }
        rows.remove(&queue_key, &row);
        queue.start = queue_key;
    }
    Ok((removed, true))
}

/// Removes rows of a collection that has ended, which are [adjacent](Rows::remove_adjacent).
fn remove_members<T: Transaction>(
    rows: &mut Rows<T>,
    collection: Collection,
    start: &[u8],
    page: &[Row],
) -> Result<(), Fault> {
    rows.remove_adjacent(start, page);
    let (mut members, mut bytes) = (0, 0);
    for (key, value) in page {
        if let Some(name) = collection.name(key)? {
            (members, bytes) = (members + 1, bytes + collection.kind.member_bytes(name, value).cast_signed());
        }
    }
    count(rows, (collection.scope, Space::of_id(collection.id)), -members, -bytes)
}

pub(super) fn counts<T: Transaction>(rows: &Rows<T>, scope: ScopeId) -> Result<MemberCounts, Fault> {
    Ok(rows.load(&row::MEMBER_COUNTS.key(scope))?.unwrap_or_default())
}

/// Adds to the scope's [`MemberCounts`], for rows in the ranges of `space`.
pub(super) fn count<T: Transaction>(
    rows: &mut Rows<T>,
    (scope, space): (ScopeId, Space),
    members: i64,
    unreaped_bytes: i64,
) -> Result<(), Fault> {
    if (members, unreaped_bytes) == (0, 0) {
        return Ok(());
    }
    let key = row::MEMBER_COUNTS.key(scope);
    let row = rows.get(&key)?;
    let before: MemberCounts = row.as_deref().map(layout::decode).transpose()?.unwrap_or_default();
    let sums = before.members.checked_add_signed(members).zip(before.unreaped_bytes.checked_add_signed(unreaped_bytes));
    match sums.ok_or(Fault::Unbalanced { scope })? {
        (0, 0) => rows.remove(&key, row.as_deref().unwrap_or_default()),
        (members, unreaped_bytes) => {
            rows.replace(&key, row.as_deref(), &layout::encode(&MemberCounts { members, unreaped_bytes }));
        }
    }
    if space != Space::HOME {
        rows.change_summary(scope, space, SpaceSummary { members, unreaped_bytes, ..SpaceSummary::default() });
    }
    if rows.store == Store::Cache { rows.count_unreaped(scope, unreaped_bytes) } else { Ok(()) }
}
