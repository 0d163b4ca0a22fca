//! A tenant's history, the state of the archive, and scrubs.

use std::time::Duration;

use api::history::{self as body, FlushStanding, HistoryEventKind, HistoryStatus, Minute, TenantHistory, WhichHistory};
use axum::response::Response;
use consensus::env;
use service::history::{Inventory, Timeline};
use state::{
    command::{Command, KeyRef},
    history::{Deleted, Event, EventKind, HOUR_MS, MINUTE_MS, PAUSE_MS, Point, Step},
    ids::{ApiKeyId, ScopeId, Store},
    query::Reader,
};
use storage::View;
use text::moment;
use tokio::time::Instant;
use uuid::Uuid;

use crate::{App, KnownCall, error::Error, response::json::json};

const DAY_MS: u64 = 24 * HOUR_MS;
const CACHE_WAIT_MAX: Duration = Duration::from_secs(1);
const OFF: &str = "This node keeps no history. Set `history` in the table [backup] of every node, or start `insid dev` with --history 1d. \
    With a password, set INSIDB_HISTORY=1d";
const ROOT: &str = "The root key is no tenant: its data comes back only with the whole cluster, by `insid restore`";
const UNCHECKED: &str = "the destination, which this node has not checked yet; ask again in a moment";
const NOT_BEGUN: &str = "There is no history now. A history in the node's own volume ends when the data needs its space, which `insic doctor` reports. \
    A history begins a moment after a start, once every node runs this release with `history` in the table [backup]";

/// A tenant that exists, or that the archive may still hold.
pub(super) struct Tenant {
    pub(super) id: ApiKeyId,
    pub(super) scope: ScopeId,
    /// Its last state, if it is deleted.
    pub(super) last: Option<Point>,
}

impl Tenant {
    /// Finds a tenant by its id or name. One that exists comes before a deleted one of the same name.
    pub(super) fn find(state: &Reader<impl View>, id_or_name: &str) -> Result<Self, Error> {
        let id = Uuid::try_parse(id_or_name).ok().map(ApiKeyId);
        if id == Some(ApiKeyId::ROOT) {
            return Err(Error::Forbidden(ROOT));
        }
        let ambiguous = |ids: Vec<ApiKeyId>| {
            let ids = Vec::from_iter(ids.iter().map(ToString::to_string)).join(", ");
            Error::invalid(format!(
                "Several API keys have had this name. Give the `key_uuid` of one in its place: {ids}"
            ))
        };
        let ids = id.map_or_else(|| state.entities_named(id_or_name, 10), |id| Ok(vec![id]))?;
        if ids.len() > 1 {
            return Err(ambiguous(ids));
        }
        if let Some(entity) = ids.first().map(|id| state.entity(&KeyRef::Id(*id))).transpose()?.flatten() {
            return Ok(Self { id: entity.id, scope: entity.scope, last: None });
        }
        let mut deleted = state.deleted_tenants()?;
        deleted.retain(|it| id.map_or_else(|| it.had_name(id_or_name), |id| id == it.id));
        deleted.sort_by_key(|it| std::cmp::Reverse(it.at.index));
        match deleted[..] {
            [] if id_or_name == "root" => Err(Error::Forbidden(ROOT)),
            [] => Err(service::Error::ApiKeyNotFound.into()),
            [Deleted { id, scope, at, .. }, ..] if deleted.iter().all(|it| it.id == id) => {
                Ok(Self { id, scope, last: Some(Point { index: at.index - 1, time_ms: at.time_ms.saturating_sub(1) }) })
            }
            _ => Err(ambiguous(deleted.iter().take(10).map(|it| it.id).collect())),
        }
    }
}

/// The timeline without the files that this node has found to be lost.
fn checked_timeline(app: &App, state: &Reader<impl View>) -> Result<Timeline, Error> {
    let inventory = app.backups.inventory.lock().clone();
    timeline(app, state, &inventory)
}

pub(super) fn timeline(app: &App, state: &Reader<impl View>, inventory: &Inventory) -> Result<Timeline, Error> {
    let is_on = app.backups.health.lock().is_on;
    let timeline = Timeline::of(state, inventory, app.service.values().now_ms())?.filter(|_| is_on);
    timeline.ok_or_else(|| Error::RestoreRefused(if is_on { NOT_BEGUN } else { OFF }.to_owned()))
}

pub(super) fn parse_moment(field: &str, text: &str) -> Result<moment::Moment, Error> {
    moment::parse(text).map_err(|forms| Error::invalid(format!("Field `{field}` must be {forms}")))
}

pub(super) fn describe_point(timeline: &Timeline, Point { index, time_ms }: Point) -> body::Point {
    let mut point = body::Point::default();
    (point.position, point.time) = (index, moment::show(timeline.clock.unix_ms(time_ms)));
    point
}

fn describe_window(timeline: &Timeline, (from, to): (Point, Point)) -> body::Window {
    let mut window = body::Window::default();
    (window.from, window.to) = (describe_point(timeline, from), describe_point(timeline, to));
    window
}

/// The state of the archive, as this node sees it. `None` without history.
pub(crate) fn status(app: &App) -> Result<Option<(HistoryStatus, Timeline)>, Error> {
    let (state, health) = (app.service.values().local(), app.backups.health.lock().clone());
    let (Ok(timeline), Some(history)) = (checked_timeline(app, &state), state.history()?) else { return Ok(None) };
    let mut status = HistoryStatus::default();
    status.windows = timeline.ranges().map(|range| describe_window(&timeline, range)).collect();
    status.lag_ms = health.unarchived_ms.map_or(0, |time_ms| timeline.now.time_ms.saturating_sub(time_ms));
    status.window_ms = history.window_ms;
    Ok(Some((status, timeline)))
}

/// `POST /admin/history`.
pub(crate) async fn tenant(mut call: KnownCall<'_>) -> Result<Response, Error> {
    let WhichHistory { key_uuid, since, .. } = call.call.json().await?;
    let since = since.map(|since| parse_moment("since", &since)).transpose()?;
    let (app, deadline) = (call.call.app, call.call.deadline());
    let state = app.service.values().read(deadline).await.map_err(service::Error::from)?;
    let timeline = checked_timeline(app, &state)?;
    let now_unix_ms = timeline.clock.unix_ms(timeline.now.time_ms);
    let since_unix_ms = match since {
        None => now_unix_ms.saturating_sub(DAY_MS),
        Some(moment::Moment::Ago(time)) => now_unix_ms.saturating_sub(time.as_millis() as u64),
        Some(moment::Moment::UnixMs(unix_ms)) => unix_ms,
        Some(moment::Moment::Position(_)) => {
            return Err(Error::invalid("Field `since` must be a time, not a position"));
        }
    };
    // This node must have applied the Cache's flushes too. Without a Cache, the durable databases can still be restored.
    let cache = app.service.cache();
    if let Some(cache) = &cache {
        drop(cache.group.read(deadline.min(Instant::now() + CACHE_WAIT_MAX)).await);
    }
    let values = app.service.values().clone();
    let read = move || {
        let tenant = Tenant::find(&state, &key_uuid)?;
        let cache_age_ms =
            cache.and_then(|it| Some(it.group.now_ms().saturating_sub(it.group.last_flush(tenant.scope)?.time_ms)));
        let unarchived =
            values.last_flush(tenant.scope).zip(state.history()?).filter(|(at, history)| at.index > history.archived());
        let recent = RecentFlush {
            is_pending: unarchived.is_some(),
            in_values_ms: values.last_flush(tenant.scope).map(|at| at.time_ms),
            in_cache_ms: cache_age_ms.map(|age_ms| values.now_ms().saturating_sub(age_ms)),
        };
        describe(&state, timeline, (&tenant, recent), since_unix_ms)
    };
    Ok(json(&env::blocking(&*app.service.env, read).await?))
}

/// What the node knows of a tenant's flushes beyond the history.
struct RecentFlush {
    /// Whether the last one in the Value Store is not archived yet.
    is_pending: bool,
    in_values_ms: Option<u64>,
    /// The last one in the Cache, by the Value Store's time.
    in_cache_ms: Option<u64>,
}

impl RecentFlush {
    /// Whether the last flush has emptied no durable database. The history may have lost one that has.
    fn is_only_in_cache(&self, archived: Option<Event>) -> bool {
        let durable_ms = archived.map(|event| event.until_ms).max(self.in_values_ms);
        self.in_cache_ms.is_some_and(|at_ms| durable_ms.is_none_or(|durable_ms| at_ms > durable_ms + PAUSE_MS))
    }
}

fn describe_last_flush(
    timeline: &Timeline,
    archived: Option<Event>,
    recent: RecentFlush,
    durable: &[u8],
) -> Option<body::LastFlush> {
    let mut last = body::LastFlush::default();
    if recent.is_pending {
        last.standing = FlushStanding::Pending;
    } else if recent.is_only_in_cache(archived) {
        last.standing = FlushStanding::Cache;
    } else {
        let event = describe_event(timeline, &archived?);
        last.is_whole = durable.iter().all(|number| event.databases.iter().flatten().any(|it| it == number));
        (last.standing, last.event) = (FlushStanding::Archived, Some(event));
    }
    Some(last)
}

fn describe(
    state: &Reader<impl View>,
    mut timeline: Timeline,
    (tenant, recent): (&Tenant, RecentFlush),
    since_unix_ms: u64,
) -> Result<TenantHistory, Error> {
    /// Bounds the lookups after a large step of the clock.
    const HOURS_MAX: u64 = 400 * 24;
    let start = timeline.windows.first().map_or(timeline.now, |window| window.from);
    timeline.narrow(state.created(tenant.scope)?, tenant.last);
    let timeline = &timeline;
    let hour = |point: Point| timeline.clock.unix_ms(point.time_ms) / HOUR_MS;
    let (mut history, mut all_events, last) = (TenantHistory::default(), Vec::<Event>::new(), hour(timeline.now));
    let mut omitted_hour = None;
    for activity in state.activity(tenant.scope, hour(start).max(last.saturating_sub(HOURS_MAX))..=last)? {
        omitted_hour = activity.omits_flushes().then_some(activity.unix_hour).or(omitted_hour);
        for (minute, counts) in activity.minutes {
            let unix_ms = activity.unix_hour * HOUR_MS + u64::from(minute) * MINUTE_MS;
            let mut minute = Minute::default();
            (minute.time, minute.writes, minute.deletes) = (moment::show(unix_ms), counts.writes, counts.deletes);
            history.minutes.extend((unix_ms + MINUTE_MS > since_unix_ms).then_some(minute));
        }
        let events = activity.events.iter().filter(|event| event.at.index > start.index);
        all_events.extend(events);
        history.events_omitted += activity.events_omitted;
    }
    history.events = all_events.iter().map(|event| describe_event(timeline, event)).collect();
    let layout = state.entity(&KeyRef::Id(tenant.id))?.map(|entity| entity.databases.layout());
    let durable =
        layout.iter().flat_map(|layout| layout.iter()).filter(|it| it.store() == Store::Values).map(|it| it.number());
    // A later one may be among the omitted events, or in a gap.
    let is_last = |it: &Event| {
        omitted_hour < Some(hour(it.at)) && recent.in_values_ms.is_none_or(|at_ms| !it.has_ended_by(at_ms))
    };
    let archived = Event::last_flush(all_events).filter(is_last);
    history.last_flush = describe_last_flush(timeline, archived, recent, &Vec::from_iter(durable));
    history.windows = timeline.ranges().map(|range| describe_window(timeline, range)).collect();
    (history.key_uuid, history.deleted_after) =
        (tenant.id.to_string(), tenant.last.map(|it| describe_point(timeline, it)));
    Ok(history)
}

fn describe_event(timeline: &Timeline, event: &Event) -> body::HistoryEvent {
    let mut described = body::HistoryEvent::default();
    (described.kind, described.databases, described.keys) = match event.kind {
        EventKind::Flush(set) => {
            (HistoryEventKind::Flush, Some(Vec::from_iter((0..16).filter(|number| set >> number & 1 == 1))), None)
        }
        EventKind::Delete => (HistoryEventKind::Delete, None, Some(event.keys)),
        EventKind::Restore => (HistoryEventKind::Restore, None, None),
        EventKind::Arrival => (HistoryEventKind::Arrival, None, None),
    };
    (described.time, described.position_before) = (describe_point(timeline, event.at).time, event.at.index - 1);
    described
}

/// `POST /admin/cluster/scrub`.
pub(crate) async fn begin_scrub(mut call: KnownCall<'_>) -> Result<Response, Error> {
    call.renew_caller()?;
    let state = call.call.app.service.step_history(Command::History(Step::Scrub.into()), call.call.deadline()).await?;
    describe_scrub(call.call.app, &state)
}

/// `GET /admin/cluster/scrub`.
pub(crate) async fn scrub(call: KnownCall<'_>) -> Result<Response, Error> {
    let state = call.call.app.service.values().read(call.call.deadline()).await.map_err(service::Error::from)?;
    describe_scrub(call.call.app, &state)
}

fn describe_scrub(app: &App, state: &Reader<impl View>) -> Result<Response, Error> {
    let (values, mut described) = (app.service.values(), body::Scrub::default());
    let Some(scrub) = state.scrub()? else { return Ok(json(&described)) };
    let show = |time_ms: u64| moment::show(time_ms.saturating_add_signed(values.unix_offset_ms()));
    for node in values.members().members.iter().map(|member| member.id.node) {
        if scrub.done.contains(&node) { &mut described.done } else { &mut described.missing }.push(node.to_string());
    }
    // The first backup without those tenants comes within one interval. All before it go when it has left the window, and when
    // `keep` backups are as new.
    let window_ms = state.history()?.map_or(0, |history| history.window_ms);
    let retention = app.service.peer_service().declarations()?.retention();
    let kept_ms = retention.map(|it| it.every_ms + window_ms.max(it.every_ms * (it.keep - 1)));
    described.archived_until = kept_ms.map(|kept_ms| show(scrub.began.time_ms + kept_ms));
    described.kept_longer_by = app.backup_every_ms.map(|_| match &app.backups.inventory.lock().outlasting {
        Some((index, places)) if *index == scrub.began.index => places.clone(),
        _ => vec![UNCHECKED.to_owned()],
    });
    described.began = Some(show(scrub.began.time_ms));
    Ok(json(&described))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_durable_flush_that_the_history_has_lost_is_not_taken_for_one_of_the_cache() {
        let is_only_in_cache = |in_values_ms| {
            RecentFlush { is_pending: false, in_values_ms, in_cache_ms: Some(10_000) }.is_only_in_cache(None)
        };
        assert_eq!([None, Some(5_000), Some(9_999), Some(13_000)].map(is_only_in_cache), [true, true, false, false]);
    }
}
