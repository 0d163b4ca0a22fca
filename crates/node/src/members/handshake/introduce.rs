//! The sending side of the handshake: a task that introduces this process to its peers.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, atomic::Ordering},
};

use futures_util::{StreamExt, stream::FuturesUnordered};
use parking_lot::Mutex;
use peer::{
    message::{Ask, Greeting, Hello, Told, Verdict},
    starts::Starts,
};
use state::{feature::FEATURE_LEVEL, ids::NodeId};
use tokio::time::{Instant, sleep};

use crate::{
    cluster::Cluster,
    feature_level,
    lease::held::HeldLease,
    migration,
    shutdown_reason::ShutdownSender,
    timing::{JOIN_PAUSE, STEP_WAIT_MAX},
};

/// Introduces this process to every member.
pub(crate) struct Introducer {
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) lease: Arc<HeldLease>,
    /// The start history of this node's data directory.
    pub(crate) starts: Starts,
    /// Peer addresses of the cluster, as configured.
    pub(crate) join: Vec<String>,
    pub(crate) shutdown: ShutdownSender,
    /// The addresses at which a node of an older release was reported.
    pub(crate) refused: Mutex<BTreeSet<String>>,
}

impl Introducer {
    /// Sends handshakes wherever they are needed, until the task is aborted.
    pub(crate) async fn run(self) {
        let voters = Vec::from_iter(self.cluster.values.members().members.into_iter().filter(|it| it.is_voter));
        if let [only] = &voters[..]
            && only.id.node == self.cluster.node
            && !["", &self.cluster.address].contains(&only.peer.address.as_str())
        {
            self.call(only.peer.address.clone()).await;
        }
        self.cluster.may_be_copy.store(self.shutdown.borrow().is_some(), Ordering::Release);
        let mut calls = FuturesUnordered::new();
        let mut called_at = BTreeMap::new();
        loop {
            // A reply may be lost, so retry an address after a pause even if the previous call has not finished.
            called_at.retain(|_, at: &mut Instant| at.elapsed() < JOIN_PAUSE);
            for address in self.targets() {
                if !called_at.contains_key(&address) {
                    called_at.insert(address.clone(), Instant::now());
                    calls.push(self.call(address));
                }
            }
            tokio::select! {
                Some(()) = calls.next() => {}
                () = self.cluster.fence.changed() => {}
                () = sleep(JOIN_PAUSE) => {}
            }
        }
    }

    /// The addresses of peers that may not have accepted this process yet.
    fn targets(&self) -> BTreeSet<String> {
        let (cluster, fence) = (&self.cluster, &self.cluster.fence);
        let members = cluster.values.members().members;
        let own = members.iter().find(|member| member.id.node == cluster.node).map(|own| own.peer.address.clone());
        let others =
            members.iter().filter(|member| member.id.node != cluster.node && !fence.is_accepted_by(member.id.node));
        // Try the registered address too, because the address that a peer announced may be out of date.
        let mut targets: BTreeSet<String> =
            others.flat_map(|member| [cluster.address_of(member), member.peer.address.clone()]).collect();
        targets.extend(fence.heard_of());
        if !targets.is_empty() || cluster.live_leader().is_none() || own.as_deref() != Some(cluster.address.as_str()) {
            // Also try the configured addresses, in case the other nodes have moved. And try this node's registered
            // address: if this process is a copy, its original runs there.
            targets.extend(self.join.iter().cloned().chain(own));
        }
        targets.remove(&cluster.address);
        targets.remove("");
        targets
    }

    /// Introduces this process to the node at `address`.
    async fn call(&self, address: String) {
        // At the highest level, every member's directory has a format that older releases refuse.
        if feature_level::current(&self.cluster) < FEATURE_LEVEL && !self.is_supported(&address).await {
            return self.cluster.fence.note_silence(&address);
        }
        let hello = Hello {
            node: self.cluster.node,
            process: self.cluster.process,
            starts: self.starts.clone(),
            address: self.cluster.address.clone(),
            last_index: self.cluster.values.status().last_index,
        };
        let fence = &self.cluster.fence;
        match self.cluster.peers.ask(&address, &Ask::Handshake(hello), STEP_WAIT_MAX).await {
            Ok(Told::Handshake(greeting)) => self.take(&address, greeting),
            Ok(_) | Err(_) => fence.note_silence(&address),
        }
    }

    /// Whether the node at `address` answers, and runs 0.7.0 or later.
    async fn is_supported(&self, address: &str) -> bool {
        let told = self.cluster.peers.ask(address, &Ask::Program, STEP_WAIT_MAX).await;
        if !migration::is_too_old(&told) {
            return told.is_ok();
        }
        if self.refused.lock().insert(address.to_owned()) {
            tracing::warn!(address, "refusing a peer that runs a release before 0.7.0: install this release there");
        }
        false
    }

    fn take(&self, address: &str, greeting: Greeting) {
        let Greeting { node, verdict, addresses } = greeting;
        let fence = &self.cluster.fence;
        match verdict {
            Verdict::Accepted => fence.note_acceptance(node),
            Verdict::NotYet(reason) => tracing::debug!(address, reason, "a peer does not accept this process yet"),
            Verdict::Condemned(why) if self.is_credible(node, address) => {
                self.lease.give_up();
                self.shutdown.send_replace(Some(why.into()));
            }
            Verdict::Condemned(why) => {
                tracing::warn!(%node, address, reason = %why, "a process that may be a copy refuses this one");
            }
        }
        for (node, address) in addresses.into_iter().filter(|(node, _)| *node != self.cluster.node) {
            fence.hear_of(node, address);
        }
    }

    /// Whether `node` is known to be at `address`. If not, it may itself be a copy, and a copy must not be able to shut
    /// down an original.
    fn is_credible(&self, node: NodeId, address: &str) -> bool {
        let members = self.cluster.values.members().members;
        members.iter().any(|member| member.id.node == node && member.peer.address == address)
            || self.cluster.fence.address(node).as_deref() == Some(address)
    }
}
