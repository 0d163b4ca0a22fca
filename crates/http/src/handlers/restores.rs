//! Begins, shows and cancels the restores of tenants. The leader does the work.

use api::history::{self as body, BeginRestore, RestoreKind, RestoreStage, Restores, WhichRestore};
use axum::response::Response;
use service::{
    admission::callers::Kind as Caller,
    history::{Inventory, Timeline},
};
use state::{
    api_keys::Role,
    command::{Admin, Command, KeyRef},
    databases::DATABASES_MAX,
    history::Point,
    outcome::Rejection,
    query::Reader,
    restore::{
        Action, Job, Keys, Kind, Order, Stage, Step,
        missing::{self, Selection},
    },
};
use storage::View;

use super::{
    api_keys::check_name,
    history::{Tenant, describe_point, parse_moment, timeline},
    secrets::{issue, nonce},
};
use crate::{KnownCall, error::Error, response::json::json};

const NO_BACKUP: &str = "Nothing can be restored yet: the destination has no backup of the history. The cluster's status says if one fails or is lost";
const SHARED_ID: &str = "An earlier release has given this id to the restores of several tenants, so none was cancelled. Let the restore end, and undo it";
const PREFIX_BYTES_MAX: usize = 1_024;
const UNKNOWN: &str = "No restore has this id. Only a tenant's newest restore is kept";

/// `POST /admin/history/restore`.
pub(crate) async fn begin(mut call: KnownCall<'_>) -> Result<Response, Error> {
    let request: BeginRestore = call.call.json().await?;
    let (app, deadline) = (call.call.app, call.call.deadline());
    let missing = missing(&request)?;
    let kind = match (&request.r#as, request.dry_run.unwrap_or(false)) {
        (Some(_), _) if missing.is_some() => return Err(Error::invalid("Give `as` or `only_missing`, not both")),
        (None, is_dry) if missing.is_some() => {
            if is_dry {
                Kind::MissingDryRun
            } else {
                Kind::Missing
            }
        }
        (Some(_), true) => return Err(Error::invalid("Give `as` or `dry_run`, not both")),
        (Some(name), false) => check_name("as", name).map(|()| Kind::Copy)?,
        (None, true) => Kind::DryRun,
        (None, false) => Kind::InPlace,
    };
    let (named, nonce) = (parse_moment("at", &request.at)?, nonce(&call, &request)?);
    let state = app.service.values().read(deadline).await.map_err(service::Error::from)?;
    // The restore looks for its files itself, and names one that is lost.
    let (mut timeline, tenant) =
        (timeline(app, &state, &Inventory::default())?, Tenant::find(&state, &request.key_uuid)?);
    let created = state.created(tenant.scope)?;
    timeline.narrow(created, tenant.last);
    drop(state);
    if let Some(audit) = &mut call.call.audit {
        audit.note(tenant.id, format!("{kind:?}, at: {:?}", request.at));
    }
    if tenant.last.is_some() && (kind == Kind::InPlace || kind.is_of_missing()) {
        return Err(Error::RestoreRefused(
            "The tenant is deleted. Restore it as a new one, with `as` (--as NAME)".to_owned(),
        ));
    }
    let at = timeline.resolve(named).map_err(|nearest| outside(&timeline, nearest, created, tenant.last))?;
    if let Some(problem) = &app.backups.health.lock().read_problem {
        return Err(Error::RestoreRefused(format!("This node cannot read the archive: {problem}")));
    }
    // A copy gets the databases of its original, also if that has never chosen any.
    let limits = app.new_api_key_limits.with_layout(None);
    let issued = match &request.r#as {
        None => None,
        Some(name) => Some(issue(&mut call, &request, |new| new.creation(name, limits, None)).await?),
    };
    if let (Some(audit), Some(new)) = (&mut call.call.audit, &issued) {
        audit.note(tenant.id, format!("{kind:?}, at: {:?}, as: {}", request.at, new.id));
    }
    call.renew_caller()?;
    let (key, scope) = issued.as_ref().map_or((tenant.id, tenant.scope), |new| (new.id, new.scope));
    let order = Order { kind, source: (tenant.id, tenant.scope), key, at, nonce };
    let action = missing.map_or(Action::Begin(order), |request| Action::BeginMissing(order, request.into()));
    let state = match app.service.step_history(Command::Restore(Step { scope, job: 0, action }.into()), deadline).await
    {
        Ok(state) => state,
        Err(error) => {
            if issued.is_some() && !matches!(error, service::Error::OutcomeUnknown) {
                // If this fails too, an empty tenant is left.
                drop(app.service.administer(Admin::DeleteKey(KeyRef::Id(key)), deadline).await);
            }
            return Err(refusal(error, "Another restore of this tenant is under way. Wait for it, or cancel it"));
        }
    };
    let mut restore = describe((&state, &timeline), &state.job(scope)?.ok_or(service::Error::OutcomeUnknown)?, true)?;
    restore.new_key = issued.as_ref().map(|new| new.secret.clone());
    Ok(issued.map_or_else(|| json(&restore), |issued| issued.respond(&restore)))
}

/// The part of a request that concerns `only_missing`, if it has that.
fn missing(
    BeginRestore { only_missing, database, prefix, again, .. }: &BeginRestore,
) -> Result<Option<missing::Request>, Error> {
    let selection = Selection { database: *database, prefix: prefix.clone().unwrap_or_default().into_bytes() };
    let request = missing::Request { selection, again: *again == Some(true) };
    match only_missing {
        _ if *database >= Some(DATABASES_MAX) => Err(Error::invalid("Field `database` must be 0 to 15")),
        _ if request.selection.prefix.len() > PREFIX_BYTES_MAX => {
            Err(Error::invalid(format!("Field `prefix` may have {PREFIX_BYTES_MAX} bytes")))
        }
        Some(true) => Ok(Some(request)),
        _ if request.again || database.is_some() || prefix.is_some() => {
            Err(Error::invalid("The fields `database`, `prefix` and `again` need `only_missing`"))
        }
        _ => Ok(None),
    }
}

fn outside(timeline: &Timeline, nearest: Option<Point>, first: Option<Point>, last: Option<Point>) -> Error {
    let Some(point) = nearest else { return Error::RestoreRefused(NO_BACKUP.to_owned()) };
    let cause = match nearest {
        _ if nearest == last => "The tenant was deleted by then, so that moment",
        _ if nearest == first => "The tenant was not here yet, so that moment",
        _ => "That moment",
    };
    let body::Point { position, time, .. } = describe_point(timeline, point);
    Error::RestoreRefused(format!("{cause} is outside the history. The nearest is {time}, position {position}"))
}

fn refusal(error: service::Error, not_ready: &str) -> Error {
    match error {
        service::Error::Refused { rejection: Rejection::NotReady, .. } => Error::RestoreRefused(not_ready.to_owned()),
        service::Error::Refused { rejection: Rejection::MoveConflict, .. } => Error::RestoreRefused(
            "The tenant is moving or has moved. Finish or cancel the move, or restore it with `as`".to_owned(),
        ),
        other => other.into(),
    }
}

/// `GET /admin/history/restores`.
pub(crate) async fn list(call: KnownCall<'_>) -> Result<Response, Error> {
    let state = call.call.app.service.values().read(call.call.deadline()).await.map_err(service::Error::from)?;
    let (mut jobs, mut list) = (state.jobs()?, Restores::default());
    jobs.sort_by_key(|job| std::cmp::Reverse(job.id()));
    if let Some(timeline) = Timeline::of(&state, &Inventory::default(), 0)? {
        let sees_data = call.known.kind != Caller::Operator(Role::Observer);
        list.restores =
            jobs.iter().map(|job| describe((&state, &timeline), job, sees_data)).collect::<Result<_, _>>()?;
    }
    Ok(json(&list))
}

/// `POST /admin/history/cancel`.
pub(crate) async fn cancel(mut call: KnownCall<'_>) -> Result<Response, Error> {
    let WhichRestore { id, .. } = call.call.json().await?;
    let (service, deadline) = (&call.call.app.service, call.call.deadline());
    let job = find(&service.values().read(deadline).await.map_err(service::Error::from)?, id)?;
    if let Some(audit) = &mut call.call.audit {
        audit.note(job.order.source.0, format!("restore: {id}"));
    }
    call.renew_caller()?;
    let step = Command::Restore(Step { scope: job.scope, job: id, action: Action::Cancel }.into());
    let too_late =
        "The restore has ended or is switching, and can no longer be cancelled. A restore in place can be undone";
    let state = service.step_history(step, deadline).await.map_err(|error| refusal(error, too_late))?;
    let timeline = Timeline::of(&state, &Inventory::default(), 0)?.ok_or_else(|| Error::invalid(UNKNOWN))?;
    Ok(json(&describe((&state, &timeline), &find(&state, id)?, true)?))
}

fn find(state: &Reader<impl View>, id: u64) -> Result<Job, Error> {
    let mut jobs = state.jobs()?.into_iter().filter(|job| job.id() == id);
    let job = jobs.next().ok_or_else(|| Error::invalid(UNKNOWN))?;
    if jobs.next().is_some() { Err(Error::RestoreRefused(SHARED_ID.to_owned())) } else { Ok(job) }
}

fn describe(
    (state, timeline): (&Reader<impl View>, &Timeline),
    job: &Job,
    sees_data: bool,
) -> Result<body::Restore, Error> {
    let mut restore = body::Restore::default();
    restore.is_resumed = state.missing(job)?.and_then(|missing| missing.is_resumed(job).then_some(true));
    (restore.id, restore.key_uuid, restore.percent) = (job.id(), job.order.source.0.to_string(), job.percent);
    restore.began = describe_point(timeline, job.began).time;
    match job.order.kind {
        Kind::DryRun => restore.kind = RestoreKind::DryRun,
        Kind::Missing => restore.kind = RestoreKind::OnlyMissing,
        Kind::MissingDryRun => restore.kind = RestoreKind::OnlyMissingDryRun,
        Kind::Copy => (restore.kind, restore.new_key_uuid) = (RestoreKind::Copy, Some(job.order.key.to_string())),
        Kind::InPlace => {
            (restore.kind, restore.undo_position) = (RestoreKind::InPlace, job.switched_at.map(|at| at - 1))
        }
    }
    (restore.stage, restore.failure) = match &job.stage {
        Stage::Waiting => (RestoreStage::Waiting, None),
        Stage::Reading => (RestoreStage::Reading, None),
        Stage::Copying => (RestoreStage::Copying, None),
        Stage::Switching => (RestoreStage::Switching, None),
        Stage::Switched => (RestoreStage::Switched, None),
        Stage::Done => (RestoreStage::Done, None),
        Stage::Failed(reason) => (RestoreStage::Failed, Some(reason.clone())),
        Stage::Cancelled => (RestoreStage::Cancelled, None),
    };
    restore.past = job.past.map(|past| {
        let mut described = body::RestoredPast::default();
        (described.keys, described.bytes, described.expired_keys) = (past.keys, past.bytes, past.expired_keys);
        described.at = describe_point(timeline, past.point);
        described
    });
    restore.difference = job.difference.as_ref().map(|difference| {
        let mut described = body::Difference::default();
        [described.returning, described.changing, described.going] =
            [&difference.returning, &difference.changing, &difference.going].map(|keys| describe_keys(keys, sees_data));
        described.obstacle = difference.obstacle.clone();
        described
    });
    Ok(restore)
}

fn describe_keys(keys: &Keys, sees_data: bool) -> body::DifferingKeys {
    let describe = |(database, name): &(u8, Vec<u8>)| {
        let mut key = body::DifferingKey::default();
        (key.database, key.key) = (*database, String::from_utf8_lossy(name).into_owned());
        key
    };
    let mut described = body::DifferingKeys::default();
    (described.count, described.first) = (keys.count, keys.first.iter().filter(|_| sees_data).map(describe).collect());
    described
}
