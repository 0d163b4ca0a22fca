//! Health checks and metrics, which need no API key, and `/admin/metrics/ops`, which needs an operator's key.

use std::{sync::atomic::Ordering, time::Duration};

use axum::{
    body::Body,
    http::{HeaderValue, StatusCode, header::CONTENT_TYPE},
    response::Response,
};
use service::metrics::Upkeep;
use tokio::time::Instant;

use crate::{App, KnownCall, error::Error, response::json::json, routes::Operation};

/// How long a readiness probe waits for a linearizable read.
const READY_TIME_MAX: Duration = Duration::from_secs(1);

/// Serves `/livez`, `/readyz` or `/metrics`. Any other operation is an internal error.
pub(crate) async fn serve(app: &App, operation: Operation) -> Result<Response, Error> {
    match operation {
        Operation::Live => Ok(text("ok".to_owned(), "text/plain; charset=utf-8")),
        Operation::Ready => {
            app.service.both(Instant::now() + READY_TIME_MAX).await?;
            check_locally(app)?;
            Ok(text("ok".to_owned(), "text/plain; charset=utf-8"))
        }
        Operation::Metrics => {
            let upkeep = Upkeep {
                is_ready: check_locally(app).is_ok(),
                data_dir: &app.backups.data_dir,
                certificate_expiries: app.settings.certificate_expiries(),
                has_reload_failed: app.settings.has_reload_failed(),
                backup_every_ms: app.backup_every_ms,
                last_backup_unix_ms: app.service.values().local().last_backup()?.map(|last| last.created_unix_ms),
            };
            let metrics = app.service.metrics.encode(&app.service, upkeep)?;
            Ok(text(metrics, "application/openmetrics-text; version=1.0.0; charset=utf-8"))
        }
        other => Err(service::Error::Internal(format!("{other:?} is served without a key")).into()),
    }
}

/// Serves a health check on the public listener. A failure has no body, since the client is not authenticated.
pub(crate) async fn serve_publicly(app: &App, operation: Operation) -> Response {
    serve(app, operation).await.unwrap_or_else(|_| {
        let mut response = Response::default();
        *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
        response
    })
}

/// The readiness checks that need no request to another node.
fn check_locally(app: &App) -> Result<(), Error> {
    if app.is_draining.load(Ordering::Relaxed) {
        return Err(Error::Draining);
    }
    app.service.check_cache_vote()?;
    app.service.callers.check_shares()?;
    // Check the lease last, so that the result is fresh. Without a lease the node refuses data requests.
    Ok(app.service.callers.check_lease()?)
}

fn text(body: String, content_type: &'static str) -> Response {
    let mut response = Response::new(Body::from(body));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

/// `GET /admin/metrics/ops`.
pub(crate) fn admin_ops(call: &KnownCall<'_>) -> Response {
    json(&call.call.app.service.metrics.ops())
}
