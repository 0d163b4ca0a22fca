//! The leader's side of a renewal: it checks the process's health, then grants or refuses the lease.

use std::{sync::Arc, time::Duration};

use consensus::types::MemberId;
use parking_lot::Mutex;
use peer::message::{Condemned, Renewal, Renewed, Told};
use state::registry::RegistryState;

use crate::{
    cache_group::suspicion::SuspicionReports,
    health::{HealthReports, divergence::DivergenceCheck},
    lease::{NodeProcess, held::HeldLease, leadership::Leadership},
    timing::RENEWAL_WAIT_MAX,
};

/// Answers renewals while this node is the leader.
pub(crate) struct Renewals {
    leadership: Leadership,
    divergence: DivergenceCheck,
    health: Arc<HealthReports>,
    suspicions: Mutex<SuspicionReports>,
    /// This node's public URL, which the other nodes pass on to clients as the leader's.
    public_url: String,
}

impl Renewals {
    /// `lease` is this node's own lease, which ends if its state diverges.
    pub(crate) fn new(
        leadership: Leadership,
        lease: Arc<HeldLease>,
        health: Arc<HealthReports>,
        public_url: String,
    ) -> Self {
        let divergence = DivergenceCheck::new(leadership.clone(), lease);
        Self { leadership, divergence, health, suspicions: Mutex::default(), public_url }
    }

    pub(crate) async fn renew(&self, renewal: Renewal) -> Told {
        let cluster = self.leadership.cluster();
        let Some(confirmed) = self.leadership.confirm(RENEWAL_WAIT_MAX).await else { return cluster.not_leader() };
        let process = NodeProcess { node: renewal.node, id: renewal.process };
        // Compare hashes only for members. This node may run on a copied directory that founded a group of its own. As
        // that group's only voter it would be a majority, and would condemn the nodes of the real cluster.
        let is_member = cluster.member_nodes().contains(&renewal.node);
        if is_member {
            self.divergence.compare(process, &renewal).await;
        }
        let now = cluster.now();
        let seen = is_member.then(|| self.health.record(process, renewal.is_disk_full, now));
        let log_regression_age = cluster.values.log_regression_age(MemberId { node: renewal.node, incarnation: 0 });
        let (granted, condemned, is_doubted) = {
            let mut leases = self.leadership.leases();
            if !leases.enter(confirmed.term, confirmed.applied, now) {
                return cluster.not_leader();
            }
            // Count a log regression only if it was observed after this process appeared. An earlier process may have
            // run on a different directory.
            if seen.is_some_and(|seen| log_regression_age.is_some_and(|age| age < seen.known_for)) {
                leases.condemn(process, Condemned::LogWentBack);
            } else if seen.is_some_and(|seen| seen.runs_twice) {
                leases.condemn(process, Condemned::RunsTwice);
            }
            // Check again under the lock, to see a removal that has completed in the meantime.
            let is_member = cluster.member_nodes().contains(&renewal.node);
            let granted = leases.renew(process, renewal.applied, is_member, now);
            (granted, leases.condemned(process), leases.is_doubted(process))
        };
        let is_removed = !is_member && cluster.has_removed(renewal.node);
        let condemned = condemned.or(is_removed.then_some(Condemned::Removed));
        let registry = cluster.values.local().registry().unwrap_or_default();
        Told::Renewed(Renewed {
            granted: granted.granted,
            floor: granted.floor,
            leader_public_url: self.public_url.clone(),
            drop_generation: self.record_suspicion(&renewal, &registry, now),
            condemned,
            is_doubted,
        })
    }

    fn record_suspicion(&self, renewal: &Renewal, registry: &RegistryState, now: Duration) -> Option<u64> {
        let mut suspicions = self.suspicions.lock();
        suspicions.report(renewal.node, renewal.suspects, now);
        suspicions.generation_to_drop(registry, now)
    }
}
