//! Checks that no accepted write raises a tenant's usage above the quota that it was admitted under.
//!
//! Once a quota change is acknowledged, no write that was admitted under another quota is applied. The check starts
//! from a leader's state, which includes everything acknowledged. In every later state, on any node and until the next
//! quota change, usage must be at most the quota or at most its earlier value. The second case exists because lowering
//! a quota deletes nothing.

use std::collections::BTreeMap;

use insidb_oracle::Store;

use super::{Invariant, Violation, holds};
use crate::network::Place;

/// Identifies a usage counter: the tenant, the store, and the Cache's generation.
type Book = (usize, Store, u64);

/// One node's view of one tenant's usage in one store.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Shown {
    /// The Cache generation; 0 for the Value Store.
    pub(crate) generation: u64,
    /// The node's applied index in the store's log.
    pub(crate) index: u64,
    /// The tenant's usage at that index.
    pub(crate) usage_bytes: u64,
    /// Whether the node leads the newest term and has applied an entry of it, so that it has applied every acknowledged
    /// write.
    pub(crate) leads: bool,
}

/// The observations since the last change of a quota.
#[derive(Clone, Copy, Debug)]
struct Known {
    index: u64,
    usage_bytes: u64,
}

/// The observations of all tenants.
#[derive(Debug, Default)]
pub(crate) struct Quotas {
    known: BTreeMap<Book, Known>,
    /// For each tenant, the change of its quotas at which its observations begin.
    epochs: BTreeMap<usize, u64>,
}

impl Quotas {
    /// Notes the number of quota changes of a tenant. If it differs from the last one, earlier observations are
    /// discarded.
    pub(crate) fn begin(&mut self, tenant: usize, epoch: u64) {
        if self.epochs.insert(tenant, epoch) != Some(epoch) {
            self.known.retain(|(of, _, _), _| *of != tenant);
        }
    }

    /// Checks and records the usage that all nodes report for a tenant in one store. The quota must have been in force
    /// before they were asked.
    pub(crate) fn see(
        &mut self,
        tenant: usize,
        store: Store,
        quota_bytes: u64,
        shown: &[(Place, Shown)],
    ) -> Result<(), Violation> {
        let Some(generation) = shown.iter().map(|(_, shown)| shown.generation).max() else { return Ok(()) };
        let mut in_order: Vec<_> = shown.iter().filter(|(_, shown)| shown.generation == generation).collect();
        in_order.sort_by_key(|(place, shown)| (shown.index, *place));
        let book = (tenant, store, generation);
        // A generation that began since the last quota change started empty.
        let has_begun_since =
            self.known.keys().any(|(of, in_store, before)| (*of, *in_store) == (tenant, store) && *before < generation);
        let leader = in_order.iter().rfind(|(_, shown)| shown.leads);
        let mut known = match (self.known.get(&book), leader) {
            (Some(known), _) => *known,
            (None, _) if has_begun_since => Known { index: 0, usage_bytes: 0 },
            (None, Some((_, leader))) => Known { index: leader.index, usage_bytes: u64::MAX },
            (None, None) => return Ok(()),
        };
        for (place, Shown { index, usage_bytes, .. }) in in_order {
            if *index < known.index {
                continue;
            }
            let most = known.usage_bytes.max(quota_bytes);
            holds(*usage_bytes <= most, Invariant::Quota, || {
                format!(
                    "tenant {tenant} has a quota of {quota_bytes} bytes in {store:?}, had {} in use, and at index {index} of \
                     node {place} {usage_bytes}",
                    known.usage_bytes
                )
            })?;
            known = Known { index: *index, usage_bytes: *usage_bytes };
        }
        self.known.insert(book, known);
        Ok(())
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn at(generation: u64, index: u64, usage_bytes: u64) -> Shown {
        Shown { generation, index, usage_bytes, leads: index == 7 }
    }

    #[test]
    fn usage_above_a_quota_may_only_fall() {
        let mut quotas = Quotas::default();
        let mut see = |shown: &[(Place, Shown)]| quotas.see(0, Store::Values, 100, shown).is_ok();
        assert!(see(&[(1, at(0, 5, 120))]) && see(&[(1, at(0, 6, 130))]), "it may lack what was acknowledged");
        assert!(see(&[(0, at(0, 7, 150)), (1, at(0, 5, 190))]), "what was there before");
        assert!(see(&[(1, at(0, 6, 190))]), "a node that is behind shows older states");
        assert!(see(&[(1, at(0, 9, 140))]));
        assert!(!see(&[(0, at(0, 10, 145))]));
    }

    #[test]
    fn a_new_generation_begins_empty_and_a_new_quota_anew() {
        let mut quotas = Quotas::default();
        quotas.see(0, Store::Cache, 100, &[(0, at(3, 7, 150))]).unwrap();
        assert!(quotas.see(0, Store::Cache, 100, &[(0, at(4, 2, 101))]).is_err());
        quotas.see(0, Store::Cache, 100, &[(0, at(4, 2, 100))]).unwrap();
        quotas.begin(0, 1);
        quotas.see(0, Store::Cache, 50, &[(0, at(4, 7, 120))]).unwrap();
        assert!(quotas.see(0, Store::Cache, 50, &[(0, at(4, 8, 121))]).is_err());
    }
}
