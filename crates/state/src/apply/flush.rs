//! Deletes all keys of one space of a scope in one step.
//!
//! The proposer cannot do this with a list of deletes: a key that is created or renamed after the list was made would
//! survive.
//!
//! A lazy flush changes no key's row. It subtracts the space's usage from the account, and stores the revision up to which keys have ended
//! ([`Flushed`]). Readers skip those rows. A write removes the one that it meets, and the reaper removes the rest.
//! From [`Feature::Volume`] on, it takes any number of keys. In the Value Store it then deletes their rows at once, as ranges, if the
//! [summaries](crate::layout::summaries) allow that.

use storage::{KeyRange, Row, Transaction};

use super::{
    accounts::Opened,
    data::check_caller,
    history, producers, reap,
    writer::{Target, Writer},
};
use crate::{
    applied::Applied,
    bounds::{DELETE_KEY_BYTES_MAX, DELETE_KEYS_MAX, PURGE_BYTES_MAX},
    changes::Removal,
    command::Flush,
    feature::Feature,
    ids::{ScopeId, Store},
    kv::Key,
    layout::{self, Flushed, FlushedSpaces, SpaceUsage, row, spaces::own_parts},
    outcome::{Accepted, Done, Fault, Rejection},
    query,
    rows::{Abort, Rows},
    space::Space,
    summary::{SpaceSummary, Summaries},
    usage::{Account, Usage},
};

/// The most bytes of rows that a flush reads into memory at a time.
const PAGE_BYTES: usize = 256 * 1024;
/// A flushed key counts as so many rows of a step, because its deadline and its access count lie elsewhere.
const ROWS_PER_KEY: u32 = 4;

/// Ends the keys [`at_once`] or [`lazily`], unless the flush has a [receipt](producers).
pub(super) fn apply<T: Transaction>(
    rows: &mut Rows<T>,
    next: &Applied,
    flush: Flush,
    end_keys: fn(&mut Rows<T>, Store, u64, Flush) -> Result<Done, Abort>,
) -> Result<Done, Abort> {
    let flush @ Flush { scope, .. } = Flush { scope: rows.live(flush.scope)?, ..flush };
    let Some(once) = flush.once else { return end_keys(rows, next.store, next.time_unix_ms, flush) };
    if let Some(last) = query::last_receipt(rows.read(), scope, once)? {
        return producers::replay(once, &last).map(|_| Done::Accepted).map_err(|aborted| aborted.abort);
    }
    let done = end_keys(rows, next.store, next.time_unix_ms, flush);
    let result = match done {
        Ok(_) => Ok(Accepted::of(Vec::new())),
        // The proposer goes on in steps, after which a delayed attempt would succeed.
        Err(Abort::Refused(Rejection::NotReady)) => Err(Rejection::NotReady.into()),
        Err(_) => return done,
    };
    // Nothing would remove the receipt of a scope without an account.
    if Opened::find(rows, scope)?.is_some() {
        producers::replace(rows, scope, next.point().index, &producers::receipt_of(once, &result))?;
    }
    done
}

pub(super) fn at_once<T: Transaction>(
    rows: &mut Rows<T>,
    store: Store,
    now_ms: u64,
    flush: Flush,
) -> Result<Done, Abort> {
    let Some((mut opened, ended)) = open(rows, store, flush)? else { return Ok(Done::Accepted) };
    let (mut writer, savepoint) =
        (Writer::unlimited(store, flush.scope, now_ms, opened.account.usage), rows.savepoint());
    let deleted = for_each_key(rows, store, (flush, ended), |rows, key, (row_key, row)| {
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
    let opened = open(rows, store, flush)?.filter(|(_, ended)| ended.keys > 0);
    let Some((mut opened, ended)) = opened else { return Ok(Done::Accepted) };
    let (Flush { scope, space, .. }, usage) = (flush, opened.account.usage);
    let flushed: Option<Flushed> = rows.load(&row::FLUSHED.key(scope))?;
    match Feature::Volume.is_in(rows.level) {
        false if ended.keys > DELETE_KEYS_MAX as u64 => return Err(Rejection::NotReady.into()),
        false if flushed.as_ref().is_some_and(|flushed| flushed.keys > DELETE_KEYS_MAX as u64) => {
            return Err(Rejection::EvictionUnfinished.into());
        }
        false | true => {}
    }
    if rows.recorder.watches(scope) {
        let (mut writer, mark) = (Writer::unlimited(store, scope, now_ms, usage), rows.recorder.mark());
        let announced = for_each_key(rows, store, (flush, ended), |rows, key, (_, row)| {
            writer.announce_end(rows, key, layout::decode_value(&row)?, Removal::Requested)
        });
        // Replicas watch different scopes, so the size of the record must not decide the outcome.
        if let Err(Abort::Refused(Rejection::NotReady)) = announced {
            rows.recorder.rollback(mark);
            rows.recorder.recorded.resets.push((scope.owner(), usage.revision + ended.keys));
        } else {
            announced?;
        }
    }
    history::note_size(rows, scope)?;
    rows.take_summary_changes(scope, &mut opened.account.summaries);
    let Account { summaries, is_summarized, .. } = &opened.account;
    if *is_summarized && ended.keys == usage.keys {
        delete_all_rows(rows, scope, summaries, usage)?;
    } else if *is_summarized && summaries.of(space).links == 0 && !rows.horizon(scope)?.hides_in(space) {
        delete_rows(rows, flush, summaries, ended)?;
    } else {
        hide_rows(rows, flush, flushed, ended)?;
    }
    rows.count_in_space(scope, Some(space), (-ended.keys.cast_signed(), -ended.bytes.cast_signed()))?;
    opened.account.usage = Usage {
        bytes: usage.bytes - ended.bytes,
        keys: usage.keys - ended.keys,
        revision: usage.revision + ended.keys,
    };
    opened.store(rows)?;
    if store == Store::Cache {
        rows.count_unreaped(scope, ended.bytes.cast_signed())?;
    }
    Ok(Done::Accepted)
}

/// Deletes the rows of a space that has no links and no flushed rows.
fn delete_rows<T: Transaction>(
    rows: &mut Rows<T>,
    Flush { scope, space, .. }: Flush,
    summaries: &Summaries,
    ended: Usage,
) -> Result<(), Fault> {
    let (own, all) = (summaries.of(space), reap::counts(rows, scope)?);
    let all =
        SpaceSummary { members: all.members.cast_signed(), unreaped_bytes: all.unreaped_bytes.cast_signed(), ..own };
    let counted = if space == Space::HOME { summaries.iter().fold(all, |rest, (_, part)| rest + -part) } else { own };
    reap::count(rows, (scope, space), -counted.members, -counted.unreaped_bytes)?;
    rows.replaced_bytes += ended.bytes;
    rows.delete_ranges(scope, layout::summaries::ranges(scope, space), [(space, own.without_members())])
}

/// Deletes the rows of all spaces, including those that wait for the reaper.
fn delete_all_rows<T: Transaction>(
    rows: &mut Rows<T>,
    scope: ScopeId,
    summaries: &Summaries,
    usage: Usage,
) -> Result<(), Fault> {
    rows.delete_ranges(scope, row::of_keys(scope), summaries.iter())?;
    rows.replaced_bytes += usage.bytes;
    rows.discard(&row::FLUSHED.key(scope))?;
    rows.discard(&FlushedSpaces::key(scope))?;
    rows.discard(&row::MEMBER_COUNTS.key(scope))
}

/// Adds the `ended` keys of a space to those that wait for the reaper.
fn hide_rows<T: Transaction>(
    rows: &mut Rows<T>,
    Flush { scope, space, .. }: Flush,
    earlier: Option<Flushed>,
    ended: Usage,
) -> Result<(), Fault> {
    let start = space.stored(b"");
    let mut flushed = earlier.unwrap_or(Flushed { cursor: start.clone(), ..Flushed::default() });
    match space.number() {
        None => flushed.revision = ended.revision,
        Some(number) => {
            let mut spaces: FlushedSpaces = rows.load(&FlushedSpaces::key(scope))?.unwrap_or_default();
            spaces.0[usize::from(number)] = ended.revision;
            rows.store(&FlushedSpaces::key(scope), &spaces)?;
        }
    }
    let (keys, bytes, cursor) = (flushed.keys + ended.keys, flushed.bytes + ended.bytes, flushed.cursor.min(start));
    rows.store(&row::FLUSHED.key(scope), &Flushed { revision: flushed.revision, keys, bytes, cursor })?;
    rows.may_have_flushed = true;
    Ok(())
}

/// Removes the flushed rows among the scope's next keys. Returns their number, or `None` if it has no flushed row.
pub(super) fn reap_step<T: Transaction>(
    rows: &mut Rows<T>,
    store: Store,
    scope: ScopeId,
    rows_max: u32,
) -> Result<Option<u32>, Fault> {
    let Some(mut flushed) = rows.load::<Flushed>(&row::FLUSHED.key(scope))? else { return Ok(None) };
    let prefix = layout::values(store).key(scope);
    let range = KeyRange::prefix_after(&prefix, &layout::value_key(store, scope, &flushed.cursor));
    let start = range.start.clone();
    let page = read_page(rows.scan(range).take(rows_max.div_ceil(ROWS_PER_KEY).max(1) as usize), PURGE_BYTES_MAX)?;
    flushed.cursor = layout::client_key(&page.last().ok_or(Fault::Unbalanced { scope })?.0)?.to_vec();
    rows.store(&row::FLUSHED.key(scope), &flushed)?;
    let horizon = layout::Horizon::of(rows.read(), scope)?;
    let (mut keys, mut bytes) = (0, 0);
    for (number, hidden) in page.split(|(_, row)| !horizon.hides(row)).enumerate() {
        let Some((first, _)) = hidden.first() else { continue };
        keys += hidden.len() as u32;
        bytes += remove_adjacent(rows, store, scope, if number == 0 { &start } else { first }, hidden)?;
    }
    count_removed(rows, store, scope, keys.into(), bytes)?;
    Ok(Some(keys))
}

/// Removes a flushed row that a command has met.
pub(super) fn remove<T: Transaction>(rows: &mut Rows<T>, store: Store, scope: ScopeId, row: Row) -> Result<(), Fault> {
    let bytes = remove_adjacent(rows, store, scope, &row.0, std::slice::from_ref(&row))?;
    count_removed(rows, store, scope, 1, bytes)
}

/// Removes [adjacent](Rows::remove_adjacent) flushed rows with their deadlines and access counts, and returns their bytes.
fn remove_adjacent<T: Transaction>(
    rows: &mut Rows<T>,
    store: Store,
    scope: ScopeId,
    start: &[u8],
    flushed: &[Row],
) -> Result<u64, Fault> {
    let mut bytes = 0;
    for (row_key, row) in flushed {
        let (key, stored) = (layout::client_key(row_key)?, layout::decode_value(row)?);
        remove_references(rows, store, scope, key, stored)?;
        bytes += stored.size_bytes(key);
    }
    rows.remove_adjacent(start, flushed);
    Ok(bytes)
}

/// Removes a key's deadline and access count, and leaves its members to the reaper.
pub(super) fn remove_references<T: Transaction>(
    rows: &mut Rows<T>,
    store: Store,
    scope: ScopeId,
    key: &[u8],
    stored: layout::StoredValue<'_>,
) -> Result<(), Fault> {
    reap::release(rows, scope, stored)?;
    if let Some(deadline) = stored.deadline(scope, key) {
        rows.remove_deadline(deadline);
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
    let before: Flushed = rows.load(&row::FLUSHED.key(scope))?.unwrap_or_default();
    match before.keys.checked_sub(keys).zip(before.bytes.checked_sub(bytes)).ok_or(Fault::Unbalanced { scope })? {
        (0, 0) => rows.discard(&row::FLUSHED.key(scope)).and_then(|()| rows.discard(&FlushedSpaces::key(scope)))?,
        (keys, bytes) => rows.store(&row::FLUSHED.key(scope), &Flushed { keys, bytes, ..before })?,
    }
    if store == Store::Cache { rows.count_unreaped(scope, -bytes.cast_signed()) } else { Ok(()) }
}

/// Checks the caller. Returns the scope's account if it has one, and the usage of the space.
fn open<T: Transaction>(rows: &Rows<T>, store: Store, flush: Flush) -> Result<Option<(Opened, Usage)>, Abort> {
    let Flush { scope, api_key, control_index, space, .. } = flush;
    check_caller(rows.read(), store, scope, api_key, control_index)?;
    let Some(opened) = Opened::find(rows, scope)? else { return Ok(None) };
    let usage = SpaceUsage::part(rows.read(), scope, space, opened.account.usage)?;
    if opened.account.closed { Err(super::moves::why_closed(rows.read(), scope)) } else { Ok(Some((opened, usage))) }
}

/// Visits each key of the space, and makes one batch of the changes that are recorded meanwhile. Refuses more keys than one command may delete.
fn for_each_key<T: Transaction>(
    rows: &mut Rows<T>,
    store: Store,
    (Flush { scope, space, .. }, usage): (Flush, Usage),
    mut visit: impl FnMut(&mut Rows<T>, &Key, Row) -> Result<(), Abort>,
) -> Result<(), Abort> {
    if usage.keys > DELETE_KEYS_MAX as u64 {
        return Err(Rejection::NotReady.into());
    }
    let (horizon, mark, mut key_bytes) = (rows.horizon(scope)?, rows.recorder.mark(), 0);
    let all = KeyRange::prefix(&layout::value_key(store, scope, &space.stored(b"")));
    // Earlier releases have no numbered spaces to leave out.
    let parts = if rows.rules().has_databases { own_parts(all, (store, scope), space).into() } else { vec![all] };
    for mut range in parts {
        while !range.is_empty() {
            let page = read_page(rows.scan(range.clone()), PAGE_BYTES)?;
            let Some((last, _)) = page.last() else { break };
            range.start = [last, &[0][..]].concat().into();
            for row in page.into_iter().filter(|(_, row)| !horizon.hides(row)) {
                let key = Key::of_stored(layout::client_key(&row.0)?);
                let key = key.map_err(|error| layout::damaged("a value's key", error))?;
                key_bytes += key.stored().len();
                if key_bytes > DELETE_KEY_BYTES_MAX {
                    return Err(Rejection::NotReady.into());
                }
                visit(rows, &key, row)?;
            }
            (rows.pace)();
        }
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
