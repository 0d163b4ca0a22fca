//! Removes a node from the cluster for good, whether it runs or not.

use std::{
    collections::BTreeSet,
    sync::atomic::{AtomicBool, Ordering},
};

use consensus::{Group, MemberChange, Members, types::MemberId};
use peer::message::Told;
use state::{ids::NodeId, registry::NodeChange};
use storage::disk::DiskEngine;
use tokio::time::{Instant, sleep};

use super::{
    admin::{Admin, Stop, UNDER_WAY},
    majority::{Lack, lack_without},
};
use crate::{
    cluster::Cluster,
    timing::{CACHE_WAIT_MAX, HAND_OVER_WAIT_MAX, LOOK},
};

/// What is known of a node, should it be no member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Past {
    /// It never was one.
    Stranger,
    /// It is leaving: its removal was begun here, or the Cache has not followed yet.
    Leaving,
    /// It was removed.
    Gone,
}

impl Past {
    fn of(values: &Group<DiskEngine>, node: NodeId) -> Self {
        let registry = values.local().registry().unwrap_or_default();
        if registry.nodes.contains_key(&node) || registry.unsettled == Some(NodeChange::Removed(node)) {
            Self::Leaving
        } else if registry.removed.contains(&node) {
            Self::Gone
        } else {
            Self::Stranger
        }
    }
}

pub(crate) async fn remove(admin: &Admin, node: NodeId) -> Told {
    let cluster = admin.cluster();
    if node == cluster.node {
        await_majority_without(admin, node).await;
        // Decided before the leadership moves for nothing; the next leader decides again.
        let lack = lack_without(cluster.values.member(), &cluster.values.members(), node, &admin.full_nodes()());
        return match lack {
            Some(lack) if cluster.values.members().voters.len() > 1 => Told::Refused(lack.reason(node)),
            Some(_) | None => leave_to_another(cluster).await,
        };
    }
    let Some(under_way) = admin.begin_removal() else { return Told::Refused(UNDER_WAY.to_owned()) };
    await_majority_without(admin, node).await;
    let (own, values, full_nodes) = (cluster.values.member(), cluster.values.clone(), admin.full_nodes());
    // `reconcile.rs` may make the second half of the change, here or on the next leader. A removal that was begun
    // here and is done counts as made, not as refused.
    let is_begun = AtomicBool::new(false);
    let decide_now = move |members: &Members| {
        // Held for as long as the change may be made, also when nobody waits for it any more.
        let _ = &under_way;
        let past = if is_begun.load(Ordering::Relaxed) { Past::Leaving } else { Past::of(&values, node) };
        let decided = decide(own, members, node, past, &full_nodes());
        if matches!(decided, Ok(_) | Err(Stop::HalfDone)) {
            is_begun.store(true, Ordering::Relaxed);
        }
        decided
    };
    match admin.carry_out(decide_now).await {
        Told::Done => await_out_of_cache(cluster, node).await,
        other => other,
    }
}

async fn await_majority_without(admin: &Admin, node: NodeId) {
    let own = admin.cluster().values.member();
    admin.await_answers(|members| lack_without(own, members, node, &BTreeSet::new()) != Some(Lack::Answers)).await;
}

/// Waits until the Cache's members have followed those of the Value Store. Until then the death of the removed
/// process counts against the Cache's majority.
async fn await_out_of_cache(cluster: &Cluster, node: NodeId) -> Told {
    let until = Instant::now() + CACHE_WAIT_MAX;
    loop {
        let registry = cluster.values.local().registry();
        if registry.is_ok_and(|registry| !registry.nodes.contains_key(&node) && registry.unsettled.is_none()) {
            return Told::Done;
        }
        if Instant::now() >= until {
            return Told::Refused(format!(
                "node {node} has been removed from the Value Store; the Cache's members have not followed yet. Leave its \
                 process running until `insic cluster status` shows the Cache without it"
            ));
        }
        sleep(LOOK).await;
    }
}

/// Removes this node, which leads. The leader cannot remove itself, so another node does it. The answer leads the
/// asker there.
async fn leave_to_another(cluster: &Cluster) -> Told {
    if cluster.values.members().voters.len() < 2 {
        return Told::Refused("the node is the only voter: without it there is no cluster".to_owned());
    }
    cluster.values.hand_over(HAND_OVER_WAIT_MAX).await;
    if cluster.values.status().is_leader {
        Told::Refused("the node leads, and no other voter can take over".to_owned())
    } else {
        cluster.not_leader()
    }
}

fn decide(
    own: MemberId,
    members: &Members,
    node: NodeId,
    past: Past,
    full: &BTreeSet<NodeId>,
) -> Result<MemberChange, Stop> {
    let id = MemberId { node, incarnation: 0 };
    let refused = |reason: String| Err(Stop::Refused(reason));
    let Some(member) = members.members.iter().find(|member| member.id == id) else {
        return match past {
            // What a leader has in its log may not be committed yet.
            Past::Leaving if !members.is_settled => Err(Stop::HalfDone),
            Past::Leaving => Err(Stop::Done),
            Past::Gone => refused(format!("node {node} has been removed already")),
            Past::Stranger => refused(format!("there is no node {node} in the cluster")),
        };
    };
    if !members.is_settled && member.is_voter && !members.voters.contains(&id) {
        // This very removal, which another leader has begun.
        return Err(Stop::HalfDone);
    }
    if !members.is_settled {
        return refused(UNDER_WAY.to_owned());
    }
    if !member.is_voter {
        return Ok(MemberChange::RemoveLearner(id));
    }
    if let Some(lack) = lack_without(own, members, node, full) {
        return refused(lack.reason(node));
    }
    let voters = members.voters.iter().copied().filter(|voter| *voter != id).collect();
    Ok(MemberChange::SetVoters(voters))
}

#[cfg(test)]
mod tests {
    use super::{
        super::cases::{HEARD, OWN, SILENT, members, said},
        *,
    };

    #[test]
    fn a_removal_is_made_or_refused_with_the_reason() {
        let no_majority = |node: u64| {
            let node = NodeId(node);
            format!("without node {node} the voters would have no majority that answers; bring the others back first")
        };
        let three = members(&[(2, true, "b", HEARD), (3, true, "c", SILENT), (4, false, "d", HEARD)]);
        let remove = |members: &Members, node, past| said(decide(OWN, members, NodeId(node), past, &BTreeSet::new()));
        for (node, past, expected) in [
            (3, Past::Leaving, "voters [1, 2]".to_owned()),
            (2, Past::Leaving, no_majority(2)),
            (4, Past::Stranger, "remove learner 4".to_owned()),
            (9, Past::Stranger, "there is no node 0000000000000009 in the cluster".to_owned()),
            (9, Past::Gone, "node 0000000000000009 has been removed already".to_owned()),
            (9, Past::Leaving, "done".to_owned()),
        ] {
            assert_eq!(remove(&three, node, past), expected);
        }
        // Learners give no majority.
        let two = members(&[(2, true, "b", SILENT), (3, true, "c", SILENT), (4, false, "d", HEARD)]);
        assert_eq!(remove(&two, 2, Past::Leaving), no_majority(2));
        let pair = members(&[(2, true, "b", SILENT)]);
        assert_eq!(remove(&pair, 2, Past::Leaving), "voters [1]");
        let unsettled = Members { is_settled: false, ..three };
        assert_eq!(remove(&unsettled, 3, Past::Leaving), UNDER_WAY);
        assert_eq!(remove(&unsettled, 9, Past::Leaving), "half done");
        assert_eq!(remove(&unsettled, 9, Past::Gone), "node 0000000000000009 has been removed already");
        // The voters that shall be are without it: it is on its way out.
        let half_done = Members { voters: [OWN, MemberId::from(2)].into(), ..unsettled };
        assert_eq!(remove(&half_done, 3, Past::Leaving), "half done");
        assert_eq!(remove(&half_done, 2, Past::Leaving), UNDER_WAY);
    }
}
