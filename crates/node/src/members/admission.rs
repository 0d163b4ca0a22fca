//! Adds a node to the cluster, or updates its address, at the request of the node or of an operator.

use consensus::{
    Member, MemberChange, Members,
    types::{MemberId, Peer},
};
use peer::{
    message::{Ask, Condemned, Newcomer, Told},
    turned_away::{Caller, Stage, TurnedAway},
};
use state::{feature::BASE_LEVEL, ids::NodeId, registry::RegistryState};

use super::admin::{Admin, NoChange};
use crate::{
    cluster::{Cluster, is_responsive},
    feature_level,
    timing::RENEWAL_WAIT_MAX,
};

/// Handles a node's own request to join. A node that was removed is told to shut down.
pub(crate) async fn join(admin: &Admin, newcomer: Newcomer, turned_away: &TurnedAway) -> Told {
    if admin.cluster().has_removed(newcomer.node) {
        return Told::Condemned(Condemned::Removed);
    }
    let caller = Caller { address: newcomer.address.clone(), node: Some(newcomer.node), stage: Stage::Join };
    let told = admit(admin, newcomer).await;
    if let Ok(Told::Refused(reason)) = &told {
        turned_away.note(caller, reason);
    }
    told.unwrap_or_else(|busy| busy)
}

async fn admit(admin: &Admin, newcomer: Newcomer) -> Result<Told, Told> {
    let cluster = admin.cluster();
    let is_member = cluster.member_nodes().contains(&newcomer.node);
    let Newcomer { node, address } = newcomer;
    if runs_elsewhere(cluster, node, &address).await {
        return Ok(Told::Condemned(Condemned::RunsTwice));
    }
    let level = feature_level::current(cluster).max(BASE_LEVEL);
    if !is_member && feature_level::knows_level(cluster, &address, level).await == Some(false) {
        return Ok(Told::Refused(format!(
            "node {node} runs an earlier release than this cluster, and could not read its log: install this release"
        )));
    }
    let (values, at) = (cluster.values.clone(), address.clone());
    // Read the registry for each decision, because the node may be removed while its request waits.
    let decide_now = move |members: &Members| {
        let registry = values.local().registry().map_err(|error| NoChange::Refused(error.to_string()))?;
        refuse_removed(&registry, members, node)?;
        decide(values.member(), members, node, &at)
    };
    admin.carry_out(decide_now).await
}

/// Whether another process of the node still answers at the node's registered address, although the node asks to join
/// from `address`.
async fn runs_elsewhere(cluster: &Cluster, node: NodeId, address: &str) -> bool {
    let members = cluster.values.members().members;
    let Some(member) = members.iter().find(|member| member.id.node == node) else { return false };
    let former = &member.peer.address;
    if former == address || node == cluster.node {
        return false;
    }
    let told = cluster.peers.ask(former, &Ask::Identify, RENEWAL_WAIT_MAX).await;
    // If both addresses lead to the same process, that process advertises the new one.
    matches!(told, Ok(Told::Identity(found)) if found.node == node && found.address != address)
}

pub(crate) async fn add(admin: &Admin, address: &str) -> Told {
    let cluster = admin.cluster();
    let identity = match cluster.peers.ask(address, &Ask::Identify, RENEWAL_WAIT_MAX).await {
        Ok(Told::Identity(identity)) => identity,
        Ok(_) => return Told::Refused(format!("the node at {address} does not say who it is")),
        Err(error) => {
            return Told::Refused(format!(
                "the node at {address} cannot be asked: {error}. A new node listens there once it has found its cluster: \
                 start it with `join` naming nodes that run, and it comes in by itself"
            ));
        }
    };
    let members = cluster.values.members().members;
    let known = members.into_iter().find(|member| member.id.node == identity.node && member.peer.address != address);
    if let Some(known) = known {
        // Refuse a second name for a running member: the other nodes may be unable to use it, as with "localhost".
        let old = &known.peer.address;
        let told = cluster.peers.ask(old, &Ask::Identify, RENEWAL_WAIT_MAX).await;
        if matches!(told, Ok(Told::Identity(old)) if old.node == identity.node) {
            return Told::Refused(format!(
                "the node at {address} is node {}, a member already, and answers at {old}; to have it known by another \
                 address, set its peer_advertise and start it again",
                identity.node
            ));
        }
    }
    admit(admin, Newcomer { node: identity.node, address: address.to_owned() }).await.unwrap_or_else(|busy| busy)
}

fn refuse_removed(registry: &RegistryState, members: &Members, node: NodeId) -> Result<(), NoChange> {
    let is_member = members.members.iter().any(|member| member.id.node == node);
    // A former voter is still in the cache group's node set, because a removal reaches that set only later.
    if registry.removed.contains(&node) || (registry.nodes.contains_key(&node) && !is_member) {
        return Err(NoChange::Refused(format!(
            "node {node} was removed from the cluster; start it with an empty data directory to bring it back as a new one"
        )));
    }
    Ok(())
}

fn decide(own: MemberId, members: &Members, node: NodeId, address: &str) -> Result<MemberChange, NoChange> {
    let (id, peer) = (MemberId { node, incarnation: 0 }, Peer { address: address.to_owned() });
    if members.members.iter().any(|member| member.id == id && member.peer == peer) {
        return Err(NoChange::Done);
    }
    // A leader that ran without peers has no address in the membership yet. A node that joined now could not reach it,
    // and the voters could be left without a connected majority.
    let is_unreachable = |member: &Member| member.id == own && member.peer.address.is_empty();
    if id != own && members.members.iter().any(is_unreachable) {
        return Err(NoChange::Refused(format!(
            "node {}, which leads, has no address yet that others could reach",
            own.node
        )));
    }
    // An unresponsive member does not block its address: it may have lost its disk and be rejoining under a new id.
    let lives = |member: &&Member| member.id == own || is_responsive(member);
    if let Some(other) = members.members.iter().filter(|member| member.id != id && member.peer == peer).find(lives) {
        return Err(NoChange::Refused(format!("node {} is at {address}, and answers", other.id.node)));
    }
    if !members.is_settled {
        return Err(NoChange::UnderWay);
    }
    tracing::info!(%node, address, "a node joins, or has a new address");
    Ok(MemberChange::AddLearner(id, peer))
}

#[cfg(test)]
mod tests {
    use super::{
        super::{
            admin::UNDER_WAY,
            cases::{HEARD, OWN, SILENT, members, said},
        },
        *,
    };

    #[test]
    fn a_node_is_taken_in_at_an_address_where_nobody_else_answers() {
        let all = members(&[(2, true, "b", HEARD), (3, true, "c", SILENT)]);
        for (node, address, expected) in [
            (4, "d", "add 4 at d"),
            (2, "b", "done"),
            (2, "e", "add 2 at e"),
            (4, "c", "add 4 at c"),
            (4, "b", "node 0000000000000002 is at b, and answers"),
            (4, "a", "node 0000000000000001 is at a, and answers"),
            (2, "a", "node 0000000000000001 is at a, and answers"),
        ] {
            assert_eq!(said(decide(OWN, &all, NodeId(node), address)), expected);
        }
        let mut unreachable = members(&[]);
        unreachable.members[0].peer.address.clear();
        assert_eq!(
            said(decide(OWN, &unreachable, NodeId(4), "d")),
            "node 0000000000000001, which leads, has no address yet that others could reach"
        );
        assert_eq!(said(decide(OWN, &unreachable, NodeId(1), "a")), "add 1 at a");
        let unsettled = Members { is_settled: false, ..all };
        assert_eq!(said(decide(OWN, &unsettled, NodeId(4), "d")), UNDER_WAY);
        assert_eq!(said(decide(OWN, &unsettled, NodeId(2), "b")), "done");
    }
}
