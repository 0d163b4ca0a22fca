//! Applies the steps of a tenant's move. [`crate::moves`] explains them.
//!
//! The account of a tenant that is not served is closed, so that a write needs no further lookup to be refused.

use storage::{Read, Transaction};

use super::{accounts::Opened, admin, history, receive, restore, secrets, tenant};
use crate::{
    applied::Applied,
    command::KeyRef,
    ids::{ApiKeyHash, ApiKeyId, ScopeId, Store},
    labels::Carried,
    layout::{self, CachePause, EntityRow, row},
    moves::{Arrival, Chunk, Identity, Move, MoveId, Relay, Residence},
    outcome::{Done, Fault, Rejection},
    query::moves::residence,
    rows::{Abort, Rows},
    usage::{Account, Usage},
};

pub(super) fn apply<T: Transaction>(
    rows: &mut Rows<T>,
    next: &Applied,
    first_revision: u64,
    step: &Move,
) -> Result<Done, Abort> {
    if matches!(step, Move::StartCache(..)) != (next.store == Store::Cache) {
        return Err(Rejection::WrongGroup.into());
    }
    let (index, savepoint) = (next.position.map_or(0, |position| position.index), rows.savepoint());
    let applied = match step {
        Move::Expect(identity, scope) => expect(rows, identity, *scope, index),
        Move::Receive(chunk) => receive(rows, chunk, index, next.time_unix_ms),
        Move::StartCache(scope, revision) => start_cache(rows, *scope, first_revision.max(*revision)),
        Move::Cancel { key, index, deletes } => cancel(rows, *key, *index, *deletes),
        Move::Leave(key, id) => depart(rows, *key, *id, |now| Some(now.or(Some(Residence::Leaving(*id))))),
        Move::Freeze(key, id) => depart(rows, *key, *id, |now| {
            matches!(now?, Residence::Leaving(_) | Residence::Frozen(_)).then_some(Some(Residence::Frozen(*id)))
        }),
        Move::Finish(key, id, urls) => depart(rows, *key, *id, |now| {
            let moved = Residence::Moved(*id, urls.clone());
            matches!(now?, Residence::Frozen(_) | Residence::Moved(..)).then_some(Some(moved))
        }),
        Move::Stay(key, id) => depart(rows, *key, *id, |_| Some(None)),
        Move::Relay(key, relay) => set_relay(rows, *key, relay.as_ref()),
        Move::Admit(key, hash) => admit(rows, *key, *hash),
    };
    if applied.is_err() {
        rows.rollback(savepoint);
    }
    applied.map(|()| Done::Accepted)
}

/// Changes the residence at the source. `change` returns the new one, or `None` to refuse the step.
fn depart<T: Transaction>(
    rows: &mut Rows<T>,
    key: ApiKeyId,
    id: MoveId,
    change: impl FnOnce(Option<Residence>) -> Option<Option<Residence>>,
) -> Result<(), Abort> {
    let EntityRow { scope, .. } = rows.load(&row::ENTITY.key(key))?.ok_or(Rejection::NoSuchKey)?;
    restore::refuse_while_switching(rows, scope)?;
    let now = residence(rows.read(), scope)?;
    if now.as_ref().is_some_and(|now| now.departure() != Some(id)) {
        return Err(Rejection::MoveConflict.into());
    }
    Ok(set_residence(rows, scope, change(now).ok_or(Rejection::MoveConflict)?)?)
}

fn set_relay<T: Transaction>(rows: &mut Rows<T>, key: ApiKeyId, relay: Option<&Relay>) -> Result<(), Abort> {
    rows.load::<EntityRow>(&row::ENTITY.key(key))?.ok_or(Rejection::NoSuchKey)?;
    let Some(relay) = relay else { return Ok(rows.discard(&row::RELAY.key(key))?) };
    let token = rows.load::<Relay>(&row::RELAY.key(key))?.map_or_else(|| relay.token.clone(), |old| old.token);
    Ok(rows.store(&row::RELAY.key(key), &Relay { token, ..relay.clone() })?)
}

fn admit<T: Transaction>(rows: &mut Rows<T>, key: ApiKeyId, hash: ApiKeyHash) -> Result<(), Abort> {
    rows.load::<EntityRow>(&row::ENTITY.key(key))?.ok_or(Rejection::NoSuchKey)?;
    Ok(rows.store(&row::ADMITTED_RELAY.key(key), &layout::AdmittedRelay(hash))?)
}

fn expect<T: Transaction>(rows: &mut Rows<T>, identity: &Identity, scope: ScopeId, index: u64) -> Result<(), Abort> {
    if arrival(rows, identity.id())?.is_some() {
        admin::delete_key(rows, &KeyRef::Id(identity.id()))?;
    }
    admin::open_scope(rows, scope)?;
    tenant::store(rows, &identity.0, scope)?;
    Ok(set_residence(rows, scope, Some(Residence::Arriving(Arrival { index: Some(index), ..Arrival::default() })))?)
}

fn receive<T: Transaction>(rows: &mut Rows<T>, chunk: &Chunk, index: u64, now_ms: u64) -> Result<(), Abort> {
    let running = arrival(rows, chunk.key)?.filter(|(_, arrival)| arrival.index == Some(chunk.move_id.index));
    let (scope, mut arrival) = running.ok_or(Rejection::MoveConflict)?;
    if chunk.progress.chunks != arrival.progress.chunks + 1 {
        return Ok(());
    }
    let usage = receive::store(rows, (scope, &mut arrival), chunk, index, now_ms)?;
    let Some(handover) = &chunk.handover else {
        arrival.progress = chunk.progress.clone();
        return Ok(set_residence(rows, scope, Some(Residence::Arriving(arrival)))?);
    };
    if handover.usage != (usage.keys, usage.bytes) || handover.identity.id() != chunk.key {
        return Err(Rejection::CopyDiffers.into());
    }
    tenant::forget(rows, chunk.key)?;
    let is_brought = tenant::store(rows, &handover.identity.0, scope)?;
    let carried = row::CARRIED_LABEL.key(chunk.key);
    if rows.rules().has_records && rows.contains(&row::LABEL.key(chunk.key))? && !rows.contains(&carried)? {
        rows.store(&carried, &if is_brought { Carried::Brought } else { Carried::Regained })?;
    }
    history::note_created(rows, scope)?;
    rows.replace(&layout::takeover_key(chunk.key, chunk.move_id.index), None, &[]);
    Ok(set_residence(rows, scope, None)?)
}

/// Replays the only part of another tenant's chunk that can refuse a later declaration: its spent secrets.
pub(super) fn skip<T: Transaction>(rows: &mut Rows<T>, chunk: &Chunk) -> Result<(), Fault> {
    let is_running = arrival(rows, chunk.key)?.is_some_and(|(_, arrival)| arrival.index == Some(chunk.move_id.index));
    chunk.handover.iter().filter(|_| is_running).try_for_each(|handover| secrets::inherit(rows, &handover.identity.0))
}

fn cancel<T: Transaction>(rows: &mut Rows<T>, key: ApiKeyId, index: u64, deletes: bool) -> Result<(), Abort> {
    if rows.contains(&layout::takeover_key(key, index))? {
        return Err(Rejection::TookOver.into());
    }
    match arrival(rows, key)?.filter(|(_, arrival)| arrival.index.is_none_or(|running| running == index)) {
        Some(_) if deletes => admin::delete_key(rows, &KeyRef::Id(key)).map(drop),
        Some((scope, _)) => Ok(set_residence(rows, scope, Some(Residence::Arriving(Arrival::default())))?),
        None => Ok(()),
    }
}

/// Creates the scope's account in the Cache. An existing account is left alone, because its scope may be served.
fn start_cache<T: Transaction>(rows: &mut Rows<T>, scope: ScopeId, revision: u64) -> Result<(), Abort> {
    receive::check_revision(revision)?;
    if !rows.contains(&row::ACCOUNT.key(scope))? && !rows.contains(&row::DELETION.key(scope))? {
        let usage = Usage { revision: revision + 1, ..Usage::default() };
        Opened::new(scope, Account { usage, ..Account::default() }).store(rows)?;
    }
    Ok(())
}

fn arrival<T: Transaction>(rows: &Rows<T>, key: ApiKeyId) -> Result<Option<(ScopeId, Arrival)>, Fault> {
    let Some(EntityRow { scope, .. }) = rows.load(&row::ENTITY.key(key))? else { return Ok(None) };
    Ok(if let Some(Residence::Arriving(arrival)) = residence(rows.read(), scope)? {
        Some((scope, arrival))
    } else {
        None
    })
}

/// The refusal of a write to a scope whose account is closed or missing.
pub(super) fn why_closed(read: &impl Read, scope: ScopeId) -> Abort {
    let why = || match (residence(read, scope)?, layout::load(read, &row::CACHE_PAUSE.key(scope))?) {
        (Some(_), _) => Ok(Rejection::NotServed),
        (None, Some(CachePause { lasts: true, .. })) => Ok(Rejection::EvictionUnfinished),
        (None, _) if layout::load(read, &row::JOB.key(scope))?.is_some_and(|job| restore::awaits_data(&job)) => {
            Ok(Rejection::NotServed)
        }
        (None, _) => Ok(Rejection::ScopeGone),
    };
    why().map_or_else(Abort::Failed, Abort::Refused)
}

fn set_residence<T: Transaction>(rows: &mut Rows<T>, scope: ScopeId, new: Option<Residence>) -> Result<(), Fault> {
    rows.set(&row::RESIDENCE.key(scope), new.clone())?;
    tenant::set_closed(rows, scope, new.and_then(Residence::absence).is_some())
}
