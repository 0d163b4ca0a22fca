//! What a follower does so that its clients get the grace beyond a quota. `ledger/credits.rs` has the rule.

use state::{
    api_keys::Caller,
    bounds::grace_bytes,
    ids::{ScopeId, Store},
    limits::Limit,
};

use crate::{Service, admission::callers::KnownCaller};

impl Service {
    /// Keeps the credit of a pop that the leader of `term` has committed for this node's client.
    pub fn note_forwarded_pop(&self, known: &KnownCaller, store: Store, term: u64, popped_bytes: u64) {
        known.scope_in_flight().iter().for_each(|it| it.credits.add(store, &[popped_bytes], term));
    }

    /// Whether this node has a credit from before the last election, and the tenant may need it.
    pub fn needs_own_credit(&self, known: &KnownCaller, store: Store, bytes: usize) -> bool {
        let term = || self.leader_term(store).unwrap_or(0);
        known.scope_in_flight().is_some_and(|it| it.credits.has_older(store, term))
            && self.is_near_quota(&known.caller, store, bytes)
    }

    /// Whether so many more bytes would bring a tenant within the grace of its quota.
    pub fn is_near_quota(&self, caller: &Caller, store: Store, bytes: usize) -> bool {
        self.quota_left(caller, store).is_some_and(|(quota, left)| i128::from(bytes as u64 + grace_bytes(quota)) > left)
    }

    /// The tenant's quota, and how much of it is left by this node's replica. `None` if it refuses no write.
    pub(crate) fn quota_left(&self, Caller { entity, .. }: &Caller, store: Store) -> Option<(u64, i128)> {
        let quota_bytes = match store {
            _ if entity.scope == ScopeId::ROOT => return None,
            Store::Cache if entity.limits.evicts() => return None,
            Store::Cache => entity.limits[Limit::BytesInMemory],
            Store::Values => entity.limits[Limit::BytesOnDisk],
        };
        let usage = self.local_reader(store)?.usage(entity.scope).ok()?;
        Some((quota_bytes, i128::from(quota_bytes) - i128::from(usage.bytes)))
    }
}
