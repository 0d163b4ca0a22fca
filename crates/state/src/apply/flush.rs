//! Deletes all keys of a scope in one step.
//!
//! The proposer cannot do this with a list of deletes: a key that is created or renamed after the list was made would
//! survive.
//!
//! A lazy flush changes no key's row. It empties the account, and stores the revision up to which keys have ended
//! ([`Flushed`]). Readers skip those rows. A write removes the one that it meets, and the reaper removes the rest.

use storage::{KeyRange, Row, Transaction};

use super::{
    accounts::Opened,
    data::check_caller,
    reap,
    writer::{Target, Writer},
};
use crate::{
    bounds::{DELETE_KEY_BYTES_MAX, DELETE_KEYS_MAX, PURGE_BYTES_MAX},
    changes::Removal,
    command::Flush,
    ids::{ScopeId, Store},
    kv::Key,
    layout::{self, Deadline, Flushed},
    outcome::{Done, Fault, Rejection},
    rows::{Abort, Rows},
    usage::Usage,
};

/// The most bytes of rows that a flush reads into memory at a time.
const PAGE_BYTES: usize = 256 * 1024;
/// A flushed key counts as so many rows of a step, because its deadline and its access count lie elsewhere.
const ROWS_PER_KEY: u32 = 4;

pub(super) fn at_once<T: Transaction>(
    rows: &mut Rows<T>,
    store: Store,
    now_ms: u64,
    flush: Flush,
) -> Result<Done, Abort> {
    let Some(mut opened) = open(rows, store, flush)? else { return Ok(Done::Accepted) };
    let mut writer = Writer::unlimited(store, flush.scope, now_ms, opened.account.usage);
    let (savepoint, mut key_bytes) = (rows.savepoint(), 0);
    let deleted = for_each_key(rows, store, flush.scope, |rows, key, (row_key, row)| {
        key_bytes += key.as_bytes().len();
        if key_bytes > DELETE_KEY_BYTES_MAX {
            return Err(Rejection::NotReady.into());
        }
        writer.delete(rows, key, Target::found(&row_key, row), Removal::Requested)
    });
    deleted.inspect_err(|_| rows.rollback(savepoint))?;
    opened.account.usage = writer.usage;
    opened.store_changed(rows)?;
    Ok(Done::Accepted)
}

pub(super) fn lazily<T: Transaction>(
    rows: &mut Rows<T>,
    store: Store,
    now_ms: u64,
    flush: Flush,
) -> Result<Done, Abort> {
    let opened = open(rows, store, flush)?.filter(|opened| opened.account.usage.keys > 0);
    let Some(mut opened) = opened else { return Ok(Done::Accepted) };
    let (scope, usage) = (flush.scope, opened.account.usage);
    let earlier: Flushed = rows.load(&Flushed::key(scope))?.unwrap_or_default();
    // This bounds the rows that a scan must skip.
    if earlier.keys > DELETE_KEYS_MAX as u64 {
        return Err(Rejection::EvictionUnfinished.into());
    }
    if rows.recorder.watches(scope) {
        let mut writer = Writer::unlimited(store, scope, now_ms, usage);
        for_each_key(rows, store, scope, |rows, key, (_, row)| {
            writer.count_end(rows, key, layout::decode_value(&row)?, Removal::Requested)
        })?;
    }
    let (keys, bytes) = (earlier.keys + usage.keys, earlier.bytes + usage.bytes);
    rows.store(&Flushed::key(scope), &Flushed { revision: usage.revision, keys, bytes, cursor: Vec::new() })?;
    rows.may_have_flushed = true;
    opened.account.usage = Usage { bytes: 0, keys: 0, revision: usage.revision + usage.keys };
    opened.store(rows)?;
    if store == Store::Cache {
        rows.count_unreaped(scope, usage.bytes.cast_signed())?;
    }
    Ok(Done::Accepted)
}

/// Removes the flushed rows among the scope's next keys. Returns their number, or `None` if it has no flushed row.
pub(super) fn reap_step<T: Transaction>(
    rows: &mut Rows<T>,
    store: Store,
    scope: ScopeId,
    rows_max: u32,
) -> Result<Option<u32>, Fault> {
    let Some(mut flushed) = rows.load::<Flushed>(&Flushed::key(scope))? else { return Ok(None) };
    let prefix = layout::scope_prefix(store, scope);
    let range = KeyRange::prefix_after(&prefix, &layout::value_key(store, scope, &flushed.cursor));
    let mut page = read_page(rows.scan(range).take(rows_max.div_ceil(ROWS_PER_KEY).max(1) as usize), PURGE_BYTES_MAX)?;
    flushed.cursor = layout::client_key(&page.last().ok_or(Fault::Unbalanced { scope })?.0)?.to_vec();
    rows.store(&Flushed::key(scope), &flushed)?;
    page.retain(|(_, row)| flushed.horizon().hides(row));
    remove(rows, store, scope, &page)?;
    Ok(Some(page.len() as u32))
}

/// Removes flushed rows, which are in order, with their deadlines and access counts.
pub(super) fn remove<T: Transaction>(
    rows: &mut Rows<T>,
    store: Store,
    scope: ScopeId,
    flushed: &[Row],
) -> Result<(), Fault> {
    let (mut row_keys, mut bytes) = (Vec::with_capacity(flushed.len()), 0);
    for (row_key, row) in flushed {
        let (key, stored) = (layout::client_key(row_key)?, layout::decode_value(row)?);
        remove_references(rows, store, scope, key, stored)?;
        bytes += stored.size_bytes(key);
        row_keys.push(&**row_key);
    }
    rows.remove_sorted(&row_keys, flushed.iter().map(|(_, row)| &**row));
    count_removed(rows, store, scope, flushed.len() as u64, bytes)
}

/// Removes a key's deadline and access count, and leaves its members to the reaper.
pub(super) fn remove_references<T: Transaction>(
    rows: &mut Rows<T>,
    store: Store,
    scope: ScopeId,
    key: &[u8],
    stored: layout::StoredValue<'_>,
) -> Result<(), Fault> {
    reap::release(rows, store, scope, stored)?;
    if let Some(at_ms) = stored.indexed_at_ms() {
        rows.remove_deadline(Deadline { scope, at_ms, key });
    }
    if store == Store::Cache { rows.discard(&layout::access_count_key(scope, key)) } else { Ok(()) }
}

/// Subtracts removed rows from the scope's [`Flushed`].
pub(super) fn count_removed<T: Transaction>(
    rows: &mut Rows<T>,
    store: Store,
    scope: ScopeId,
    keys: u64,
    bytes: u64,
) -> Result<(), Fault> {
    let before: Flushed = rows.load(&Flushed::key(scope))?.unwrap_or_default();
    match before.keys.checked_sub(keys).zip(before.bytes.checked_sub(bytes)).ok_or(Fault::Unbalanced { scope })? {
        (0, 0) => rows.discard(&Flushed::key(scope))?,
        (keys, bytes) => rows.store(&Flushed::key(scope), &Flushed { keys, bytes, ..before })?,
    }
    if store == Store::Cache { rows.count_unreaped(scope, -bytes.cast_signed()) } else { Ok(()) }
}

/// Checks the caller and the number of keys, and returns the scope's account if it has one.
fn open<T: Transaction>(rows: &Rows<T>, store: Store, flush: Flush) -> Result<Option<Opened>, Abort> {
    let Flush { scope, api_key, control_index } = flush;
    check_caller(rows.read(), store, scope, api_key, control_index)?;
    match Opened::find(rows, scope)? {
        Some(opened) if opened.account.closed => Err(super::moves::why_closed(rows.read(), scope)),
        Some(opened) if opened.account.usage.keys > DELETE_KEYS_MAX as u64 => Err(Rejection::NotReady.into()),
        opened => Ok(opened),
    }
}

/// Visits each key of the scope, and makes one batch of the changes that are recorded meanwhile.
fn for_each_key<T: Transaction>(
    rows: &mut Rows<T>,
    store: Store,
    scope: ScopeId,
    mut visit: impl FnMut(&mut Rows<T>, &Key, Row) -> Result<(), Abort>,
) -> Result<(), Abort> {
    let (prefix, horizon, mark) = (layout::scope_prefix(store, scope), rows.horizon(scope)?, rows.recorder.mark());
    let mut range = KeyRange::prefix(&prefix);
    loop {
        let page = read_page(rows.scan(range), PAGE_BYTES)?;
        let Some((last, _)) = page.last() else { break };
        range = KeyRange::prefix_after(&prefix, last);
        for row in page.into_iter().filter(|(_, row)| !horizon.hides(row)) {
            let key = Key::new(layout::client_key(&row.0)?, usize::MAX);
            visit(rows, &key.map_err(|error| layout::damaged("a value's key", error))?, row)?;
        }
        (rows.pace)();
    }
    rows.recorder.join_since(mark);
    Ok(())
}

pub(super) fn read_page(rows: impl Iterator<Item = storage::Result<Row>>, bytes_max: usize) -> Result<Vec<Row>, Fault> {
    let (mut page, mut bytes) = (Vec::new(), 0);
    for row in rows {
        let (row_key, row) = row?;
        bytes += row_key.len() + row.len();
        page.push((row_key, row));
        if bytes >= bytes_max {
            break;
        }
    }
    Ok(page)
}
