//! Which members answer, and whether the voters would still have a majority without one of them.

use std::collections::BTreeSet;

use consensus::{Members, types::MemberId};
use state::ids::NodeId;

use crate::cluster::is_heard;

/// What the remaining voters would lack to go on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lack {
    /// A majority that is heard from.
    Answers,
    /// A majority that is heard from and has room. Without it the rest could commit no write. Nor could they commit the
    /// change itself, if one of them has no room for the entries before it.
    Room,
}

impl Lack {
    /// Why `node` is not removed, and what to do.
    pub(crate) fn reason(self, node: NodeId) -> String {
        let (with, mend) = match self {
            Self::Answers => ("that answers", "bring the others back first"),
            Self::Room => ("with room on its disks", "make room on the others first"),
        };
        format!("without node {node} the voters would have no majority {with}; {mend}")
    }
}

/// What the voters would lack without `node`, as the leader sees it. `full` are the nodes whose disks are full.
pub(crate) fn lack_without(own: MemberId, members: &Members, node: NodeId, full: &BTreeSet<NodeId>) -> Option<Lack> {
    let rest = || members.members.iter().filter(|member| member.is_voter && member.id.node != node);
    let living = || rest().filter(|member| member.id == own || is_heard(member));
    let is_majority = |count: usize| 2 * count > rest().count();
    if !is_majority(living().count()) {
        Some(Lack::Answers)
    } else if !is_majority(living().filter(|member| !full.contains(&member.id.node)).count()) {
        Some(Lack::Room)
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use consensus::{Member, types::Peer};

    use super::*;

    const HEARD: Option<Duration> = Some(Duration::from_millis(40));
    const SILENT: Option<Duration> = Some(Duration::from_secs(9));
    const OWN: MemberId = MemberId { node: NodeId(1), incarnation: 0 };

    fn member(node: u64, is_voter: bool, address: &str, last_contact: Option<Duration>) -> Member {
        let peer = Peer { address: address.to_owned() };
        Member { id: MemberId::from(node), peer, is_voter, matched_index: Some(1_000), last_contact }
    }

    fn members(members: &[Member]) -> Members {
        let voters = members.iter().filter(|member| member.is_voter).map(|member| member.id).collect();
        Members { members: members.to_vec(), voters, is_settled: true }
    }

    #[test]
    fn a_removal_must_leave_a_living_majority_with_room() {
        let three = [member(1, true, "a", None), member(2, true, "b", HEARD), member(3, true, "c", SILENT)];
        let lack = |node, full: &[u64]| {
            let full = full.iter().map(|node| NodeId(*node)).collect();
            lack_without(OWN, &members(&three), NodeId(node), &full)
        };
        assert_eq!(lack(3, &[]), None);
        assert_eq!(lack(2, &[]), Some(Lack::Answers));
        assert_eq!(lack(3, &[3]), None, "what the one that goes has counts for nothing");
        for full in [&[1][..], &[2], &[1, 2]] {
            assert_eq!(lack(3, full), Some(Lack::Room), "{full:?}");
        }
    }
}
