//! Removes the data of a deleted scope in bounded steps, so that other commands are not delayed.
//!
//! 1. The scope is closed, and accepts no more writes. In the Value Store, deleting the API key closes it. The Cache
//!    stores no API keys, so `CloseScope` closes it there.
//! 2. Each `Purge` removes some rows and subtracts their size from the usage. The last one also removes the account.
//! 3. `Finish` removes the scope's deletion record from the Value Store. The Cache keeps this small row until its
//!    generation ends, to refuse writes that were in flight when the scope was closed.

use storage::{Bytes, KeyRange, Transaction};

use super::{
    accounts::{self, Opened},
    edit, flush, reap, requests, scripts, spare,
};
use crate::{
    bounds::PURGE_BYTES_MAX,
    command::Cleanup,
    ids::{ScopeId, Store},
    layout::scripts::Queue,
    layout::{self, Deletion, row},
    member::Kind,
    outcome::{Done, Fault, Rejection},
    rows::{Abort, Rows},
};

pub(super) fn apply<T: Transaction>(rows: &mut Rows<T>, store: Store, cleanup: &Cleanup) -> Result<Done, Abort> {
    match (cleanup, store) {
        (Cleanup::CloseScope(scope), Store::Cache) => close(rows, *scope),
        (Cleanup::Purge { scope, rows_max }, Store::Values | Store::Cache) => purge(rows, store, *scope, *rows_max),
        (Cleanup::Reap { scope, rows_max }, Store::Values | Store::Cache) => {
            let (rows, done) = match flush::reap_step(rows, store, *scope, *rows_max)? {
                Some(removed) => (removed, false),
                None => reap::step(rows, *scope, *rows_max)?,
            };
            Ok(Done::Purged { rows, done })
        }
        (&Cleanup::Rank { scope, id, rows_max }, Store::Values | Store::Cache) => {
            edit::rank(rows, layout::members::Collection { scope, id, kind: Kind::SortedSet }, rows_max)
        }
        (&Cleanup::IndexPending { scope, id, rows_max }, Store::Values | Store::Cache) => {
            edit::index_pending(rows, layout::members::Collection { scope, id, kind: Kind::Stream }, rows_max)
        }
        (&Cleanup::ForgetScripts { scope, before }, Store::Values) => {
            Ok(scripts::flush(rows, Queue { scope, is_loaded: false }, before)?)
        }
        (&Cleanup::ForgetLoadedScripts { scope, before }, Store::Values) => {
            Ok(scripts::flush(rows, Queue { scope, is_loaded: true }, before)?)
        }
        (Cleanup::CompleteSummaries { scope, rest }, Store::Values | Store::Cache) => {
            accounts::complete_summaries(rows, *scope, rest)
        }
        (Cleanup::Finish(scope), Store::Values) => finish(rows, *scope),
        (Cleanup::CloseScope(_), Store::Values)
        | (Cleanup::Finish(_) | Cleanup::ForgetScripts { .. } | Cleanup::ForgetLoadedScripts { .. }, Store::Cache) => {
            Err(Rejection::WrongGroup.into())
        }
    }
}

/// Closes a scope. Closing it again has no effect. The root scope cannot be closed.
fn close<T: Transaction>(rows: &mut Rows<T>, scope: ScopeId) -> Result<Done, Abort> {
    if scope == ScopeId::ROOT {
        return Err(Rejection::NotReady.into());
    }
    if !rows.contains(&row::DELETION.key(scope))? {
        rows.store(&row::DELETION.key(scope), &Deletion::default())?;
        rows.discard(&row::FENCE.key(scope))?;
        rows.discard(&row::CACHE_PAUSE.key(scope))?;
        if let Some(mut opened) = Opened::find(rows, rows.live(scope)?)? {
            opened.account.closed = true;
            opened.store(rows)?;
        }
    }
    Ok(Done::Accepted)
}

fn purge<T: Transaction>(rows: &mut Rows<T>, store: Store, scope: ScopeId, rows_max: u32) -> Result<Done, Abort> {
    let mut deletion: Deletion = rows.load(&row::DELETION.key(scope))?.ok_or(Rejection::NotReady)?;
    if deletion.purged {
        return Ok(Done::Purged { rows: 0, done: true });
    }
    if rows.contains(&row::SPARE.key(scope))? {
        return spare::discard(rows, store, scope, rows_max).map(|_| Done::Purged { rows: 0, done: false });
    }
    let (live, remove_records) = (rows.live(scope)?, |rows: &mut Rows<T>| {
        Ok(requests::delete_all(rows, scope, rows_max)? && scripts::purge(rows, scope)?)
    });
    let (removed, done) = remove_keys(rows, (store, live), &mut deletion.cursor, rows_max, remove_records)?;
    if done {
        rows.discard(&row::EVICTED.key(scope))?;
        rows.discard(&row::EXPIRED.key(scope))?;
        rows.discard(&row::TWIN.key(scope))?;
        deletion = Deletion { cursor: Vec::new(), purged: true };
    }
    rows.store(&row::DELETION.key(scope), &deletion)?;
    Ok(Done::Purged { rows: removed, done })
}

/// Removes up to `rows_max` of the keys under one id, from `cursor` on. After the last, `then` removes more, and returns whether it is done.
/// Returns the number of keys, and whether all is gone, the account too.
pub(super) fn remove_keys<T: Transaction>(
    rows: &mut Rows<T>,
    (store, scope): (Store, ScopeId),
    cursor: &mut Vec<u8>,
    rows_max: u32,
    then: impl FnOnce(&mut Rows<T>) -> Result<bool, Fault>,
) -> Result<(u32, bool), Abort> {
    let start = layout::value_key(store, scope, cursor);
    let Step { taken, done } = next_step(rows, store, scope, &start, rows_max)?;
    let mut done = done && then(rows)?;
    let removed = u32::try_from(taken.len()).expect("a step takes at most rows_max rows, which is a u32");
    let (opened, horizon) = (Opened::find(rows, scope)?, rows.horizon(scope)?);
    match opened {
        Some(mut opened) => {
            for (key, value) in &taken {
                let client_key = layout::client_key(key)?;
                let stored = layout::decode_value(value)?;
                let bytes = stored.size_bytes(client_key);
                if horizon.hides(value) {
                    flush::count_removed(rows, store, scope, 1, bytes)?;
                } else {
                    opened.account.usage.replace(scope, Some(bytes), None, None)?;
                    rows.count_in_space(scope, stored.space, (-1, -bytes.cast_signed()))?;
                }
                flush::remove_references(rows, store, scope, client_key, stored)?;
                *cursor = client_key[..client_key.len().min(Deletion::CURSOR_BYTES_MAX)].to_vec();
            }
            rows.remove_adjacent(&start, &taken);
            done = done && reap::step(rows, scope, rows_max)?.1;
            if done { opened.remove(rows)? } else { opened.store(rows)? }
        }
        None if taken.is_empty() => {} // a scope that the cache never saw
        None => return Err(Fault::Unbalanced { scope }.into()),
    }
    if done {
        rows.discard(&row::EXPIRY_CURSOR.key(scope))?;
        rows.discard(&row::EVICTION_CURSOR.key(scope))?;
    }
    Ok((removed, done))
}

/// The rows that one purge step removes, and whether they are the scope's last.
struct Step {
    taken: Vec<(Bytes, Bytes)>,
    done: bool,
}

fn next_step<T: Transaction>(
    rows: &Rows<T>,
    store: Store,
    scope: ScopeId,
    start: &[u8],
    rows_max: u32,
) -> Result<Step, Fault> {
    let range = KeyRange { start: start.into(), ..KeyRange::prefix(&layout::values(store).key(scope)) };
    let mut taken = Vec::new();
    let mut taken_bytes = 0;
    for row in rows.scan(range) {
        if taken.len() as u64 >= u64::from(rows_max) || taken_bytes >= PURGE_BYTES_MAX {
            return Ok(Step { taken, done: false });
        }
        let (key, value) = row?;
        taken_bytes += key.len() + value.len();
        taken.push((key, value));
    }
    Ok(Step { taken, done: true })
}

fn finish<T: Transaction>(rows: &mut Rows<T>, scope: ScopeId) -> Result<Done, Abort> {
    let key = row::DELETION.key(scope);
    match rows.load::<Deletion>(&key)? {
        Some(Deletion { purged: true, .. }) => {
            rows.discard(&key)?;
            Ok(Done::Accepted)
        }
        Some(Deletion { purged: false, .. }) | None => Err(Rejection::NotReady.into()),
    }
}
