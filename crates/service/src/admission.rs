//! Decides whether a request is served, in the same way for every protocol.
//!
//! 1. [`addresses`] checks the client's address and its rate limit.
//! 2. [`callers`] checks the API key and takes a token from the tenant's rate limit.
//!    A [`password`] is first exchanged for its key.
//! 3. [`seat`] counts the connection for its tenant.
//!
//! The request then reserves what it needs in the [ledger](crate::ledger).

pub mod addresses;
pub mod callers;
pub mod password;
pub mod seat;
mod token_clock;
