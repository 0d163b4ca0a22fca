//! The audit events that any client can cause: deletes of all keys or of a prefix, and invalid API keys.
//!
//! No log level turns them off, so their rate is bounded. Each tenant has a bound of its own, so that a noisy one hides no other.

use state::ids::Store;

use crate::{
    Service,
    admission::{addresses::Client, callers::KnownCaller},
};

/// The target of the audit log's events.
pub const AUDIT: &str = "audit";

/// How many different events a node logs within a minute: deletes of one tenant, and addresses that send invalid API keys.
const DELETES_MAX: usize = 32;
const ADDRESSES_MAX: usize = 256;

/// A delete of keys that the client does not name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Delete {
    /// `FLUSHDB`
    Flush,
    /// The route `clear`.
    Clear,
}

impl Service {
    /// Logs that a client deletes all keys of a store, or those with a prefix.
    pub fn log_delete(&self, known: &KnownCaller, from: Client, delete: Delete, store: Store) {
        if let Some(omitted) = known.meter.deletes.admit((delete, store as u8, from), DELETES_MAX, self.env.monotonic())
        {
            let (who, role, caller) = (&known.caller.entity.name, known.kind.name(), known.caller.id);
            let store = if store == Store::Cache { "cache" } else { "vs" };
            let message = if delete == Delete::Flush { "flush" } else { "clear" };
            tracing::info!(target: AUDIT, who, role, %caller, %from, store, omitted, "{message}");
        }
    }

    /// Logs that a client has sent an API key that is unknown, deleted or expired.
    pub fn log_invalid_key(&self, from: Client, protocol: &'static str) {
        if let Some(omitted) = self.invalid_keys.admit(from.subscriber(), ADDRESSES_MAX, self.env.monotonic()) {
            tracing::info!(target: AUDIT, %from, protocol, omitted, "invalid API key");
        }
    }
}
