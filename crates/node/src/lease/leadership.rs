//! Confirms that this node is the leader of the `values` group, and holds the leases that it grants.

use std::{sync::Arc, time::Duration};

use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use super::granted::GrantedLeases;
use crate::cluster::Cluster;

/// The state that this node keeps as the leader of the `values` group. Clones share the granted leases.
#[derive(Clone)]
pub(crate) struct Leadership {
    cluster: Arc<Cluster>,
    leases: Arc<Mutex<GrantedLeases>>,
}

/// Proof that this node was the leader throughout a call of [`Leadership::confirm`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct Confirmed {
    /// The term of the leadership.
    pub(crate) term: u64,
    /// The leader's applied index after the confirmation.
    pub(crate) applied: u64,
}

impl Leadership {
    pub(crate) fn new(cluster: Arc<Cluster>) -> Self {
        Self { cluster, leases: Arc::default() }
    }

    pub(crate) fn leases(&self) -> MutexGuard<'_, GrantedLeases> {
        self.leases.lock()
    }

    pub(crate) fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// Confirms by a linearizable read that this node is the leader, in the same term as before the call. On success
    /// the granted leases belong to that term.
    pub(crate) async fn confirm(&self, wait_max: Duration) -> Option<Confirmed> {
        let before = self.cluster.values.status();
        if !before.is_leader {
            return None;
        }
        self.cluster.values.read(Instant::now() + wait_max).await.ok()?;
        let after = self.cluster.values.status();
        let is_confirmed = after.is_leader && before.term == after.term;
        let confirmed = Confirmed { term: after.term, applied: after.applied_index };
        (is_confirmed && self.leases().enter(after.term, after.applied_index, self.cluster.now())).then_some(confirmed)
    }
}
