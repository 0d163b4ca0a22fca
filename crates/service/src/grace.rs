//! What a follower does so that its clients get the grace beyond a quota. `ledger/credits.rs` has the rule.

use state::{
    api_keys::Caller,
    bounds::grace_bytes,
    ids::{ScopeId, Store},
    limits::Limit,
    usage::{Intent, Purpose},
};

use crate::{Service, admission::callers::KnownCaller};

impl Service {
    /// Keeps the credit of a pop that the leader of `term` has committed for this node's client.
    pub fn note_forwarded_pop(&self, known: &KnownCaller, store: Store, term: u64, popped_bytes: u64) {
        let intent = Intent { purpose: Purpose::Take, popped_bytes: vec![popped_bytes] };
        known.scope_in_flight().iter().for_each(|it| it.credits.settle(store, &intent, || term));
    }

    /// Whether this node has a credit from before the last election, and the tenant may need it.
    pub fn needs_own_credit(&self, known: &KnownCaller, store: Store, bytes: usize) -> bool {
        let term = || self.leader_term(store).unwrap_or(0);
        known.scope_in_flight().is_some_and(|it| it.credits.has_older(store, term))
            && self.is_near_quota(&known.caller, store, bytes)
    }

    /// Whether so many more bytes would bring a tenant within the grace of a quota that refuses writes, by this node's replica.
    pub fn is_near_quota(&self, Caller { entity, .. }: &Caller, store: Store, bytes: usize) -> bool {
        let quota_bytes = match store {
            _ if entity.scope == ScopeId::ROOT => return false,
            Store::Cache if entity.limits.evicts() => return false,
            Store::Cache => entity.limits[Limit::BytesInMemory],
            Store::Values => entity.limits[Limit::BytesOnDisk],
        };
        let usage = self.local_reader(store).and_then(|reader| reader.usage(entity.scope).ok());
        usage.is_some_and(|usage| usage.bytes + bytes as u64 + grace_bytes(quota_bytes) > quota_bytes)
    }
}
