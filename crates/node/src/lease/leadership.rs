//! This node as the leader of the `values` group: confirms that it leads, and keeps the leases that it grants.

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::time::Instant;

use super::granted::GrantedLeases;
use crate::cluster::Cluster;

/// This node's part as the leader of the `values` group, while it is one. Clones share the leases.
#[derive(Clone)]
pub(crate) struct Leadership {
    cluster: Arc<Cluster>,
    leases: Arc<Mutex<GrantedLeases>>,
}

/// Proof that this node leads, and has led since before it was asked.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Confirmed {
    /// In which term.
    pub term: u64,
    /// What it had applied since.
    pub applied: u64,
}

impl Leadership {
    pub(crate) fn new(cluster: Arc<Cluster>) -> Self {
        Self { cluster, leases: Arc::default() }
    }

    pub(crate) fn leases(&self) -> MutexGuard<'_, GrantedLeases> {
        self.leases.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// Confirms that this node leads, and has led since before this call. The leases are those of its term then.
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
