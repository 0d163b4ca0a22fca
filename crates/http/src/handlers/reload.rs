//! `POST /admin/reload`: reloads the settings as SIGHUP does, and returns what changed.

use api::operating::Reloaded;
use axum::response::Response;
use consensus::env;

use crate::{KnownCall, error::Error, response::json::json};

pub(crate) async fn reload(call: KnownCall<'_>) -> Result<Response, Error> {
    let app = call.call.app;
    let settings = app.settings.clone();
    let reloaded = env::blocking(&*app.service.env, move || settings.reload()).await;
    let changes = reloaded.map_err(|error| Error::invalid(format!("Nothing was reloaded: {error}")))?;
    Ok(json(&Reloaded::new(app.service.values().member().node.to_string(), changes.applied, changes.needs_restart)))
}
