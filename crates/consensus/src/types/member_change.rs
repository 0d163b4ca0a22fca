//! A change of the members, and the membership that follows from it.
//!
//! openraft's own changes skip joint consensus whenever the old and the new majorities overlap. The rules of the cache group
//! and of the nodes' leases were checked with joint consensus, so every change of the nodes that vote goes through it. A demotion changes neither
//! those rules' node set nor who may hold a lease. It takes one step, so that no later leader finds it half done and drops the node.

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    fmt,
};

use openraft::{errors::MembershipError, membership::RaftMembershipEdit};

use super::{MemberId, Membership, Peer};

/// A change of the members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MemberChange {
    /// Adds a learner, or gives a member another address.
    AddLearner(MemberId, Peer),
    /// Makes these members the voters, through joint consensus; former voters leave the group.
    SetVoters(BTreeSet<MemberId>),
    /// Takes a learner out of the group.
    RemoveLearner(MemberId),
    /// Makes one voter a learner. The membership must not be joint.
    Demote(MemberId),
}

impl fmt::Display for MemberChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

impl RaftMembershipEdit<Membership> for MemberChange {
    type Error = Infallible;

    /// Takes one step. If the result is a joint configuration, the same change completes it, as does any change of learners.
    fn apply(self, current: &Membership, retain: bool) -> Result<Membership, MembershipError<MemberId, Infallible>> {
        let sets = current.get_joint_config();
        let mut voters = Vec::from_iter(sets.last().cloned());
        let mut peers: BTreeMap<_, _> = current.nodes().map(|(id, peer)| (*id, peer.clone())).collect();
        match self {
            Self::AddLearner(id, peer) => drop(peers.insert(id, peer)),
            Self::RemoveLearner(id) => drop(peers.remove(&id)),
            Self::Demote(id) => voters.iter_mut().for_each(|voters| _ = voters.remove(&id)),
            Self::SetVoters(goal) if sets.contains(&goal) => voters = vec![goal],
            Self::SetVoters(goal) => voters.push(goal),
        }
        let votes = |sets: &[BTreeSet<MemberId>], id: &MemberId| sets.iter().any(|set| set.contains(id));
        peers.retain(|id, _| retain || votes(&voters, id) || !votes(sets, id));
        Ok(Membership::new(voters, peers)?)
    }
}
