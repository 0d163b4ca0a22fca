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

pub(crate) fn members(others: &[(u64, bool, &str, Option<Duration>)]) -> Members {
    let own = (1, true, "a", None);
    let member = |(node, is_voter, address, last_contact): (u64, bool, &str, _)| Member {
        id: MemberId::from(node),
        peer: Peer { address: address.to_owned() },
        is_voter,
        matched_index: Some(1),
        last_contact,
    };
    let members: Vec<Member> = [own].into_iter().chain(others.iter().copied()).map(member).collect();
    let voters = members.iter().filter(|member| member.is_voter).map(|member| member.id).collect();
    Members { members, voters, is_settled: true }
}

pub(crate) fn said(decided: Result<MemberChange, NoChange>) -> String {
    match decided {
        Ok(MemberChange::AddLearner(id, peer)) => format!("add {} at {peer}", id.node.0),
        Ok(MemberChange::SetVoters(voters)) => {
            format!("voters {:?}", voters.iter().map(|voter| voter.node.0).collect::<Vec<_>>())
        }
        Ok(MemberChange::RemoveLearner(id)) => format!("remove learner {}", id.node.0),
        Err(NoChange::Done) => "done".to_owned(),
        Err(NoChange::HalfDone) => "half done".to_owned(),
        Err(NoChange::Refused(reason)) => reason,
    }
}
