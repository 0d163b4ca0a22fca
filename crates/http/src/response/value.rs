//! A stored value as an answer: `{"data":…}`.

use std::sync::Arc;

use axum::response::Response;
use service::ledger::{self, ScopeInFlight};
use state::query::Stored;

use super::json;
use crate::{
    App,
    error::Error,
    long_texts::{self, json_bytes},
};

fn text(stored: &[u8]) -> Result<&str, Error> {
    std::str::from_utf8(stored).map_err(|_| Error::NotText)
}

/// The JSON before and after the value.
const DATA: (&[u8], &[u8]) = (b"{\"data\":", b"}");

/// Responds with a stored value as `{"data":…}`.
pub(crate) fn found(
    app: &App,
    scope_in_flight: Option<Arc<ScopeInFlight>>,
    stored: &Stored,
) -> Result<Response, Error> {
    let value_bytes = stored.value().len();
    if !long_texts::is_long(value_bytes) {
        return data(app, scope_in_flight, text(stored.value())?);
    }
    // Reserve memory first, so that an overloaded node does not spend time encoding the value.
    let mut reservation = ledger::reserve_answer(&app.service.in_flight.answer_bytes, scope_in_flight, value_bytes)?;
    let write = move || {
        let text = text(stored.value())?;
        let bytes = DATA.0.len() + json_bytes(text) + DATA.1.len();
        reservation.grow_to(bytes)?;
        Ok(reservation.hold(written(text, bytes)))
    };
    fair::apart(write).map(json::written)
}

/// Responds with `text` as `{"data":…}`, encoded on the current thread.
pub(crate) fn data(app: &App, scope_in_flight: Option<Arc<ScopeInFlight>>, text: &str) -> Result<Response, Error> {
    let body = written(text, text.len() + 16);
    Ok(json::written(ledger::count_answer(&app.service.in_flight.answer_bytes, scope_in_flight, body)?))
}

fn written(text: &str, capacity: usize) -> Vec<u8> {
    let mut json = Vec::with_capacity(capacity);
    json.extend_from_slice(DATA.0);
    serde_json::to_writer(&mut json, text).expect("text always serializes, and memory takes every write");
    json.extend_from_slice(DATA.1);
    json
}
