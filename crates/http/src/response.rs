//! Builds successful responses: a value, a page of keys or entries, or a struct as JSON.

use axum::{
    body::Body,
    http::{HeaderValue, header::CONTENT_TYPE},
    response::Response,
};

pub(crate) mod entries;
pub(crate) mod events;
pub(crate) mod json;
pub(crate) mod key_page;
pub(crate) mod long_json;
pub(crate) mod value;

/// The response extension that marks a body which may never end.
#[derive(Clone, Copy)]
pub(crate) struct Endless;

/// Builds a 200 response with this `Content-Type`.
#[inline]
pub(crate) fn typed(body: impl Into<Body>, content_type: &'static str) -> Response {
    let mut response = Response::new(body.into());
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}
