//! Parses the parts of a request: its id, API key, URL parameters, conditional headers and body.
//!
//! A request is understood whole, or refused. Before its handler runs, `parameters` and `headers` compare it with its
//! route's declaration, and `json` decodes every body. `unknown` words their refusals.

pub(crate) mod authorization;
pub mod body;
pub(crate) mod bytes;
pub(crate) mod headers;
pub mod id;
pub(crate) mod idempotency;
pub(crate) mod json;
pub(crate) mod parameters;
pub(crate) mod precondition;
pub(crate) mod query;
pub(crate) mod unknown;
