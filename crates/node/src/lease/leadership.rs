//! This node as the leader of the `values` group: confirms that it leads, and keeps the leases that it grants.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use consensus::{Group, env::Env};
use state::ids::NodeId;
use storage::disk::DiskEngine;
use tokio::time::Instant;

use super::granted::GrantedLeases;

/// This node's part as the leader of the `values` group, while it is one. Clones share the leases.
#[derive(Clone)]
pub(crate) struct Leadership {
    values: Group<DiskEngine>,
    env: Arc<dyn Env>,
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
    pub(crate) fn new(values: Group<DiskEngine>, env: Arc<dyn Env>) -> Self {
        Self { values, env, leases: Arc::default() }
    }

    pub(crate) fn leases(&self) -> MutexGuard<'_, GrantedLeases> {
        self.leases.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Time, threads and randomness.
    pub(crate) fn env(&self) -> &dyn Env {
        &*self.env
    }

    /// The time by which leases are counted.
    pub(crate) fn now(&self) -> Duration {
        self.env.boottime()
    }

    /// Confirms that this node leads, and has led since before this call. The leases are those of its term then.
    pub(crate) async fn confirm(&self, wait_max: Duration) -> Option<Confirmed> {
        let before = self.values.status();
        if !before.is_leader {
            return None;
        }
        self.values.read(Instant::now() + wait_max).await.ok()?;
        let after = self.values.status();
        let is_confirmed = after.is_leader && before.term == after.term;
        let confirmed = Confirmed { term: after.term, applied: after.applied_index };
        (is_confirmed && self.leases().enter(after.term, after.applied_index, self.now())).then_some(confirmed)
    }

    /// The nodes that belong to the group.
    pub(crate) fn member_nodes(&self) -> BTreeSet<NodeId> {
        self.values.members().members.iter().map(|member| member.id.node).collect()
    }

    /// The `values` group.
    pub(crate) fn values(&self) -> &Group<DiskEngine> {
        &self.values
    }
}
