//! Decides whether a request is served, in the same way for every protocol.
//!
//! 1. [`addresses`] checks the client's address and its rate limit.
//! 2. [`callers`] checks the API key and takes a token from the tenant's rate limit.
//! 3. [`in_flight`] bounds the requests and bytes in flight, so that no tenant takes all of them.

pub mod addresses;
pub mod callers;
pub mod in_flight;
