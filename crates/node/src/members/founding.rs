//! Keeps a node from founding its cluster a second time: its permission to do so may have been copied.

use std::sync::Arc;

use peer::message::{Ask, Status, Told};
use tokio::time::sleep;

use crate::{
    cluster::Cluster,
    lease::held::HeldLease,
    shutdown_reason::{End, Ending},
    timing,
};

/// The address of a peer that shows that the cluster was founded before: a peer of the same cluster that has entries in
/// its log. Nodes that wait to be taken in have none. This node's permission to found was copied before it was used,
/// then.
pub(crate) async fn founded_before(cluster: &Cluster, join: &[String]) -> Option<String> {
    others(cluster, join, |status| status.values.last_index > 0).await
}

/// Goes on looking for as long as the node is alone in the cluster that it has founded, since peers that were down at
/// first may be back. A peer shows that it was founded before when it follows, or is, another leader of this cluster.
/// Peers that were removed from here do not count.
pub(crate) async fn watch_for_first_founding(
    cluster: Arc<Cluster>,
    lease: Arc<HeldLease>,
    join: Vec<String>,
    ending: Ending,
) {
    while cluster.values.members().members.len() < 2 {
        let removed = cluster.values.local().registry().unwrap_or_default().removed;
        let found = others(&cluster, &join, |status| {
            let follows_another = status.values.leader.is_some_and(|leader| leader.node != cluster.node);
            status.node != cluster.node && follows_another && !removed.contains(&status.node)
        });
        if let Some(address) = found.await {
            lease.give_up();
            ending.send_replace(Some(End::Fault(second_founding(&address))));
            return;
        }
        sleep(timing::FOUNDING_LOOK).await;
    }
}

/// The first of the peers whose status shows it.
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
