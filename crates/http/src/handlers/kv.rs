//! Handles reads of a single key. Both stores share the handlers, with the [`Store`] as a parameter.

use std::time::Duration;

use api::header;
use axum::{
    body::Body,
    http::{
        HeaderName, HeaderValue, StatusCode,
        header::{ETAG, X_CONTENT_TYPE_OPTIONS},
    },
    response::Response,
};
use service::{
    Consistency, Location,
    ledger::{count_answer, reserve_answer},
};
use state::{ids::Store, kv::Key, outcome::Rejection, query::Stored};

use super::many;
use crate::{
    KnownCall,
    error::Error,
    long_texts,
    request::{
        bytes::bytes,
        json,
        precondition::{Precondition, entity_tag},
        query::{Query, agree},
    },
    response::{typed, value},
};

static REVISION: HeaderName = HeaderName::from_static(header::REVISION);
static TTL_MS: HeaderName = HeaderName::from_static(header::TTL_MS);
static STALENESS_MS: HeaderName = HeaderName::from_static(header::STALENESS_MS);

/// Handles a get whose key is in the URL.
#[expect(clippy::manual_async_fn, reason = "an `async fn` stores `call` twice, in the future of every request")]
pub(crate) fn get(mut call: KnownCall<'_>, store: Store) -> impl Future<Output = Result<Response, Error>> {
    async move {
        // The query is dropped before the `await`, which keeps the future of every request small.
        let (key, consistency) = {
            let query = call.call.query()?;
            (call.call.key(query.bytes("key")?.ok_or_else(missing_key)?)?, consistency(&query)?)
        };
        let found = find(&mut call, store, consistency, &key).await?;
        respond(&call, &found)
    }
}

/// Handles a get whose key is in the body, for keys that do not fit in a URL.
pub(crate) async fn get_by_body(mut call: KnownCall<'_>, store: Store) -> Result<Response, Error> {
    let consistency = consistency(&call.call.query()?)?;
    let text = call.call.text().await?;
    let has_body = !text.is_empty();
    let body: KeyOrKeys = if has_body { json::parse(&text)? } else { KeyOrKeys::default() };
    let (in_query, in_body) = (call.call.query()?.bytes("key")?, bytes("key", body.key, body.key_base64)?);
    let has_all_types = call.call.query()?.has_all_types(body.types.as_deref())?;
    let keys = match (body.keys, body.keys_base64) {
        (keys, None) => keys.map(|keys| keys.into_iter().map(String::into_bytes).collect()),
        (None, Some(keys)) => Some(
            keys.into_iter()
                .filter_map(|key| bytes("keys", None::<String>, Some(key)).transpose())
                .collect::<Result<_, _>>()?,
        ),
        (Some(_), Some(_)) => return Err(Error::invalid("Give `keys` or `keys_base64`, not both")),
    };
    match (keys, in_body.is_some() || in_query.is_some()) {
        (Some(_), true) => Err(Error::invalid("Give `key` or `keys`, not both")),
        (Some(_), false) if Precondition::parse(call.call.headers)?.is_some() => {
            Err(Error::invalid("If-Match and If-None-Match apply to one `key`, not to `keys`"))
        }
        (Some(keys), false) => many::get(call, store, consistency, keys, has_all_types).await,
        (None, _) => {
            let missing = || if has_body { Error::missing_field("key") } else { missing_key() };
            let key = agree("key", in_query, in_body)?.ok_or_else(missing)?;
            let key = call.call.key(key)?;
            let found = find(&mut call, store, consistency, &key).await?;
            respond(&call, &found)
        }
    }
}

/// `GET /{store}/raw`: returns the value's bytes without a JSON wrapper.
pub(crate) async fn get_raw(mut call: KnownCall<'_>, store: Store) -> Result<Response, Error> {
    let query = call.call.query()?;
    let key = call.call.key(query.bytes("key")?.ok_or_else(missing_key)?)?;
    let found = find(&mut call, store, consistency(&query)?, &key).await?;
    // Parsed after the read, so that the future need not hold it.
    let headers = call.call.headers;
    let precondition = Precondition::parse(headers)?.filter(|it| !it.may_come_from_browser_cache(headers));
    let is_current =
        precondition.map(|precondition| precondition.allows(found.stored.revision())).transpose()? == Some(false);
    let mut response = if is_current {
        not_modified(&found)
    } else {
        let (pool, value) = (&call.call.app.service.in_flight.answer_bytes, found.stored.value());
        let bytes = match long_texts::is_long(value.len()) {
            // An overloaded node does not spend time on the copy.
            true => reserve_answer(pool, call.scope_in_flight(), value.len())?.hold(fair::apart(|| value.to_vec())),
            false => count_answer(pool, call.scope_in_flight(), value.to_vec())?,
        };
        let mut response = typed(bytes, "application/octet-stream");
        found.add_headers(&mut response);
        response
    };
    let headers = response.headers_mut();
    headers.insert(ETAG, entity_tag(found.stored.revision()));
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    Ok(response)
}

/// The result of a read.
struct Found {
    stored: Stored,
    /// The key's remaining time to live, if it expires.
    ttl_ms: Option<u64>,
    staleness: Option<Duration>,
}

impl Found {
    fn add_headers(&self, response: &mut Response) {
        add_revision(response, self.stored.revision());
        if let Some(ttl_ms) = self.ttl_ms {
            response.headers_mut().insert(TTL_MS.clone(), ttl_ms.into());
        }
        add_staleness(response, self.staleness);
    }
}

async fn find(call: &mut KnownCall<'_>, store: Store, consistency: Consistency, key: &Key) -> Result<Found, Error> {
    let staleness = staleness(call, store, consistency)?;
    let reader = call.call.app.service.reader(store, call.known.scope(), consistency, call.call.deadline()).await?;
    // The caller is checked after the view was taken, so it cannot see anything that was written after its API key was deleted.
    call.renew_caller()?;
    call.permit_read(key.as_bytes())?;
    let scope = call.known.scope();
    let mut stored = reader.get(scope, key)?.ok_or_else(|| count_miss(call, service::Error::KeyNotFound))?;
    let mut ttl_ms = None;
    if let Some(slot) = stored.slot() {
        let (service, deadline) = (&call.call.app.service, call.call.deadline());
        let (location, found) = (Location { store, scope, key }, (reader, stored, slot));
        // Boxed, to keep the future of every request small.
        let live = Box::pin(service.unless_expired(location, consistency, found, deadline)).await;
        (stored, ttl_ms) = live.map_err(|error| count_miss(call, error))?;
        // The read may have used a newer view, so check the caller and its rights again.
        call.renew_caller()?;
        call.permit_read(key.as_bytes())?;
    }
    if is_use(call, store)? {
        call.call.app.service.record_access(scope, key);
    }
    call.known.meter.count_lookups(1, 0);
    if stored.is_collection() {
        return Err(service::Error::Refused { rejection: Rejection::WrongType, store, revision: None }.into());
    }
    Ok(Found { stored, ttl_ms, staleness })
}

/// Whether eviction must learn of the keys that a request reads.
pub(super) fn is_use(call: &KnownCall<'_>, store: Store) -> Result<bool, Error> {
    Ok(!is_no_touch(call.call.headers)? && store == Store::Cache && call.known.caller.entity.limits.evicts())
}

pub(super) fn is_no_touch(headers: &axum::http::HeaderMap) -> Result<bool, Error> {
    match headers.get(api::header::NO_TOUCH) {
        None => Ok(false),
        Some(value) if value == "true" => Ok(true),
        Some(_) => Err(Error::invalid("Header `X-InsiDB-No-Touch` must be `true`, or left out")),
    }
}

/// Counts a miss if the error says that the key does not exist.
fn count_miss(call: &KnownCall<'_>, error: service::Error) -> service::Error {
    call.known.meter.count_lookups(0, matches!(error, service::Error::KeyNotFound).into());
    error
}

/// Responds with the value: with 304 if the client has the current revision, and with 412 if `If-Match` does not hold.
fn respond(call: &KnownCall<'_>, found: &Found) -> Result<Response, Error> {
    if let Some(precondition) = Precondition::parse(call.call.headers)?
        && !precondition.allows(found.stored.revision())?
    {
        return Ok(not_modified(found));
    }
    let mut response = value::found(call.call.app, call.scope_in_flight(), &found.stored)?;
    found.add_headers(&mut response);
    Ok(response)
}

/// A 304 response.
fn not_modified(found: &Found) -> Response {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::NOT_MODIFIED;
    found.add_headers(&mut response);
    response.headers_mut().insert(ETAG, entity_tag(found.stored.revision()));
    response
}

/// The body of a get. The key may be given in the URL instead.
#[derive(Default, serde::Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Get"))]
#[serde(deny_unknown_fields)]
pub(crate) struct KeyOrKeys {
    /// One key.
    #[serde(default, deserialize_with = "api::request::present")]
    key: Option<String>,
    /// `key` in base64, for any bytes.
    #[serde(default, deserialize_with = "api::request::present")]
    key_base64: Option<String>,
    /// Several keys, which are read from one snapshot.
    #[serde(default, deserialize_with = "api::request::present")]
    keys: Option<Vec<String>>,
    /// `keys` in base64, for any bytes.
    #[serde(default, deserialize_with = "api::request::present")]
    keys_base64: Option<Vec<String>>,
    /// With several keys: `all` includes collections, and keys that are not UTF-8.
    #[serde(default, deserialize_with = "api::request::present")]
    types: Option<String>,
}

/// The 400 for a request without a key.
pub(super) fn missing_key() -> Error {
    Error::invalid("Parameter `key` is missing")
}

/// Parses the `consistency` parameter of a read. The default is linearizable.
pub(crate) fn consistency(query: &Query<'_>) -> Result<Consistency, Error> {
    match query.text("consistency")? {
        None | Some("linearizable") => Ok(Consistency::Linearizable),
        Some("stale") => Ok(Consistency::Stale),
        Some(_) => Err(Error::invalid("Parameter `consistency` must be `linearizable` or `stale`")),
    }
}

pub(super) fn add_revision(response: &mut Response, revision: u64) {
    response.headers_mut().insert(REVISION.clone(), revision.into());
}

/// For a stale read, an upper bound on the age of the state that it sees. A single node is its own leader, so it never
/// lags.
pub(crate) fn staleness(
    call: &KnownCall<'_>,
    store: Store,
    consistency: Consistency,
) -> Result<Option<Duration>, Error> {
    match consistency {
        Consistency::Linearizable => Ok(None),
        Consistency::Stale => Ok(Some(call.call.app.service.staleness(store)?)),
    }
}

pub(crate) fn add_staleness(response: &mut Response, staleness: Option<Duration>) {
    if let Some(staleness) = staleness {
        let age_ms = u64::try_from(staleness.as_millis()).unwrap_or(u64::MAX);
        response.headers_mut().insert(STALENESS_MS.clone(), age_ms.into());
    }
}
