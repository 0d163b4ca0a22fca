//! Confirms that this node is the leader of the `values` group, and holds the leases that it grants.

use std::{sync::Arc, time::Duration};

use consensus::Confirmed;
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

    /// Confirms that this node is the leader. On success the granted leases belong to that term.
    pub(crate) async fn confirm(&self, wait_max: Duration) -> Option<Confirmed> {
        let confirmed = self.cluster.values.confirm_leadership(Instant::now() + wait_max).await?;
        self.leases().enter(confirmed.term, confirmed.applied, self.cluster.now()).then_some(confirmed)
    }
}
