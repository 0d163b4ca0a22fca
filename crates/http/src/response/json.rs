//! A struct as a JSON answer.

use axum::response::Response;
use bytes::Bytes;
use serde::Serialize;

/// Builds a 200 response with `body` as JSON.
pub(crate) fn json(body: &impl Serialize) -> Response {
    written(serde_json::to_vec(body).expect("a struct of text and numbers always serializes").into())
}

/// Builds a 200 response from encoded JSON.
pub(crate) fn written(body: Bytes) -> Response {
    super::typed(body, "application/json")
}
