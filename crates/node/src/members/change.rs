//! The only code that changes the membership of the `values` group.
//!
//! A node must hold no lease when it leaves, because the next leader would not wait for that lease (`lease.rs`, rule
//! 6). So [`change`] takes these steps:
//!
//! 1. Decide on the change from the current membership. Stop granting leases to the nodes that it removes.
//! 2. While one of their leases may be valid, wait briefly and decide again, since the decision may be out of date.
//! 3. Wait for fresh replies from majorities of the old and the new voters. A change of voters that starts but cannot
//!    finish blocks the group until the missing voters return.
//! 4. Propose the change only in the term in which the leases were seen to expire, and only on the membership on which
//!    it was decided.
//!
//! The callers are `admin.rs`, for requests of operators and nodes, and `reconcile.rs`, which promotes learners,
//! replaces voters that lost their disks, and completes changes that an earlier leader began.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use consensus::{ChangeError, MemberChange, Members, types::MemberId};
use state::ids::NodeId;
use tokio::time::sleep;

use crate::{
    lease::{granted::Leave, leadership::Leadership},
    timing::{POLL_INTERVAL, RENEWAL_WAIT_MAX},
};

/// The interval at which to check for fresh replies from the voters. It is much shorter than a heartbeat.
const CONTACT_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// A guard that denies leases to a departing node until it is dropped.
struct Departure<'a> {
    leadership: &'a Leadership,
    node: NodeId,
}

impl<'a> Departure<'a> {
    fn begin(leadership: &'a Leadership, node: NodeId) -> Self {
        leadership.leases().begin_departure(node);
        Self { leadership, node }
    }
}

impl Drop for Departure<'_> {
    fn drop(&mut self) {
        self.leadership.leases().end_departure(self.node);
    }
}

/// Makes the change that `decide` returns, calling it again whenever the membership may have changed.
///
/// This future must not be cancelled. A proposal may still commit later, and a departing node must get no lease until
/// then.
///
/// # Errors
/// The outer error comes from `decide`, and the inner one from Raft.
pub(crate) async fn change<T>(
    leadership: &Leadership,
    decide: impl Fn(&Members) -> Result<MemberChange, T>,
) -> Result<Result<(), ChangeError>, T> {
    let cluster = leadership.cluster();
    let mut departures = BTreeMap::new();
    let mut ready_since = None;
    loop {
        let (members, basis) = cluster.values.membership();
        let change = decide(&members)?;
        let nodes = who_leaves(&members, &change);
        departures.retain(|node, _| nodes.contains(node));
        for node in &nodes {
            departures.entry(*node).or_insert_with(|| Departure::begin(leadership, *node));
        }
        let now = cluster.now();
        let leave = leadership.leases().may_leave(basis.term(), &nodes, now);
        if leave != Leave::Now {
            // Only replies that arrive after the leases have expired count as fresh.
            ready_since = None;
        }
        match leave {
            Leave::Now => {
                let ready_for = now.saturating_sub(*ready_since.get_or_insert(now));
                if can_be_finished(cluster.values.member(), &members, &change, ready_for) {
                    return Ok(cluster.values.change_members(change, basis).await);
                }
                sleep(CONTACT_POLL_INTERVAL).await;
            }
            Leave::At(at) => sleep(POLL_INTERVAL.min(at.saturating_sub(now))).await,
            Leave::OtherTerm => {
                if leadership.confirm(RENEWAL_WAIT_MAX).await.is_none() {
                    return Ok(Err(ChangeError::NotLeader));
                }
            }
        }
    }
}

/// Whether majorities of both the old and the new voters have replied to messages sent within the last `within`. A
/// change that is already half done may always proceed.
fn can_be_finished(own: MemberId, members: &Members, change: &MemberChange, within: Duration) -> bool {
    let MemberChange::SetVoters(after) = change else { return true };
    let is_fresh = |id: &&MemberId| {
        let heard = || members.members.iter().find(|member| member.id == **id)?.last_contact;
        **id == own || heard().is_some_and(|age| age < within)
    };
    let has_majority = |voters: &BTreeSet<MemberId>| 2 * voters.iter().filter(is_fresh).count() > voters.len();
    !members.is_settled || (has_majority(&members.voters) && has_majority(after))
}

/// The nodes that the change removes from the membership.
fn who_leaves(members: &Members, change: &MemberChange) -> BTreeSet<NodeId> {
    match change {
        MemberChange::AddLearner(..) | MemberChange::Demote(_) => BTreeSet::new(),
        MemberChange::RemoveLearner(id) => [id.node].into(),
        MemberChange::SetVoters(voters) => {
            let leavers = members.members.iter().filter(|member| member.is_voter && !voters.contains(&member.id));
            leavers.map(|member| member.id.node).collect()
        }
    }
}

#[cfg(test)]
mod tests {
    use consensus::{Member, types::Peer};

    use super::*;

    #[test]
    fn a_change_of_the_voters_waits_for_those_who_must_take_part() {
        let member = |node: u64, last_contact_ms: Option<u64>| Member {
            id: MemberId::from(node),
            peer: Peer::default(),
            is_voter: node != 4,
            matched_index: None,
            last_contact: last_contact_ms.map(Duration::from_millis),
        };
        let set = |ids: &[u64]| MemberChange::SetVoters(ids.iter().map(|id| MemberId::from(*id)).collect());
        let own = MemberId::from(1);
        let can = |contacts: [Option<u64>; 3], change: &MemberChange, is_settled| {
            let [second, third, fourth] = contacts;
            let members = vec![member(1, None), member(2, second), member(3, third), member(4, fourth)];
            let voters = members.iter().filter(|member| member.is_voter).map(|member| member.id).collect();
            let within = Duration::from_millis(50);
            can_be_finished(own, &Members { members, voters, is_settled }, change, within)
        };
        let (fresh, stale) = (Some(40), Some(900));
        assert!(can([fresh, fresh, fresh], &set(&[1, 2]), true));
        assert!(can([fresh, stale, None], &set(&[1, 2]), true), "who goes need not be heard");
        assert!(!can([stale, fresh, None], &set(&[1, 2]), true), "of the two that stay one was not");
        assert!(!can([stale, None, fresh], &set(&[1, 2, 4]), true), "nor a majority of those before");
        assert!(can([fresh, None, stale], &set(&[1, 2, 4]), true));
        assert!(can([stale, stale, stale], &set(&[1, 2]), false), "a half is worse than none");
        assert!(can([stale, stale, stale], &MemberChange::RemoveLearner(MemberId::from(4)), true));
    }

    #[test]
    fn who_loses_the_vote_or_the_learners_place_leaves() {
        let member = |node: u64, is_voter| Member {
            id: MemberId::from(node),
            peer: Peer::default(),
            is_voter,
            matched_index: None,
            last_contact: None,
        };
        let members = Members {
            members: vec![member(1, true), member(2, true), member(3, true), member(4, false)],
            // A joint configuration that removes node 3, which is still a member.
            voters: [1, 2].map(MemberId::from).into(),
            is_settled: false,
        };
        let voters = |ids: &[u64]| MemberChange::SetVoters(ids.iter().map(|id| MemberId::from(*id)).collect());
        for (change, expected) in [
            (voters(&[1, 2]), vec![3]),
            (voters(&[1, 2, 3, 4]), vec![]),
            (voters(&[1, 4]), vec![2, 3]),
            (MemberChange::RemoveLearner(MemberId::from(4)), vec![4]),
            (MemberChange::AddLearner(MemberId::from(5), Peer::default()), vec![]),
        ] {
            let leave: Vec<u64> = who_leaves(&members, &change).iter().map(|node| node.0).collect();
            assert_eq!(leave, expected, "{change:?}");
        }
    }
}
