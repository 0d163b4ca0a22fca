//! Takes a node into the cluster, or notes its new address, when the node itself or an operator asks for it.

use consensus::{
    Member, MemberChange, Members,
    types::{MemberId, Peer},
};
use peer::message::{Ask, Condemned, Newcomer, Told};
use state::{applied::FEATURE_LEVEL_FIRST, ids::NodeId};

use super::{
    admin::{Stop, UNDER_WAY},
    majority::is_heard,
};
use crate::{peer_service::PeerService, timing::RENEWAL_WAIT_MAX};

impl PeerService {
    /// Takes in a node that asks for it itself; one that was removed is told so.
    pub async fn join(&self, newcomer: Newcomer) -> Told {
        if self.has_removed(newcomer.node) { Told::Condemned(Condemned::Removed) } else { self.take_in(newcomer).await }
    }

    /// Whether the node was removed for good, also from the Cache's node set. Nobody needs its process any more then.
    pub(crate) fn has_removed(&self, node: NodeId) -> bool {
        let registry = self.values.local().registry().unwrap_or_default();
        registry.removed.contains(&node) && registry.unsettled.is_none()
    }

    async fn take_in(&self, newcomer: Newcomer) -> Told {
        let Ok(registry) = self.values.local().registry() else { return Told::Unknown };
        let is_member = self.values.members().members.iter().any(|member| member.id.node == newcomer.node);
        // A node in the cache's node set was a voter. The set follows a removal a moment later.
        let was_voter = registry.nodes.contains_key(&newcomer.node);
        if registry.removed.contains(&newcomer.node) || (was_voter && !is_member) {
            return Told::Refused(format!(
                "node {} was removed from the cluster; start it with an empty data directory to bring it back as a new one",
                newcomer.node
            ));
        }
        let Newcomer { node, address } = newcomer;
        if self.runs_elsewhere(node, &address).await {
            return Told::Condemned(Condemned::RunsTwice);
        }
        let level = self.level();
        if !is_member && level > FEATURE_LEVEL_FIRST && self.knows_level(&address, level).await == Some(false) {
            return Told::Refused(format!(
                "node {node} runs an earlier release than this cluster, and could not read its log: install this release"
            ));
        }
        let (own, at) = (self.values.member(), address.clone());
        let told = self.carry_out(move |members| take_in(own, members, node, &at)).await;
        if matches!(told, Told::Done) && self.fence().address(node).is_some_and(|known| known != address) {
            self.fence().forget(node);
        }
        told
    }

    /// Whether another process than the one at `address` answers where the membership has the node.
    async fn runs_elsewhere(&self, node: NodeId, address: &str) -> bool {
        let members = self.values.members().members;
        let Some(member) = members.iter().find(|member| member.id.node == node) else { return false };
        let former = &member.peer.address;
        if former == address || node == self.node {
            return false;
        }
        let told = self.peers.ask(former, &Ask::Identify, RENEWAL_WAIT_MAX).await;
        // A node that has another name for the same place says the new one.
        matches!(told, Ok(Told::Identity(found)) if found.node == node && found.address != address)
    }

    pub(crate) async fn add(&self, address: &str) -> Told {
        let identity = match self.peers.ask(address, &Ask::Identify, RENEWAL_WAIT_MAX).await {
            Ok(Told::Identity(identity)) => identity,
            Ok(_) => return Told::Refused(format!("the node at {address} does not say who it is")),
            Err(error) => {
                return Told::Refused(format!(
                    "the node at {address} cannot be asked: {error}. A new node listens there once it has found its cluster: \
                     start it with `join` naming nodes that run, and it comes in by itself"
                ));
            }
        };
        let members = self.values.members().members;
        let known =
            members.into_iter().find(|member| member.id.node == identity.node && member.peer.address != address);
        if let Some(known) = known {
            // The new name for the same place may be one that the other nodes cannot use, such as "localhost".
            let old = &known.peer.address;
            let told = self.peers.ask(old, &Ask::Identify, RENEWAL_WAIT_MAX).await;
            if matches!(told, Ok(Told::Identity(old)) if old.node == identity.node) {
                return Told::Refused(format!(
                    "the node at {address} is node {}, a member already, and answers at {old}; to have it known by another \
                     address, set its peer_advertise and start it again",
                    identity.node
                ));
            }
        }
        self.take_in(Newcomer { node: identity.node, address: address.to_owned() }).await
    }
}

fn take_in(own: MemberId, members: &Members, node: NodeId, address: &str) -> Result<MemberChange, Stop> {
    let (id, peer) = (MemberId { node, incarnation: 0 }, Peer { address: address.to_owned() });
    if members.members.iter().any(|member| member.id == id && member.peer == peer) {
        return Err(Stop::Done);
    }
    // If a node joined that cannot reach the leader, the voters might have no majority that hears each other.
    let is_unreachable = |member: &Member| member.id == own && member.peer.address.is_empty();
    if id != own && members.members.iter().any(is_unreachable) {
        return Err(Stop::Refused(format!(
            "node {}, which leads, has no address yet that others could reach",
            own.node
        )));
    }
    // One that is silent may have lost its disk, and comes back at its address as another.
    let lives = |member: &&Member| member.id == own || is_heard(member);
    if let Some(other) = members.members.iter().filter(|member| member.id != id && member.peer == peer).find(lives) {
        return Err(Stop::Refused(format!("node {} is at {address}, and answers", other.id.node)));
    }
    if !members.is_settled {
        return Err(Stop::Refused(UNDER_WAY.to_owned()));
    }
    tracing::info!(%node, address, "a node joins, or has a new address");
    Ok(MemberChange::AddLearner(id, peer))
}

#[cfg(test)]
mod tests {
    use super::{
        super::cases::{HEARD, OWN, SILENT, members, said},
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
            assert_eq!(said(take_in(OWN, &all, NodeId(node), address)), expected);
        }
        let mut unreachable = members(&[]);
        unreachable.members[0].peer.address.clear();
        assert_eq!(
            said(take_in(OWN, &unreachable, NodeId(4), "d")),
            "node 0000000000000001, which leads, has no address yet that others could reach"
        );
        assert_eq!(said(take_in(OWN, &unreachable, NodeId(1), "a")), "add 1 at a");
        let unsettled = Members { is_settled: false, ..all };
        assert_eq!(said(take_in(OWN, &unsettled, NodeId(4), "d")), UNDER_WAY);
        assert_eq!(said(take_in(OWN, &unsettled, NodeId(2), "b")), "done");
    }
}
