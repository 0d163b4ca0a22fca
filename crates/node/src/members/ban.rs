//! Keeps a removed node from joining again under its id.
//!
//! The registry remembers every node that has left the cache group's node set. A learner never enters that set, and a
//! new voter enters it late. Such a node is *banned* before its removal: it is added to the set and taken out at once,
//! which rule 5 of the volatile group permits.
//!
//! If the leader fails after either command, the next leader finishes the removal (`reconcile.rs`).

use consensus::OnFollower;
use peer::message::Told;
use state::{
    command::{Command, Registry},
    ids::NodeId,
    registry::RegistryState,
};
use tokio::time::{Instant, sleep};

use crate::{
    cluster::Cluster,
    timing::{BAN_WAIT_MAX, POLL_INTERVAL},
};

/// Ensures that the registry will remember the removal of `node`. The error is the reply to the operator.
pub(super) async fn ban(cluster: &Cluster, node: NodeId) -> Result<(), Told> {
    let until = Instant::now() + BAN_WAIT_MAX;
    let submit = |change| cluster.values.submit_as(Command::Registry(change), until, OnFollower::Refuse);
    let mut has_proposed = false;
    loop {
        let registry = cluster.values.local().registry().map_err(|_| Told::Unknown)?;
        if will_remember(&registry, node) {
            return Ok(());
        }
        if !cluster.values.status().is_leader {
            return Err(cluster.not_leader());
        }
        if Instant::now() >= until {
            let reason =
                "the Cache's members are changing; try again when `insic cluster status` shows that all have joined";
            return Err(if has_proposed { Told::Unknown } else { Told::Refused(reason.to_owned()) });
        }
        if can_change(&registry, node) {
            has_proposed = true;
            // Submitted together, the commands usually share a log entry, so the node never sees itself in the set.
            // The next iteration reads their effect.
            drop(tokio::join!(biased; submit(Registry::AddNode(node)), submit(Registry::RemoveNode(node))));
        } else {
            sleep(POLL_INTERVAL).await;
        }
    }
}

/// Whether the node is banned, or will be when it leaves the voters. Being in the node set is not enough, because a
/// reset of the Cache forgets the nodes that have not registered.
fn will_remember(registry: &RegistryState, node: NodeId) -> bool {
    registry.removed.contains(&node) || registry.nodes.get(&node).is_some_and(|it| it.incarnation().is_some())
}

/// Whether the registry would take the node out of its set now. The founder must have created the set first.
fn can_change(registry: &RegistryState, node: NodeId) -> bool {
    let mut tried = registry.clone();
    drop(tried.apply(&Registry::AddNode(node)));
    tried.apply(&Registry::RemoveNode(node)).is_ok()
}
