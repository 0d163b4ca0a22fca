//! `GET /admin/backup`: streams a consistent snapshot of the Value Store. If the backup fails, the connection is
//! aborted.

use axum::{body::Body, response::Response};

use crate::{KnownCall, error::Error, response::typed};

/// `GET /admin/backup`.
pub(crate) async fn backup(mut call: KnownCall<'_>) -> Result<Response, Error> {
    let app = call.call.app;
    let turn = app.backups.turn.clone().try_acquire_owned().map_err(|_| service::Error::Overloaded)?;
    let reader = app.service.values().read(call.call.deadline()).await.map_err(service::Error::from)?;
    call.renew_caller()?;
    let pieces = app.backups.begin(turn, reader, app.service.values().unix_offset_ms(), None);
    Ok(typed(Body::from_stream(pieces), "application/zstd"))
}
