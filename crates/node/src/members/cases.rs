//! Test fixtures: builds memberships, and renders decisions as text.

use std::time::Duration;

use consensus::{
    Member, MemberChange, Members,
    types::{MemberId, Peer},
};
use state::ids::NodeId;

use super::admin::NoChange;

pub(crate) const HEARD: Option<Duration> = Some(Duration::from_millis(40));
pub(crate) const SILENT: Option<Duration> = Some(Duration::from_secs(9));
pub(crate) const OWN: MemberId = MemberId { node: NodeId(1), incarnation: 0 };

pub(crate) fn member(node: u64, is_voter: bool, address: &str, last_contact: Option<Duration>) -> Member {
    let peer = Peer { address: address.to_owned() };
    Member { id: MemberId::from(node), peer, is_voter, matched_index: Some(1_000), last_contact }
}

pub(crate) fn settled(members: &[Member]) -> Members {
    let voters = members.iter().filter(|member| member.is_voter).map(|member| member.id).collect();
    Members { members: members.to_vec(), voters, is_settled: true }
}

pub(crate) fn members(others: &[(u64, bool, &str, Option<Duration>)]) -> Members {
    let all = [(1, true, "a", None)].iter().chain(others);
    settled(&Vec::from_iter(all.map(|&(node, is_voter, address, contact)| member(node, is_voter, address, contact))))
}

pub(crate) fn said(decided: Result<MemberChange, NoChange>) -> String {
    match decided {
        Ok(MemberChange::AddLearner(id, peer)) => format!("add {} at {peer}", id.node.0),
        Ok(MemberChange::SetVoters(voters)) => {
            format!("voters {:?}", voters.iter().map(|voter| voter.node.0).collect::<Vec<_>>())
        }
        Ok(MemberChange::RemoveLearner(id)) => format!("remove learner {}", id.node.0),
        Ok(MemberChange::Demote(id)) => format!("demote {}", id.node.0),
        Err(NoChange::Done) => "done".to_owned(),
        Err(NoChange::HalfDone) => "half done".to_owned(),
        Err(NoChange::UnderWay) => super::admin::UNDER_WAY.to_owned(),
        Err(NoChange::Refused(reason)) => reason,
    }
}
