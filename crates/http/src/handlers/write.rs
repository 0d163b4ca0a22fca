//! Handles writes of single keys, and submits the writes of `batch` and `clear`. Both stores have the same handlers,
//! with the [`Store`] as a parameter.

use std::sync::Arc;

use api::{
    header,
    write::{BatchWrite, Delete, Op},
};
use axum::{
    body::Body,
    http::{
        HeaderMap, HeaderName, HeaderValue, StatusCode,
        header::{CONTENT_RANGE, ETAG, IF_MATCH, IF_NONE_MATCH},
    },
    response::Response,
};
use base64::Engine as _;
use executor::{Context, Requester};
use serde::de::DeserializeOwned;
use service::{WriteError, Written};
use state::{
    command::{Atomic, Condition, Mode, Write},
    ids::Store,
    outcome::Rejection,
};

use super::{
    fields::{self, expiry},
    kv::{add_revision, missing_key},
};
use crate::{
    Call, KnownCall,
    error::Error,
    request::{
        body::BodyBounds,
        bytes::{BASE64, bytes},
        idempotency, json,
        precondition::{Precondition, entity_tag},
        query::agree,
    },
    response::value,
};

static IDEMPOTENT_REPLAYED: HeaderName = HeaderName::from_static(header::IDEMPOTENT_REPLAYED);

/// Handles a write whose body, a `B`, names the key.
pub(crate) async fn by_body<B>(mut call: KnownCall<'_>, store: Store, op: Op) -> Result<Response, Error>
where
    B: DeserializeOwned + Into<BatchWrite> + Send + 'static,
{
    let mut fields: BatchWrite = call.call.json::<B>().await?.into();
    let precondition = read_head(&call.call, &mut fields)?;
    let write = fields::parse(&call.call, store, op, fields, precondition.clone())?;
    let written = write_one(&mut call, store, write, false).await;
    respond(&call, op, written, precondition.is_some())
}

/// Handles a delete, with the key in the URL or in the body.
pub(crate) async fn delete(mut call: KnownCall<'_>, store: Store) -> Result<Response, Error> {
    let text = call.call.text().await?;
    let has_body = !text.is_empty();
    // The body is optional if the URL has the key. A body that is present must still be valid.
    let body = if has_body { json::parse(&text)? } else { Delete::default() };
    let mut fields = BatchWrite::from(body);
    let precondition = read_head(&call.call, &mut fields)?;
    if fields.key.is_none() && fields.key_base64.is_none() {
        let in_query = call.call.query()?.bytes("key")?;
        let key = in_query.ok_or_else(|| if has_body { Error::missing_field("key") } else { missing_key() })?;
        fields.key_base64 = Some(BASE64.encode(key));
    }
    let write = fields::parse(&call.call, store, Op::Delete, fields, precondition.clone())?;
    let written = write_one(&mut call, store, write, false).await;
    respond(&call, Op::Delete, written, precondition.is_some())
}

/// `PUT /{store}/raw`: stores the request body as the value.
pub(crate) async fn put_raw(mut call: KnownCall<'_>, store: Store) -> Result<Response, Error> {
    if call.call.headers.contains_key(CONTENT_RANGE) {
        return Err(Error::invalid("A value is replaced as a whole: send it without Content-Range"));
    }
    let query = call.call.query()?;
    let key = call.call.key(query.bytes("key")?.ok_or_else(missing_key)?)?;
    let expiry = expiry(query.number("ttl_ms")?, query.truth("keep_ttl")?)?;
    let precondition = Precondition::parse(call.call.headers)?.map(Precondition::into_condition);
    let bounds = BodyBounds { bytes_max: call.call.value_bytes_max(), ..call.call.app.body_bounds };
    let body = call.call.payload.read_bytes(bounds).await?;
    let condition = precondition.clone().unwrap_or(Condition::Always);
    let write = Write::Put { key, value: call.call.value(body)?, condition, expiry };
    let written = write_one(&mut call, store, write, true).await;
    let written = written.map_err(|error| of_precondition(error, precondition.is_some()))?;
    let mut response = done(&written);
    *response.status_mut() = if written.was_absent { StatusCode::CREATED } else { StatusCode::NO_CONTENT };
    response.headers_mut().insert(ETAG, entity_tag(written.revision));
    Ok(response)
}

/// `DELETE /{store}/raw`.
pub(crate) async fn delete_raw(mut call: KnownCall<'_>, store: Store) -> Result<Response, Error> {
    let query = call.call.query()?;
    let key = call.call.key(query.bytes("key")?.ok_or_else(missing_key)?)?;
    let precondition = Precondition::parse(call.call.headers)?.map(Precondition::into_condition);
    let write = Write::Delete { key, condition: precondition.clone().unwrap_or(Condition::Always) };
    let written = write_one(&mut call, store, write, false).await;
    let mut response = done(&written.map_err(|error| of_precondition(error, precondition.is_some()))?);
    *response.status_mut() = StatusCode::NO_CONTENT;
    Ok(response)
}

/// Adds the URL's conditions and time to live to the body's fields. Returns the condition of the headers.
fn read_head(call: &Call<'_>, fields: &mut BatchWrite) -> Result<Option<Condition>, Error> {
    if call.uri.query().is_some() {
        let query = call.query()?;
        fields::add_parameters(&query, fields)?;
        if let Some(key) = query.bytes("key")? {
            agree("key", Some(key), bytes("key", fields.key.as_deref(), fields.key_base64.as_deref())?)?;
        }
    }
    // Requests have few headers: going through them costs less than hashing two names.
    if !call.headers.keys().any(|name| name == IF_MATCH || name == IF_NONE_MATCH) {
        return Ok(None);
    }
    Ok(Precondition::parse(call.headers)?.map(Precondition::into_condition))
}

/// Applies one write. With `reports_absence`, the result says whether the write created its key.
async fn write_one(
    call: &mut KnownCall<'_>,
    store: Store,
    write: Write,
    reports_absence: bool,
) -> Result<Written, Error> {
    let writes: Arc<[Write]> = Arc::new([write]);
    let mode = match idempotency::once(call.call.headers, &writes)? {
        None if !reports_absence => Mode::Plain,
        once => Mode::Atomic(Atomic { once, reports_absence, ..Atomic::default() }),
    };
    submit(call, store, writes, mode).await.map_err(|failed| failed.error.into())
}

/// Applies several writes atomically.
pub(super) async fn write_many(call: &mut KnownCall<'_>, store: Store, writes: Vec<Write>) -> Result<Written, Error> {
    let once = idempotency::once(call.call.headers, &writes)?;
    let written = submit(call, store, writes.into(), Mode::Atomic(Atomic { once, ..Atomic::default() })).await;
    written.map_err(|WriteError { write, error }| match write {
        Some(at) => Error::from(error).of_write(at),
        None => error.into(),
    })
}

fn submit<'a>(
    KnownCall { call, known }: &'a mut KnownCall<'_>,
    store: Store,
    writes: Arc<[Write]>,
    mode: Mode,
) -> impl Future<Output = Result<Written, WriteError>> + use<'a> {
    // The console's policy forbids requests to another node.
    let follows_redirects = !call.uri.path().starts_with(crate::console::API_BASE);
    let requester = Requester { caller: known, context: Context::until(call.deadline()), follows_redirects };
    call.app.redis.executor.write(requester, store, (writes, mode))
}

/// Builds the response to a write of the JSON routes.
fn respond(
    call: &KnownCall<'_>,
    op: Op,
    written: Result<Written, Error>,
    has_precondition: bool,
) -> Result<Response, Error> {
    let written = written.map_err(|error| of_precondition(error, has_precondition))?;
    if op != Op::Bump {
        return Ok(done(&written));
    }
    let sum = written.sum.ok_or_else(|| service::Error::Internal("a bump was answered without its sum".to_owned()))?;
    let mut response = value::data(call.call.app, call.scope_in_flight(), &sum.to_string())?;
    add_revision(&mut response, written.revision);
    add_replay(response.headers_mut(), written.is_replay);
    Ok(response)
}

/// A condition from `If-Match` or `If-None-Match` fails with 412 instead of 409.
fn of_precondition(error: Error, has_precondition: bool) -> Error {
    match error {
        Error::Service(service::Error::Refused { rejection: Rejection::RevisionDiffers, .. }) if has_precondition => {
            Error::PreconditionFailed
        }
        error => error,
    }
}

/// A response without a body, for an accepted write.
fn done(written: &Written) -> Response {
    let mut response = Response::new(Body::empty());
    add_revision(&mut response, written.revision);
    add_replay(response.headers_mut(), written.is_replay);
    response
}

/// Marks the response to a repeated request, whose result comes from its idempotency record.
pub(super) fn add_replay(headers: &mut HeaderMap, is_replay: bool) {
    if is_replay {
        headers.insert(IDEMPOTENT_REPLAYED.clone(), HeaderValue::from_static("true"));
    }
}
