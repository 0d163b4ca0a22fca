//! The deterministic state machine: it defines what every command does to the state.
//!
//! 1. A log entry reaches [`apply::Applying::apply`], which applies its commands in order.
//! 2. One function decides each command: in `apply/data.rs` for tenants' writes, `apply/admin.rs` for API keys and
//!    limits, `apply/cleanup.rs` for the removal of deleted scopes, and `apply/registry.rs` for the cache group.
//! 3. These functions change rows through `rows.rs`, which maintains the state's hash. Only `layout.rs` knows how rows
//!    are encoded.
//! 4. [`apply::Applying::commit`] publishes all changes atomically, together with the applied position. It
//!    returns the record of [`changes`] for watchers and subscribers.
//! 5. [`query::Reader`] reads from one consistent view, and [`snapshot`] transfers a view to another node.
//!
//! This crate uses no clock, randomness, async, logging, sockets or Raft. The leader stamps the time into the log
//! entry, and ids and hashes of secrets arrive inside the command.

pub mod api_keys;
pub mod applied;
pub mod apply;
pub mod audit;
pub mod bounds;
pub mod changes;
pub mod collection;
pub mod command;
pub mod compare;
pub mod databases;
pub mod encoding;
pub mod feature;
#[cfg(any(test, feature = "testing"))]
pub mod fuzz;
pub mod hash;
pub mod history;
pub mod ids;
pub mod kv;
pub mod labels;
mod layout;
mod legacy;
pub mod libraries;
pub mod limits;
pub mod link;
pub mod listing;
mod member;
pub mod moves;
pub mod outcome;
mod pack;
pub mod pages;
pub mod query;
pub mod registry;
pub mod restore;
pub mod revocation;
pub mod rights;
mod rows;
pub mod salts;
pub mod settings;
pub mod snapshot;
pub mod space;
mod summary;
pub mod tenant;
pub mod usage;

pub use outcome::Fault;

/// The release's version, as `MAJOR.MINOR.PATCH`. The programs report it, and the packages take it from this line
/// (`deploy/version.sh`). The crates' own version changes only when their interfaces break.
pub const VERSION: &str = "0.7.0";
