//! Parses the parts of a request: its id, API key, URL parameters, conditional headers and body.

pub(crate) mod authorization;
pub mod body;
pub(crate) mod bytes;
pub mod id;
pub(crate) mod idempotency;
pub(crate) mod ignored;
pub(crate) mod json;
pub(crate) mod parameters;
pub(crate) mod precondition;
pub(crate) mod query;
