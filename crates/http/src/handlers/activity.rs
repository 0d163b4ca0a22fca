//! The slow log, commands, busiest keys, refusals and connections of tenants.

use api::activity::{ITEMS_MAX, KillConnections};
use axum::response::Response;
use service::activity::{Task, Topic, Viewer};

use super::stats::{bounded, names_of};
use crate::{
    KnownCall,
    error::Error,
    response::{
        json::json,
        long_json::{LongJson, Memory},
    },
};

const ITEMS_DEFAULT: u64 = 100;

/// `GET /activity`.
pub(crate) async fn own(call: KnownCall<'_>) -> Result<Response, Error> {
    report(own_viewer(&call), call).await
}

/// `GET /admin/insight/activity`.
pub(crate) async fn admin(call: KnownCall<'_>) -> Result<Response, Error> {
    let scope_of = |id: &str| {
        uuid::Uuid::try_parse(id).map_err(|_| Error::invalid("Parameter `key_uuid` must be the id of one API key"))?;
        names_of(call.call.app, id)?.into_keys().next().ok_or(Error::from(service::Error::ApiKeyNotFound))
    };
    let subject = call.call.query()?.text("key_uuid")?.map(scope_of).transpose()?;
    report(Viewer::operator(&call.known, subject), call).await
}

/// `POST /connections/kill`.
pub(crate) async fn kill_own(mut call: KnownCall<'_>) -> Result<Response, Error> {
    let ids = ids(&mut call).await?;
    Ok(json(&call.call.app.service.kill(&call.known, own_viewer(&call), ids).await?))
}

/// `POST /admin/connections/kill`.
pub(crate) async fn kill_any(mut call: KnownCall<'_>) -> Result<Response, Error> {
    let ids = ids(&mut call).await?;
    Ok(json(&call.call.app.service.kill(&call.known, Viewer::operator(&call.known, None), ids).await?))
}

fn own_viewer(call: &KnownCall<'_>) -> Viewer {
    Viewer::own(&call.known).over_http(call.call.origin.connection.id)
}

async fn report(viewer: Viewer, call: KnownCall<'_>) -> Result<Response, Error> {
    let limit = bounded(&call.call.query()?, "limit", ITEMS_DEFAULT, ITEMS_MAX as u64)?;
    let service = &call.call.app.service;
    let (activity, held) = service.activity(&call.known, viewer, Task::Report(Topic::All, limit as usize)).await?;
    fair::apart(|| LongJson::of(Memory::of(&call), held, activity).respond())
}

async fn ids(call: &mut KnownCall<'_>) -> Result<Vec<u64>, Error> {
    let KillConnections { ids, .. } = call.call.json().await?;
    if ids.len() > ITEMS_MAX {
        return Err(Error::invalid(format!("Field `ids` may have at most {ITEMS_MAX} ids")));
    }
    call.renew_caller().map(|()| ids)
}
