//! Serves the web console, whose files are part of the program.
//!
//! A page may call only its own origin. So the API is also served below [`API_BASE`], where the private listener has the
//! tenants' routes too.

use axum::{
    body::Body,
    http::{
        HeaderValue, Method, StatusCode,
        header::{ACCEPT, CONTENT_SECURITY_POLICY, CONTENT_TYPE, LOCATION, REFERRER_POLICY, X_CONTENT_TYPE_OPTIONS},
        request::Parts,
    },
    response::Response,
};

/// The console's path.
const BASE: &str = "/console";
/// The base path of the API for the console.
pub(crate) const API_BASE: &str = "/console/api";

const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src 'self'; \
    base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'";

struct File {
    name: &'static str,
    media_type: &'static str,
    bytes: &'static [u8],
}

const FILES: &[File] = include!(concat!(env!("OUT_DIR"), "/console.rs"));

/// The number and the path of each file.
pub(crate) fn paths() -> impl Iterator<Item = (u8, String)> {
    let path = |file: &File| format!("{BASE}/{}", if file.name == "index.html" { "" } else { file.name });
    (0..).zip(FILES.iter().map(path))
}

/// Responds with the file that has this number.
pub(crate) fn file(number: u8) -> Response {
    let File { media_type, bytes, .. } = FILES[usize::from(number)];
    let mut response = Response::new(Body::from(bytes));
    let headers = [
        (CONTENT_TYPE, media_type),
        (CONTENT_SECURITY_POLICY, POLICY),
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (REFERRER_POLICY, "no-referrer"),
    ];
    response.headers_mut().extend(headers.map(|(name, value)| (name, HeaderValue::from_static(value))));
    response
}

/// Redirects to the console from its path without the last slash, and from `/` if a browser asks.
pub(crate) fn redirect(parts: &Parts) -> Option<Response> {
    let accepts = |value: &HeaderValue| value.to_str().is_ok_and(|ranges| ranges.contains("text/html"));
    let path = parts.uri.path();
    let is_meant = path == BASE || (path == "/" && parts.headers.get(ACCEPT).is_some_and(accepts));
    (is_meant && matches!(parts.method, Method::GET | Method::HEAD)).then(|| {
        let mut response = Response::default();
        *response.status_mut() = StatusCode::FOUND;
        // A relative URL also works behind a proxy that adds a prefix.
        response.headers_mut().insert(LOCATION, HeaderValue::from_static("console/"));
        response
    })
}
