//! Checks the headers of a request that changes something.
//!
//! Proxies and libraries add headers of their own, so most names pass. Those that qualify a change must be among the route's.

use axum::http::{HeaderMap, HeaderName};

use super::unknown::{self, Part};
use crate::error::Error;

/// Checks that the route reads each header that qualifies a change. `known` are the names that it declares.
///
/// # Errors
/// 400 for any other such header.
pub(crate) fn check(headers: &HeaderMap, known: &[&str]) -> Result<(), Error> {
    let is_known = |name: &str| known.iter().any(|known| known.eq_ignore_ascii_case(name));
    // Requests have few headers: going through them costs less than hashing names.
    match headers.keys().map(HeaderName::as_str).find(|name| qualifies(name) && !is_known(name)) {
        None => Ok(()),
        Some(name) => Err(unknown::refuse(Part::Header, name, unknown::nearest_first(name, known))),
    }
}

/// Whether a header is a condition, an idempotency key, another method or one of InsiDB's own, however it goes on after its first letters.
fn qualifies(name: &str) -> bool {
    let name = name.strip_prefix("x-").unwrap_or(name);
    name.starts_with(['i', 'h']) && ["if", "idem", "insidb", "http-method"].iter().any(|start| name.starts_with(start))
}
