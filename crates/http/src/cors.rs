//! Lets web pages of the origins in `cors_origins` call the public listener (WHATWG Fetch, section 3.3).
//!
//! The API key travels in `Authorization`, which a page sets itself. So cookies are never allowed.

use std::sync::{
    LazyLock,
    atomic::{AtomicBool, Ordering::Relaxed},
};

use api::header;
use axum::{
    http::{
        HeaderMap, HeaderValue, Method, StatusCode, Uri,
        header::{
            ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN,
            ACCESS_CONTROL_EXPOSE_HEADERS, ACCESS_CONTROL_MAX_AGE, ACCESS_CONTROL_REQUEST_HEADERS,
            ACCESS_CONTROL_REQUEST_METHOD, ORIGIN, VARY,
        },
        request::Parts,
    },
    response::Response,
};
use parking_lot::RwLock;

use crate::{error::Error, listener::Listener};

/// How long a browser may cache a preflight. It still checks the origin in every response.
const PREFLIGHT_AGE_MAX_S: u32 = 7_200;

/// The response headers that a page may read, beyond those that browsers always expose.
static EXPOSED: LazyLock<HeaderValue> = LazyLock::new(|| {
    let names = [&["etag", "retry-after", "allow", "www-authenticate"], header::IN_RESPONSES].concat();
    HeaderValue::from_str(&names.join(", ")).expect("header names are visible ASCII")
});

/// The origins that may call the public listener.
#[derive(Default)]
pub struct Origins {
    listed: RwLock<Vec<String>>,
    /// Whether `listed` has an entry. Without one, a request takes no lock.
    is_any: AtomicBool,
}

impl Origins {
    /// Replaces the list. Each origin must have passed [`check`].
    pub fn set(&self, origins: &[String]) {
        let mut listed = self.listed.write();
        origins.clone_into(&mut listed);
        self.is_any.store(!origins.is_empty(), Relaxed);
    }

    /// Answers a preflight, or returns `None` for any other request. All paths and methods pass, so that a page can
    /// read the error of a wrong one.
    pub(crate) fn preflight(&self, listener: Listener, request: &Parts) -> Option<Result<Response, Error>> {
        if request.method != Method::OPTIONS || !self.apply_to(listener) {
            return None;
        }
        let method = request.headers.get(ACCESS_CONTROL_REQUEST_METHOD)?;
        if !self.has(request.headers.get(ORIGIN)?) {
            return Some(Err(Error::Forbidden("This origin may not call this node (see cors_origins)")));
        }
        let mut response = Response::default();
        *response.status_mut() = StatusCode::NO_CONTENT;
        let headers = response.headers_mut();
        headers.insert(ACCESS_CONTROL_ALLOW_METHODS, method.clone());
        for names in request.headers.get_all(ACCESS_CONTROL_REQUEST_HEADERS) {
            headers.append(ACCESS_CONTROL_ALLOW_HEADERS, names.clone());
        }
        headers.insert(ACCESS_CONTROL_MAX_AGE, PREFLIGHT_AGE_MAX_S.into());
        Some(Ok(response))
    }

    /// Adds the headers that let a page of a listed origin read the response.
    pub(crate) fn add_headers(&self, listener: Listener, request: &HeaderMap, response: &mut HeaderMap) {
        if !self.apply_to(listener) {
            return;
        }
        // Also without a listed origin, or a cache could give this response to a page that has one.
        response.append(VARY, HeaderValue::from_static("Origin"));
        if let Some(origin) = request.get(ORIGIN).filter(|origin| self.has(origin)) {
            response.insert(ACCESS_CONTROL_ALLOW_ORIGIN, origin.clone());
            response.insert(ACCESS_CONTROL_EXPOSE_HEADERS, EXPOSED.clone());
        }
    }

    fn apply_to(&self, listener: Listener) -> bool {
        self.is_any.load(Relaxed) && listener == Listener::Public
    }

    fn has(&self, origin: &HeaderValue) -> bool {
        self.listed.read().iter().any(|listed| origin == listed)
    }
}

/// Checks that `origin` is spelled as browsers send it, since any other spelling would never match.
///
/// # Errors
/// The mistake, with the right spelling if there is one.
pub fn check(origin: &str) -> Result<(), String> {
    if origin.contains('*') {
        return Err(format!("{origin:?} has a wildcard: list each origin, as in \"https://app.example\""));
    }
    match serialized(origin) {
        Some(serialized) if serialized == origin => Ok(()),
        Some(serialized) => Err(format!("{origin:?} is not an origin as browsers send it: write {serialized:?}")),
        None => Err(format!("{origin:?} is not an origin: write scheme://host[:port], as in \"https://app.example\"")),
    }
}

/// The origin of a URL (RFC 6454, section 6.2).
fn serialized(url: &str) -> Option<String> {
    let url: Uri = url.to_ascii_lowercase().parse().ok()?;
    let (scheme, host) = (url.scheme_str()?, url.host().filter(|host| !host.is_empty())?);
    match (scheme, url.port_u16()) {
        (_, None) | ("http", Some(80)) | ("https", Some(443)) => Some(format!("{scheme}://{host}")),
        (_, Some(port)) => Some(format!("{scheme}://{host}:{port}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_origin_must_be_spelled_as_browsers_send_it() {
        for origin in ["https://app.example", "http://localhost:3000", "http://[::1]:8", "capacitor://localhost"] {
            assert_eq!(check(origin), Ok(()));
        }
        for (origin, advice) in [
            ("https://app.example/", "write \"https://app.example\""),
            ("https://App.example:443/page?x", "write \"https://app.example\""),
            ("http://me@app.example:81", "write \"http://app.example:81\""),
            ("app.example", "write scheme://host[:port]"),
            ("localhost:3000", "write scheme://host[:port]"),
            ("null", "write scheme://host[:port]"),
            ("", "write scheme://host[:port]"),
            ("*", "list each origin"),
            ("https://*.example", "list each origin"),
        ] {
            assert!(check(origin).is_err_and(|error| error.contains(advice)), "{origin}: {:?}", check(origin));
        }
    }
}
