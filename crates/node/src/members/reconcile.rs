//! The leader's task that promotes learners and keeps the cache group's node set equal to the voters.
//!
//! 1. A node that asks to join becomes a learner (`admission.rs`).
//! 2. A learner that has caught up becomes a voter. If it has the peer address of an unresponsive voter, it is taken to
//!    be the same machine with a new disk. It then replaces that voter in the same change, once the old node's leases
//!    have expired (`change.rs`).
//! 3. The cache group's node set follows the voters, one node at a time (`ARCHITECTURE.md`, the volatile group, rule
//!    5).
//! 4. A member that is banned leaves, and is never promoted (`ban.rs`).
//!
//! Each step is decided from the current state alone, so the work resumes after a crash or a leader change.

use std::collections::BTreeSet;

use consensus::{Group, Member, MemberChange, Members, Rest, types::MemberId};
use state::{
    command::{Command, Registry},
    ids::NodeId,
    registry::{NodeChange, RegistryState},
};
use storage::disk::DiskEngine;
use tokio::time::Instant;

use super::{change::change, majority::shortfall_without};
use crate::{
    cluster::is_responsive,
    lease::leadership::Leadership,
    timing::{POLL_INTERVAL, STEP_WAIT_MAX},
};

/// The maximum number of voters. More would slow down writes for little gain in safety. Further nodes stay learners.
const VOTERS_MAX: usize = 7;
/// How far behind the leader's log a learner may be to become a voter, in entries.
const LAG_MAX: u64 = 200;

/// The next change to make.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Step {
    /// Make exactly these members the voters. Other voters leave the cluster.
    SetVoters(BTreeSet<MemberId>),
    /// Take a banned learner out of the cluster.
    RemoveLearner(MemberId),
    /// Add a voter to the cache group's node set.
    Add(NodeId),
    /// Remove a former voter from the cache group's node set.
    Remove(NodeId),
}

/// Reconciles the membership whenever this node is the leader, until the task is aborted.
pub(crate) async fn run(leadership: Leadership) {
    let values = &leadership.cluster().values;
    let mut timer = values.scheduler().timer(POLL_INTERVAL);
    loop {
        let leads = values.status().is_leader;
        let step = leads.then(|| next(values, &values.members())).flatten();
        if let Some(step) = &step
            && let Err(error) = carry_out(values, &leadership, step.clone()).await
        {
            tracing::debug!(?step, error, "a step of the cluster's membership is tried again");
        }
        timer.wait(Rest::UntilEvent.only_if(!leads || (step.is_none() && values.is_solitary()))).await;
    }
}

fn next(values: &Group<DiskEngine>, members: &Members) -> Option<Step> {
    // A read error can be ignored here: the Raft group reports it and stops the node.
    let registry = values.local().registry().ok()?;
    // A learner must have the entry that made it one, however few entries it lacks. It may have been demoted in order to discard its store.
    let last_index = values.status().last_index.max(values.membership().1.index() + LAG_MAX);
    decide(values.member(), members, &registry, last_index)
}

async fn carry_out(values: &Group<DiskEngine>, leadership: &Leadership, step: Step) -> Result<(), String> {
    let wanted = match &step {
        Step::SetVoters(voters) => {
            let names = voters.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ");
            tracing::info!(voters = names, "changing the voters");
            MemberChange::SetVoters(voters.clone())
        }
        Step::RemoveLearner(id) => MemberChange::RemoveLearner(*id),
        Step::Add(node) => return change_set(values, Registry::AddNode(*node)).await,
        Step::Remove(node) => return change_set(values, Registry::RemoveNode(*node)).await,
    };
    // Decide again while waiting for leases to expire, because an unresponsive voter may have come back.
    let decide = |members: &Members| match next(values, members) {
        Some(now) if now == step => Ok(wanted.clone()),
        _ => Err("it is not the next step any more"),
    };
    change(leadership, decide).await?.map_err(|error| error.to_string())
}

async fn change_set(values: &Group<DiskEngine>, change: Registry) -> Result<(), String> {
    // A refusal means that the registry has changed. The next iteration sees the new state.
    let submitted = values.submit(Command::Registry(change), Instant::now() + STEP_WAIT_MAX).await;
    submitted.map(drop).map_err(|error| error.to_string())
}

fn decide(own: MemberId, members: &Members, registry: &RegistryState, last_index: u64) -> Option<Step> {
    if !members.is_settled {
        // Finish a half-done change first. An earlier leader may have begun it, or a removal on this leader.
        return Some(Step::SetVoters(members.voters.clone()));
    }
    next_set(members, registry)
        .or_else(|| expulsion(own, members, registry))
        .or_else(|| members.members.iter().find_map(|member| promotion(own, members, member, last_index)))
}

/// The step that removes a banned member, as the request that banned it would have done.
fn expulsion(own: MemberId, members: &Members, registry: &RegistryState) -> Option<Step> {
    let mut banned = members.members.iter().filter(|it| it.id != own && registry.removed.contains(&it.id.node));
    banned.find_map(|member| {
        if !member.is_voter {
            return Some(Step::RemoveLearner(member.id));
        }
        let rest = members.voters.iter().copied().filter(|voter| *voter != member.id).collect();
        shortfall_without(own, members, member.id.node, &BTreeSet::new()).is_none().then_some(Step::SetVoters(rest))
    })
}

/// The next step that brings the cache group's node set closer to the voters.
fn next_set(members: &Members, registry: &RegistryState) -> Option<Step> {
    // The set is empty until the founder has registered. Do not test for the leader itself: it may be missing from the
    // set, for example after it replaced a node that lost its disk.
    if registry.nodes.is_empty() {
        return None;
    }
    let voters: BTreeSet<NodeId> = members.voters.iter().map(|member| member.node).collect();
    // A learner that is in the set has been demoted, and will vote again (`volume.rs`).
    let is_member = |node: &NodeId| members.members.iter().any(|it| it.id.node == *node);
    let stays = |node: &NodeId| voters.contains(node) || (is_member(node) && !registry.removed.contains(node));
    match registry.unsettled {
        None => {}
        // If the node died before it became a voter of the cache group, its addition would never settle. So an
        // unsettled addition may be reverted, unlike a removal (rule 5).
        Some(NodeChange::Added(node)) if !voters.contains(&node) => return Some(Step::Remove(node)),
        Some(NodeChange::Added(_) | NodeChange::Removed(_)) => return None,
    }
    let gone = registry.nodes.keys().find(|node| !stays(node));
    let new = voters.iter().find(|node| !registry.nodes.contains_key(node) && !registry.removed.contains(node));
    gone.map(|node| Step::Remove(*node)).or(new.map(|node| Step::Add(*node)))
}

fn promotion(own: MemberId, members: &Members, learner: &Member, last_index: u64) -> Option<Step> {
    let is_caught_up = learner.matched_index.is_some_and(|matched| matched + LAG_MAX >= last_index);
    if learner.is_voter || !is_caught_up || !is_responsive(learner) {
        return None;
    }
    let is_predecessor =
        |member: &&Member| member.is_voter && member.peer == learner.peer && member.id != own && !is_responsive(member);
    let predecessor = members.members.iter().find(is_predecessor);
    let mut voters = members.voters.clone();
    match predecessor {
        Some(predecessor) => drop(voters.remove(&predecessor.id)),
        None if voters.len() >= VOTERS_MAX => return None,
        None => {}
    }
    voters.insert(learner.id);
    Some(Step::SetVoters(voters))
}

#[cfg(test)]
mod tests {
    use state::registry::Standing;

    use super::*;
    use crate::members::cases::{HEARD, SILENT, member, settled};

    fn registry(nodes: &[u64]) -> RegistryState {
        let nodes = nodes.iter().map(|node| (NodeId(*node), Standing::Unregistered)).collect();
        RegistryState { nodes, ..RegistryState::default() }
    }

    fn ids(nodes: &[u64]) -> BTreeSet<MemberId> {
        nodes.iter().map(|node| MemberId::from(*node)).collect()
    }

    const OWN: MemberId = MemberId { node: NodeId(1), incarnation: 0 };

    #[test]
    fn a_learner_that_has_caught_up_votes() {
        let mut all = settled(&[member(1, true, "a", None), member(2, false, "b", HEARD)]);
        assert_eq!(decide(OWN, &all, &registry(&[1]), 1_100), Some(Step::SetVoters(ids(&[1, 2]))));
        assert_eq!(decide(OWN, &all, &registry(&[1]), 9_000), None, "it lags");
        all.members[1].last_contact = SILENT;
        assert_eq!(decide(OWN, &all, &registry(&[1]), 1_100), None, "it is gone again");
    }

    #[test]
    fn the_same_machine_with_a_new_disk_takes_the_old_ones_place() {
        let three = |old| {
            [member(1, true, "a", None), member(2, true, "b", HEARD), member(3, true, "c", old), {
                member(4, false, "c", HEARD)
            }]
        };
        let registry = registry(&[1, 2, 3]);
        let replaced = decide(OWN, &settled(&three(SILENT)), &registry, 1_000);
        assert_eq!(replaced, Some(Step::SetVoters(ids(&[1, 2, 4]))));
        let beside = decide(OWN, &settled(&three(HEARD)), &registry, 1_000);
        assert_eq!(beside, Some(Step::SetVoters(ids(&[1, 2, 3, 4]))), "two that answer are two");
    }

    #[test]
    fn the_caches_node_set_follows_the_voters_one_at_a_time() {
        let all = settled(&[member(1, true, "a", None), member(2, true, "b", HEARD), member(3, true, "c", HEARD)]);
        assert_eq!(decide(OWN, &all, &registry(&[1]), 1_000), Some(Step::Add(NodeId(2))));
        assert_eq!(decide(OWN, &all, &registry(&[1, 2, 3, 9]), 1_000), Some(Step::Remove(NodeId(9))));
        let mut unsettled = registry(&[1, 2]);
        unsettled.unsettled = Some(NodeChange::Added(NodeId(2)));
        assert_eq!(decide(OWN, &all, &unsettled, 1_000), None);
        unsettled.unsettled = Some(NodeChange::Removed(NodeId(5)));
        assert_eq!(decide(OWN, &all, &unsettled, 1_000), None);
        assert_eq!(decide(OWN, &all, &registry(&[]), 1_000), None, "nobody has registered yet");
        assert_eq!(
            decide(OWN, &all, &registry(&[2, 3]), 1_000),
            Some(Step::Add(NodeId(1))),
            "the leader is new itself"
        );
    }

    #[test]
    fn a_banned_member_leaves_and_is_neither_promoted_nor_added() {
        let three = |second, votes| {
            settled(&[member(1, true, "a", None), member(2, true, "b", second), member(3, votes, "c", HEARD)])
        };
        let mut banned = registry(&[1, 2]);
        banned.removed.insert(NodeId(3));
        assert_eq!(decide(OWN, &three(HEARD, false), &banned, 1_000), Some(Step::RemoveLearner(MemberId::from(3))));
        assert_eq!(decide(OWN, &three(HEARD, true), &banned, 1_000), Some(Step::SetVoters(ids(&[1, 2]))));
        assert_eq!(decide(OWN, &three(SILENT, true), &banned, 1_000), None, "the others would have no majority");
        let mut half_banned = registry(&[1, 2, 3]);
        half_banned.unsettled = Some(NodeChange::Added(NodeId(3)));
        assert_eq!(decide(OWN, &three(HEARD, false), &half_banned, 1_000), Some(Step::Remove(NodeId(3))));
    }

    #[test]
    fn a_demoted_node_stays_in_the_caches_node_set() {
        let all = settled(&[member(1, true, "a", None), member(2, true, "b", HEARD), member(3, false, "c", HEARD)]);
        assert_eq!(decide(OWN, &all, &registry(&[1, 2, 3]), 9_000), None);
    }

    #[test]
    fn an_addition_is_taken_back_when_the_node_votes_no_more() {
        let all = settled(&[member(1, true, "a", None), member(2, true, "b", HEARD)]);
        let mut registry = registry(&[1, 2, 5]);
        registry.unsettled = Some(NodeChange::Added(NodeId(5)));
        assert_eq!(decide(OWN, &all, &registry, 1_000), Some(Step::Remove(NodeId(5))));
    }

    #[test]
    fn a_change_left_half_done_is_finished_first() {
        let mut all = settled(&[member(1, true, "a", None), member(2, true, "b", HEARD)]);
        all.is_settled = false;
        all.voters = ids(&[2]);
        assert_eq!(decide(OWN, &all, &registry(&[1, 7]), 1_000), Some(Step::SetVoters(ids(&[2]))));
    }
}
