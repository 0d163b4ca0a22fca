//! What handlers read of a request: its URL's parameters, its conditions and its body. And what tells it from others.

pub(crate) mod authorization;
pub mod body;
pub mod id;
pub(crate) mod idempotency;
pub(crate) mod ignored;
pub(crate) mod json;
pub(crate) mod parameters;
pub(crate) mod precondition;
pub(crate) mod query;
