//! The watch route, which opens a stream of the changes under a prefix.

use api::header;
use axum::{http::HeaderMap, response::Response};
use feed::Filter;
use service::watch::{WatchRequest, WatchStart};
use state::ids::Store;

use crate::{
    KnownCall,
    error::Error,
    request::query::{Query, whole_number},
    response::events::{self, Encoder},
};

/// `GET /{store}/watch`.
pub(crate) async fn watch(call: KnownCall<'_>, store: Store) -> Result<Response, Error> {
    let (app, query) = (call.call.app, call.call.query()?);
    let has_all_types = query.has_all_types(None)?;
    let request = WatchRequest {
        caller: call.known.clone(),
        database: call.database(store),
        filter: filter(&query)?,
        has_all_types,
        start: start(&query, call.call.headers)?,
        watches_max: app.watches_max,
        deadline: call.call.deadline(),
    };
    let encoder = Encoder {
        service: app.service.clone(),
        scope_in_flight: call.scope_in_flight(),
        has_values: query.truth("values")?.unwrap_or(true),
        has_all_types,
    };
    let watch = app.service.watch(request).await?.ok_or(Error::TooManyWatches(app.watches_max))?;
    Ok(events::respond(watch, encoder))
}

fn filter(query: &Query<'_>) -> Result<Filter, Error> {
    let prefix = query.bytes("prefix")?.unwrap_or_default();
    match query.truth("exact")? {
        Some(true) if prefix.is_empty() => {
            Err(Error::invalid("Parameter `prefix` is missing or empty: with `exact=true` it is the key to watch"))
        }
        Some(true) => Ok(Filter::Exact(prefix.into())),
        Some(false) | None => Ok(Filter::Prefix(prefix.into())),
    }
}

fn start(query: &Query<'_>, headers: &HeaderMap) -> Result<WatchStart, Error> {
    match (last_event_id(headers)?, query.number("after")?, query.truth("snapshot")?.unwrap_or(false)) {
        (Some(revision), _, _) | (None, Some(revision), false) => Ok(WatchStart::After(revision)),
        (None, Some(_), true) => Err(Error::invalid("Give `after` or `snapshot=true`, not both")),
        (None, None, true) => Ok(WatchStart::Snapshot),
        (None, None, false) => Ok(WatchStart::Now),
    }
}

/// An empty header counts as absent, because `entry` and `reset` clear the client's last id.
fn last_event_id(headers: &HeaderMap) -> Result<Option<u64>, Error> {
    let mut ids = headers.get_all(header::LAST_EVENT_ID).iter();
    match (ids.next(), ids.next()) {
        (Some(_), Some(_)) => Err(Error::invalid("Header `Last-Event-ID` is given twice")),
        (Some(id), None) if !id.is_empty() => id.to_str().ok().and_then(whole_number).map(Some).ok_or_else(|| {
            Error::invalid("Header `Last-Event-ID` must be the `id` of an event: a whole number, 0 or more")
        }),
        _ => Ok(None),
    }
}
