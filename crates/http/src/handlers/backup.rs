//! `GET /admin/backup`: streams a consistent snapshot of the Value Store. If the backup fails, the connection is
//! aborted.

use std::{io, time::Duration};

use axum::{body::Body, response::Response};
use consensus::claim::make_headroom;
use futures_util::{TryStreamExt, stream};
use tokio::time::Instant;

use crate::{KnownCall, error::Error, response::typed};

/// How long the response may be silent while compaction frees disk space. Proxies commonly allow a minute.
const HEADROOM_WAIT_MAX: Duration = Duration::from_secs(40);

/// `GET /admin/backup`.
pub(crate) async fn backup(mut call: KnownCall<'_>) -> Result<Response, Error> {
    let app = call.call.app;
    let turn = app.backups.turn.clone().try_acquire_owned().map_err(|_| service::Error::Overloaded)?;
    let (backups, values, deadline) = (app.backups.clone(), app.service.values().clone(), call.call.deadline());
    let (time_max, mut reader) =
        (deadline - Instant::now(), values.read(deadline).await.map_err(service::Error::from)?);
    call.renew_caller()?;
    let begin = async move {
        if backups.volume.balance().headroom_for_reader().is_some() {
            drop(reader);
            make_headroom(&backups.volume, HEADROOM_WAIT_MAX).await;
            reader = values.read(Instant::now() + time_max).await.map_err(io::Error::other)?;
        }
        io::Result::Ok(backups.begin(turn, reader, values.unix_offset_ms(), None))
    };
    let pieces = stream::once(begin).try_flatten();
    Ok(typed(Body::from_stream(pieces), "application/zstd"))
}
