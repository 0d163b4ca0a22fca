//! The routes that need no API key, such as health checks and metrics, and those under `/admin/metrics`, which need an operator's key.

use std::time::Duration;

use axum::{
    http::{HeaderMap, StatusCode},
    response::Response,
};
use service::{
    Consistency,
    admission::callers::Kind,
    metrics::{HistoryGauges, Upkeep},
};
use state::ids::{ScopeId, Store};
use tokio::time::Instant;

use crate::{
    App, KnownCall,
    error::Error,
    request::authorization::presented,
    response::{json::json, typed},
};

/// How long a readiness probe waits for a linearizable read.
const READY_TIME_MAX: Duration = Duration::from_secs(1);
/// How long the metrics repeat the findings, for which all nodes are asked.
const FINDINGS_LIFETIME: Duration = Duration::from_secs(10);
const OPENMETRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// `GET /livez`.
pub(crate) async fn live() -> Result<Response, Error> {
    Ok(typed("ok", "text/plain; charset=utf-8"))
}

/// `GET /readyz`.
pub(crate) async fn ready(app: &App) -> Result<Response, Error> {
    app.service.both(Some(ScopeId::NOBODY), Instant::now() + READY_TIME_MAX).await?;
    app.check_readiness()?;
    Ok(typed("ok", "text/plain; charset=utf-8"))
}

/// `GET /readyz/vs`.
pub(crate) async fn values_ready(app: &App) -> Result<Response, Error> {
    app.service
        .reader(Store::Values, ScopeId::NOBODY, Consistency::Linearizable, Instant::now() + READY_TIME_MAX)
        .await?;
    app.check_values_readiness()?;
    Ok(typed("ok", "text/plain; charset=utf-8"))
}

fn history_gauges(app: &App) -> Result<Option<HistoryGauges>, Error> {
    let health = app.backups.health.lock().clone();
    let mut gauges = HistoryGauges { is_shared: !health.is_stranger, ..HistoryGauges::default() };
    if let Some((status, timeline)) = super::history::status(app)? {
        let newest = timeline.windows.last().filter(|window| window.to.is_none());
        gauges.restorable_ms = newest.map_or(0, |window| timeline.now.time_ms - window.from.time_ms);
        gauges.gaps = timeline.windows.iter().filter(|window| window.to.is_some()).count() as u64;
        gauges.lag_ms = status.lag_ms;
    }
    Ok(health.is_on.then_some(gauges))
}

/// `GET /metrics`. Only an operator gets those of single tenants. Any other key counts as none, so that the alerts outlast it.
pub(crate) async fn metrics(app: &App, headers: &HeaderMap) -> Result<Response, Error> {
    let examine = async { super::cluster::collect(app).await.map(|status| status.attention) };
    let upkeep = Upkeep {
        findings: Box::pin(app.doctor.findings.get(|_| FINDINGS_LIFETIME, examine)).await?,
        is_ready: app.check_readiness().is_ok(),
        data_dir: &app.backups.data_dir,
        volume: app.backups.volume.balance(),
        certificate_expiries: app.settings.certificate_expiries(),
        has_reload_failed: app.settings.has_reload_failed(),
        backup_every_ms: app.backup_every_ms,
        last_backup_unix_ms: app.service.values().local().last_backup()?.map(|last| last.created_unix_ms),
        history: history_gauges(app)?,
    };
    let caller = presented(headers).ok().and_then(|key| app.service.callers.authenticate(key).ok());
    let is_operator = caller.is_some_and(|caller| matches!(caller.kind, Kind::Root | Kind::Operator(_)));
    let tenants_max = if is_operator { app.metrics_tenants_max } else { 0 };
    let metrics = app.service.metrics.encode(&app.service, upkeep, tenants_max)?;
    Ok(typed(metrics, OPENMETRICS))
}

/// `GET /admin/metrics/usage`.
pub(crate) fn admin_usage(call: &KnownCall<'_>) -> Result<Response, Error> {
    Ok(typed(fair::apart(|| call.call.app.service.usage_metrics())?, OPENMETRICS))
}

/// `GET /openapi.json`.
pub(crate) async fn openapi() -> Result<Response, Error> {
    Ok(typed(include_str!("../../openapi.json"), "application/json"))
}

/// The response to a failed health check on the public listener. It has no body, since the client is not authenticated.
pub(crate) fn unavailable() -> Response {
    let mut response = Response::default();
    *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
    response
}

/// `GET /admin/metrics/ops`.
pub(crate) fn admin_ops(call: &KnownCall<'_>) -> Response {
    json(&call.call.app.service.metrics.ops())
}
