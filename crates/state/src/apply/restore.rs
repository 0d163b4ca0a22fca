//! Applies the steps of a restore. [`crate::restore`] explains them.

use storage::Transaction;

use super::{accounts::Opened, admin, missing, receive, spare, tenant};
use crate::{
    applied::Applied,
    bounds::REQUEST_KEPT_MS,
    command::KeyRef,
    ids::{ScopeId, Slot, Store},
    layout::{CachePause, EntityRow, row},
    outcome::{Done, Fault, Rejection},
    query::moves::residence,
    restore::{Action, Fit, Job, Kind, Order, Stage, Step, Work, missing::Request},
    rows::{Abort, Rows},
    usage::{Account, REVISION_GAP, Usage},
};

pub(super) fn apply<T: Transaction>(
    rows: &mut Rows<T>,
    next: &Applied,
    first_revision: u64,
    Step { scope, job, action }: &Step,
) -> Result<Done, Abort> {
    let savepoint = rows.savepoint();
    let applied = match (action, next.store) {
        (Action::Discard(rows_max), store) => return spare::discard(rows, store, *scope, *rows_max),
        (Action::EmptyCache, Store::Cache) => empty_cache(rows, *scope, *job, first_revision),
        (Action::OpenCache, Store::Cache) => open_cache(rows, *scope, *job, first_revision),
        (_, Store::Cache) => Err(Rejection::WrongGroup.into()),
        (Action::Begin(order), Store::Values) => begin(rows, *scope, *order, None),
        (Action::BeginMissing(order, request), Store::Values) => begin(rows, *scope, *order, Some(request)),
        (action, Store::Values) => advance(rows, *scope, *job, action),
    };
    applied.inspect_err(|_| rows.rollback(savepoint)).map(|()| Done::Accepted)
}

/// Whether a step may change an API key or its limits.
pub(super) fn changes_control(step: &Step) -> bool {
    matches!(step.action, Action::Cancel | Action::Work(_, Work::Commit(_) | Work::Fail(_)))
}

/// Refuses what a decided job could no longer take into account, what would disturb keys that are coming back, or what a new tenant cannot do
/// before it has its data.
pub(super) fn refuse_while_switching<T: Transaction>(rows: &Rows<T>, scope: ScopeId) -> Result<(), Abort> {
    let is_switching = rows.load::<Job>(&row::JOB.key(scope))?.is_some_and(|job| {
        job.stage == Stage::Switching || awaits_data(&job) || (job.order.kind == Kind::Missing && job.is_open())
    });
    if is_switching { Err(Rejection::NotServed.into()) } else { Ok(()) }
}

pub(super) fn awaits_data(job: &Job) -> bool {
    job.order.kind == Kind::Copy && (job.is_open() || job.stage == Stage::Switching)
}

/// Ends the job of a tenant that is being deleted, or whose cluster is recovered.
pub(super) fn abandon<T: Transaction>(rows: &mut Rows<T>, scope: ScopeId) -> Result<(), Fault> {
    let Some(mut job) = rows.load::<Job>(&row::JOB.key(scope))?.filter(|job| !job.has_ended()) else { return Ok(()) };
    spare::give_up(rows, scope)?;
    if let Err(Abort::Failed(fault)) = missing::pause(rows, &mut job) {
        return Err(fault);
    }
    if awaits_data(&job) {
        tenant::set_closed(rows, scope, false)?;
    }
    rows.store(&row::JOB.key(scope), &Job { stage: Stage::Cancelled, ..job })
}

fn begin<T: Transaction>(
    rows: &mut Rows<T>,
    scope: ScopeId,
    order: Order,
    request: Option<&Request>,
) -> Result<(), Abort> {
    match rows.load::<Job>(&row::JOB.key(scope))? {
        Some(job) if job.order.nonce == order.nonce => return Ok(()),
        Some(job) if !job.has_ended() => return Err(Rejection::NotReady.into()),
        Some(_) | None => {}
    }
    if !order.kind.is_dry_run() {
        check_target(rows, scope, order)?;
    }
    request.map_or(Ok(()), |request| missing::begin(rows, scope, request))?;
    if order.kind == Kind::Copy {
        // The switch would discard its writes.
        tenant::set_closed(rows, scope, true)?;
    }
    let (began, stage) = (rows.entry, Stage::Waiting);
    let job =
        Job { scope, began, order, stage, percent: 0, past: None, difference: None, switched_at: None, attempt: 0 };
    Ok(rows.store(&row::JOB.key(scope), &job)?)
}

fn check_target<T: Transaction>(rows: &Rows<T>, scope: ScopeId, order: Order) -> Result<(), Abort> {
    let entity: Option<EntityRow> = rows.load(&row::ENTITY.key(order.key))?;
    entity.filter(|entity| entity.scope == scope).ok_or(Rejection::NoSuchKey)?;
    residence(rows.read(), scope)?.map_or(Ok(()), |_| Err(Rejection::MoveConflict.into()))
}

fn advance<T: Transaction>(rows: &mut Rows<T>, scope: ScopeId, id: u64, action: &Action) -> Result<(), Abort> {
    let job = rows.load::<Job>(&row::JOB.key(scope))?.filter(|job| job.id() == id);
    let mut job = job.ok_or(Rejection::NoSuchKey)?;
    match (action, &job.stage) {
        (Action::Claim(attempt), _) if job.is_open() => {
            spare::give_up(rows, scope)?;
            missing::pause(rows, &mut job)?;
            (job.attempt, job.stage, job.percent, job.past) = (*attempt, Stage::Reading, 0, None);
        }
        (Action::Work(attempt, work), Stage::Reading | Stage::Copying) if *attempt == job.attempt => {
            apply_work(rows, &mut job, work)?;
        }
        (Action::Cancel, _) if job.is_open() => end_early(rows, &mut job, Stage::Cancelled)?,
        (Action::GiveUp, _) if job.is_stuck() => end_early(rows, &mut job, Stage::Cancelled)?,
        (Action::Switch, Stage::Switching) => {
            super::history::note_size(rows, scope)?;
            let live = spare::swap(rows, scope, REVISION_GAP, false)?;
            // The slots of the idempotency records so far name the other id.
            rows.add_slot(Slot::of(rows.entry.time_ms + REQUEST_KEPT_MS), live)?;
            (job.stage, job.switched_at) = (Stage::Switched, Some(rows.entry.index));
        }
        (Action::Finish, Stage::Switched) => job.stage = Stage::Done,
        (Action::Cancel, Stage::Cancelled) => {}
        _ => return Err(Rejection::NotReady.into()),
    }
    Ok(rows.store(&row::JOB.key(scope), &job)?)
}

fn apply_work<T: Transaction>(rows: &mut Rows<T>, job: &mut Job, work: &Work) -> Result<(), Abort> {
    match (work, job.past, job.order.kind) {
        (Work::Read(percent), None, _) => job.percent = *percent,
        (Work::Found(past), None, kind) => {
            (job.stage, job.percent, job.past) = (Stage::Copying, 0, Some(*past));
            if kind == Kind::Missing {
                missing::found(rows, job, *past)?;
            }
        }
        (Work::Merge(number, merge, percent), Some(_), Kind::Missing) => {
            job.percent = *percent;
            missing::merge(rows, job, *number, merge)?;
        }
        (Work::Fill(number, page), Some(past), Kind::Copy | Kind::InPlace) => {
            let bytes = spare::fill(rows, job.scope, *number, page)?.bytes;
            job.percent = (bytes.saturating_mul(100) / past.bytes.max(1)).min(100) as u8;
        }
        (Work::SkipRevisions(floor), Some(_), Kind::InPlace) => {
            receive::check_revision(*floor)?;
            spare::begin(rows, job.scope, *floor)?;
        }
        (Work::Commit(fit), Some(past), Kind::Copy | Kind::InPlace) => {
            check_target(rows, job.scope, job.order)?;
            if spare::filled(rows, job.scope)?.map(|usage| (usage.keys, usage.bytes)) != Some((past.keys, past.bytes)) {
                return Err(Rejection::CopyDiffers.into());
            }
            make_fit(rows, job, fit, past.bytes)?;
            job.stage = Stage::Switching;
        }
        (Work::Compared(difference), Some(_), Kind::DryRun | Kind::MissingDryRun) => {
            (job.stage, job.percent, job.difference) = (Stage::Done, 100, Some(difference.clone()));
        }
        (Work::Fail(reason), ..) => end_early(rows, job, Stage::Failed(reason.clone()))?,
        _ => return Err(Rejection::NotReady.into()),
    }
    Ok(())
}

fn make_fit<T: Transaction>(rows: &mut Rows<T>, job: &Job, fit: &Fit, used_bytes: u64) -> Result<(), Abort> {
    let opened = tenant::account_of(rows, job.scope)?;
    match fit {
        Fit::Keep(epoch) => {
            let databases = tenant::databases_of(rows, job.order.key)?;
            match opened.account.quota_bytes(Store::Values, None).filter(|quota_bytes| used_bytes > *quota_bytes) {
                Some(quota_bytes) => Err(Rejection::QuotaExceeded { used_bytes, quota_bytes }.into()),
                None if databases.epoch != *epoch || !databases.closed.is_empty() => Err(Rejection::Fenced.into()),
                None => Ok(()),
            }
        }
        Fit::Adopt(limits) => Ok(tenant::set_limits(rows, (job.order.key, job.scope), **limits)?),
    }
}

fn end_early<T: Transaction>(rows: &mut Rows<T>, job: &mut Job, stage: Stage) -> Result<(), Abort> {
    job.stage = stage;
    spare::give_up(rows, job.scope)?;
    missing::pause(rows, job)?;
    if job.order.kind == Kind::Copy {
        admin::delete_key(rows, &KeyRef::Id(job.order.key))?;
    }
    Ok(())
}

fn empty_cache<T: Transaction>(rows: &mut Rows<T>, scope: ScopeId, job: u64, first_revision: u64) -> Result<(), Abort> {
    let pause: CachePause = rows.load(&row::CACHE_PAUSE.key(scope))?.unwrap_or_default();
    if pause.job >= job || rows.contains(&row::DELETION.key(scope))? {
        return Ok(());
    }
    if rows.contains(&row::SPARE.key(scope))? {
        return Err(Rejection::NotReady.into());
    }
    let live = rows.live(scope)?;
    if Opened::find(rows, live)?.is_none() {
        let usage = Usage { revision: first_revision, ..Usage::default() };
        Opened::new(live, Account { usage, ..Account::default() }).store(rows)?;
    }
    spare::swap(rows, scope, 1, true)?;
    Ok(rows.store(&row::CACHE_PAUSE.key(scope), &CachePause { job, lasts: true })?)
}

fn open_cache<T: Transaction>(rows: &mut Rows<T>, scope: ScopeId, job: u64, first_revision: u64) -> Result<(), Abort> {
    empty_cache(rows, scope, job, first_revision)?;
    if rows.load(&row::CACHE_PAUSE.key(scope))? == Some(CachePause { job, lasts: true }) {
        tenant::set_closed(rows, scope, false)?;
        rows.store(&row::CACHE_PAUSE.key(scope), &CachePause { job, lasts: false })?;
    }
    Ok(())
}
