//! Handles `clear`, which deletes the keys with a prefix in bounded steps.

use api::{many::Cleared, write::Clear};
use axum::response::Response;
use service::{Consistency, audit::Delete, ledger::Held, permit};
use state::ids::Store;

use super::{fields::required, kv::add_revision, write::write_many};
use crate::{
    KnownCall,
    error::Error,
    request::{bytes::bytes, query::agree},
    response::json::json,
};

/// Runs one step. The client passes the returned revision to the next steps, so that keys written since the first step stay.
pub(crate) async fn clear(mut call: KnownCall<'_>, store: Store) -> Result<Response, Error> {
    let body: Clear = call.call.json().await?;
    let prefix = required("prefix", bytes("prefix", body.prefix, body.prefix_base64)?)?;
    if prefix.is_empty() {
        return Err(Error::invalid("Field `prefix` must not be empty"));
    }
    let up_to_revision = agree("up_to_revision", call.call.query()?.number("up_to_revision")?, body.up_to_revision)?;
    let app = call.call.app;
    let reader = app.service.reader(store, call.known.scope(), Consistency::Linearizable, call.call.deadline()).await?;
    call.renew_caller()?;
    permit(call.known.caller.rights.may_write(&prefix))?;
    app.service.log_delete(&call.known, *call.call.client, Delete::Clear, store);
    let scope = call.known.scope();
    let now = reader.usage(scope)?.revision;
    let revision = up_to_revision.map_or(now, |revision| revision.min(now));
    let step = reader.clear_step((scope, call.call.space()), prefix, revision)?;
    drop(reader);
    let mut held = Held::default();
    call.hold(&mut held, step.writes.iter().map(|write| size_of_val(write) + write.weight_bytes()).sum())?;
    if step.writes.is_empty() {
        return Ok(json(&Cleared::new(0, true, revision)));
    }
    let done = write_many(&mut call, store, step.writes).await?;
    let deleted = done.results.iter().flatten().filter(|write| write.changed).count();
    let mut response = json(&Cleared::new(deleted as u64, step.is_last, revision));
    add_revision(&mut response, done.revision);
    Ok(response)
}
