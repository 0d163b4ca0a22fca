//! Changes the members of the `values` group. There is no other way to do it.
//!
//! A node that leaves must hold no lease, since the next leader would not wait for it (`lease.rs`, rule 6). So
//! [`Leadership::change`] works in these steps:
//!
//! 1. Decide what to change, on the present membership. The nodes that leave by the change are granted nothing from
//!    here on.
//! 2. While one of their leases may still run, wait a little and decide again, since the decision may be out of date.
//! 3. Then wait until the required majorities have answered again. A change of voters that is begun and cannot be
//!    finished stops the group, and only the return of the missing voters ends that.
//! 4. Propose the change in the term in which the leases were found to have ended, and on the membership on which it
//!    was decided, or not at all.
//!
//! Everybody who changes the members goes through it: requests of operators (`admin.rs`), a machine with a new disk
//! that takes the place of a voter, and the second half of a change that another leader has left (`reconcile.rs`).

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use consensus::{ChangeError, MemberChange, Members, types::MemberId};
use state::ids::NodeId;
use tokio::time::sleep;

use crate::{
    lease::{granted::Leave, leadership::Leadership},
    timing::{LOOK, RENEWAL_WAIT_MAX},
};

/// How often to look whether somebody was heard: between two heartbeats.
const HEARD_LOOK: Duration = Duration::from_millis(5);

/// A node that is about to leave. It is granted nothing until this is dropped.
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

/// Changes the members as `decide` says, which is asked again whenever the members may have changed. Must not be
/// dropped halfway: what was proposed may still be committed later, and a node that leaves by it must be granted
/// nothing until then.
///
/// # Errors
/// The outer one is `decide`'s own.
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
            // What was heard before the leases had ended counts for nothing.
            ready_since = None;
        }
        match leave {
            Leave::Now => {
                let ready_for = now.saturating_sub(*ready_since.get_or_insert(now));
                if can_be_finished(cluster.values.member(), &members, &change, ready_for) {
                    return Ok(cluster.values.change_members(change, basis).await);
                }
                sleep(HEARD_LOOK).await;
            }
            Leave::At(at) => sleep(LOOK.min(at.saturating_sub(now))).await,
            Leave::OtherTerm => {
                if leadership.confirm(RENEWAL_WAIT_MAX).await.is_none() {
                    return Ok(Err(ChangeError::NotLeader));
                }
            }
        }
    }
}

/// Whether majorities of the voters before and after the change have answered to what was sent to them within this last
/// time. A change that is half done is finished in any case.
fn can_be_finished(own: MemberId, members: &Members, change: &MemberChange, within: Duration) -> bool {
    let MemberChange::SetVoters(after) = change else { return true };
    let is_fresh = |id: &&MemberId| {
        let heard = || members.members.iter().find(|member| member.id == **id)?.last_contact;
        **id == own || heard().is_some_and(|age| age < within)
    };
    let has_majority = |voters: &BTreeSet<MemberId>| 2 * voters.iter().filter(is_fresh).count() > voters.len();
    !members.is_settled || (has_majority(&members.voters) && has_majority(after))
}

/// Who is a member no more after the change.
fn who_leaves(members: &Members, change: &MemberChange) -> BTreeSet<NodeId> {
    match change {
        MemberChange::AddLearner(..) => BTreeSet::new(),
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
            // A transition in which 3 is on its way out: it is a member still.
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
