//! `POST /admin/reload`: what SIGHUP does, with an answer.

use api::operating::Reloaded;
use axum::response::Response;
use consensus::env;

use crate::http::{KnownCall, error::Error, response::json::json};

pub(crate) async fn reload(call: KnownCall<'_>) -> Result<Response, Error> {
    let app = call.call.app;
    let reloader = app.reloader.clone();
    let reloaded = env::blocking(&*app.env, move || reloader.reload()).await;
    let changes = reloaded.map_err(|error| Error::invalid(format!("Nothing was reloaded: {error}")))?;
    Ok(json(&Reloaded::new(app.service.values().member().node.to_string(), changes.applied, changes.needs_restart)))
}
