//! Prevents a cluster from being founded twice, which a copied bootstrap marker would otherwise allow.

use std::sync::Arc;

use consensus::Rest;
use peer::message::{Ask, Status, Told};

use crate::{
    cluster::Cluster,
    lease::held::HeldLease,
    shutdown_reason::{End, ShutdownSender},
    timing,
};

/// Returns the address of a peer of the same cluster whose log is not empty. Nodes that are waiting to join have empty
/// logs, so such a peer proves that the cluster exists and that this node's bootstrap marker is a copy.
pub(crate) async fn founded_before(cluster: &Cluster, join: &[String]) -> Option<String> {
    others(cluster, join, |status| status.values.last_index > 0).await
}

/// Keeps checking the peers while this node is alone in the cluster that it founded, since they may have been down at
/// first. Shuts the node down if a peer knows another leader of the same cluster. Peers that this cluster has removed
/// are ignored.
pub(crate) async fn watch_for_first_founding(
    cluster: Arc<Cluster>,
    lease: Arc<HeldLease>,
    join: Vec<String>,
    shutdown: ShutdownSender,
) {
    let mut timer = cluster.timer(timing::FOUNDING_CHECK_INTERVAL);
    while !join.is_empty() && cluster.values.members().members.len() < 2 {
        let removed = cluster.values.local().registry().unwrap_or_default().removed;
        let found = others(&cluster, &join, |status| {
            let follows_another = status.values.leader.is_some_and(|leader| leader.node != cluster.node);
            status.node != cluster.node && follows_another && !removed.contains(&status.node)
        });
        if let Some(address) = found.await {
            lease.give_up();
            shutdown.send_replace(Some(End::Fault(second_founding(&address))));
            return;
        }
        timer.wait(Rest::Never).await;
    }
}

/// Returns the first address in `join`, other than this node's, whose status satisfies `shows`.
async fn others(cluster: &Cluster, join: &[String], shows: impl Fn(&Status) -> bool) -> Option<String> {
    for address in join.iter().filter(|address| **address != cluster.address) {
        if let Ok(Told::Status(status)) = cluster.peers.ask(address, &Ask::Status, timing::FOUNDING_WAIT_MAX).await
            && shows(&status)
        {
            return Some(address.clone());
        }
    }
    None
}

pub(crate) fn second_founding(address: &str) -> String {
    format!(
        "the node at {address} belongs to this cluster, which was founded before: this data directory is a copy of one that \
         was used. Remove it, and the node joins as a new member"
    )
}
