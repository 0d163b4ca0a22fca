//! Tells the other members of this node's volume, so that quotas follow the smallest, writes keep pace with a quorum's compaction, and a
//! member that is outgrown gets [rebuilt](consensus::rebuild).

use std::{collections::BTreeMap, time::Duration};

use consensus::{Member, MemberChange, Members, Rest, rebuild::Stage, types::MemberId};
use peer::message::{Ask, Told, VolumeReport};
use state::{feature::Feature, ids::NodeId, registry::RegistryState};
use storage::volume::Balance;

use crate::{
    cluster::{Cluster, Dispatch, is_responsive},
    feature_level,
    health::HealthReports,
    timing::{RENEWAL_INTERVAL, RENEWAL_WAIT_MAX},
};

/// An unchanged size is announced again this often, because members may have restarted.
const REPEAT_INTERVAL: Duration = Duration::from_secs(10);
/// The same if a member has not answered.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

fn report(cluster: &Cluster, balance: &Balance) -> VolumeReport {
    VolumeReport {
        node: cluster.node,
        stored_bytes_max: balance.stored_max(),
        excess_runs: balance.excess_runs,
        rebuilt_bytes_max: None,
        refuses_after: None,
    }
}

fn has_reports(cluster: &Cluster) -> bool {
    Feature::Volume.is_in(feature_level::current(cluster))
}

/// Announces this node's size until the task is aborted. All members get it, because any may lead while this node is away.
pub(crate) async fn announce(cluster: &Cluster, health: &HealthReports) {
    let (mut timer, mut told) = (cluster.timer(RENEWAL_INTERVAL), None::<(u64, Duration, VolumeReport)>);
    loop {
        let excess_runs = quorum_excess_runs(cluster.node, &cluster.values.members(), &health.volumes());
        cluster.volume.note(|balance| balance.quorum_excess_runs = excess_runs);
        let (balance, term, now) = (cluster.volume.balance(), cluster.values.status().term, cluster.now());
        let report = report(cluster, &balance);
        let is_known = told.is_some_and(|(told_term, until, told)| {
            (told_term, told.excess_runs) == (term, report.excess_runs)
                && now < until
                && told.stored_bytes_max.abs_diff(report.stored_bytes_max) < balance.tolerance() / 4
        });
        if !is_known && has_reports(cluster) {
            let replies = cluster.ask_others(&Ask::Volume(report), RENEWAL_WAIT_MAX).await;
            let is_complete = replies.len() + 1 >= cluster.values.members().members.len();
            told = Some((term, now + if is_complete { REPEAT_INTERVAL } else { RETRY_INTERVAL }, report));
        }
        timer.wait(Rest::UntilEvent.only_if(cluster.values.is_solitary())).await;
    }
}

/// See [`Balance::quorum_excess_runs`]. A follower that no commit needs slows nobody: it falls behind, and catches up later.
fn quorum_excess_runs(own: NodeId, members: &Members, reports: &BTreeMap<NodeId, VolumeReport>) -> u32 {
    let followers = members.members.iter().filter(|it| it.is_voter && it.id.node != own && is_responsive(it));
    let mut runs = Vec::from_iter(followers.map(|it| reports.get(&it.id.node).map_or(0, |report| report.excess_runs)));
    runs.sort_unstable();
    runs.into_iter().take(members.voters.len() / 2).next_back().unwrap_or(0)
}

/// Tells the leader what this node needs to catch up, if its volume keeps it from that.
pub(crate) async fn ask_for_help(cluster: &Cluster, dispatch: &dyn Dispatch, stage: Stage) {
    let (balance, status) = (cluster.volume.balance(), cluster.values.status());
    let fitting_bytes = balance.stored_max() + 4 * balance.tolerance();
    let (rebuilt_bytes_max, refuses_after) = match stage {
        // The deletes that would make space may be behind writes in the log, which only a snapshot can skip.
        Stage::Whole if cluster.values.is_log_blocked() && !status.is_leader && has_reports(cluster) => {
            (Some(fitting_bytes.min(balance.stored.saturating_sub(balance.tolerance()))), Some(status.last_index))
        }
        Stage::Whole | Stage::Demoted | Stage::Discarded { refused_after: None } => return,
        // A node that was away may not know the cluster's level.
        Stage::Outgrown => (Some(fitting_bytes), None),
        Stage::Discarded { refused_after } => (None, refused_after),
    };
    let report = VolumeReport { rebuilt_bytes_max, refuses_after, ..report(cluster, &balance) };
    cluster.ask_leader(dispatch, Ask::Volume(report), RENEWAL_WAIT_MAX).await;
}

/// Notes a member's size. A leader also acts on its needs.
pub(crate) async fn receive(cluster: &Cluster, health: &HealthReports, report: VolumeReport) -> Told {
    let (values, member) = (&cluster.values, MemberId { node: report.node, incarnation: 0 });
    let (members, basis) = values.membership();
    if !members.members.iter().any(|it| it.id == member) {
        return Told::Done;
    }
    health.volumes().insert(report.node, report);
    if !values.status().is_leader {
        return Told::Done;
    }
    let fits = report.rebuilt_bytes_max.map(|bytes_max| cluster.volume.balance().stored <= bytes_max);
    if let Some(last_index) = report.refuses_after {
        if fits != Some(false) {
            values.force_snapshot(member, last_index).await;
        }
    } else if fits == Some(true)
        && has_reports(cluster)
        && values.local().registry().is_ok_and(|registry| may_demote(values.member(), &members, &registry, member))
        && values.change_members(MemberChange::Demote(member), basis).await.is_ok()
    {
        tracing::warn!(node = %report.node, "the node does not vote until it has replaced its store with a snapshot");
        values.request_checkpoint();
    }
    Told::Done
}

/// Whether the other voters are a quorum, and none of the cluster's nodes has lost its vote already.
fn may_demote(own: MemberId, members: &Members, registry: &RegistryState, member: MemberId) -> bool {
    let is_other = |it: &&Member| it.is_voter && it.id != member && (it.id == own || is_responsive(it));
    members.is_settled
        && registry.unsettled.is_none()
        && registry.nodes.contains_key(&member.node)
        && member != own
        && members.voters.contains(&member)
        && 2 * members.members.iter().filter(is_other).count() > members.voters.len()
        && members.members.iter().all(|it| it.is_voter || !registry.nodes.contains_key(&it.id.node))
}

/// The most keys and values that every member's volume should hold, as the leader knows it. `None` while a report is due.
pub(crate) fn stored_bytes_max(cluster: &Cluster, health: &HealthReports) -> Option<u64> {
    let mut members = cluster.values.members().members;
    let full = health.disks().full(cluster.now());
    // A member that another program has filled does not count. A minority must not stop the cluster's writes, and a full member
    // could not apply the new quotas, so it would lose its lease.
    let (reports, balance) = (health.volumes().clone(), cluster.volume.balance());
    let is_too_small = |node| reports.get(node).is_none_or(|it| it.stored_bytes_max < balance.stored / 16 * 15);
    let is_full = |it: &Member| full.get(&it.id.node).is_some_and(is_too_small);
    members.retain(|it| it.id.node != cluster.node && !is_full(it));
    smallest(balance.stored_max(), if has_reports(cluster) { &members } else { &[] }, &reports)
}

fn smallest(own_bytes: u64, others: &[Member], reports: &BTreeMap<NodeId, VolumeReport>) -> Option<u64> {
    others.iter().try_fold(own_bytes, |least, member| match reports.get(&member.id.node) {
        Some(report) => Some(least.min(report.stored_bytes_max)),
        None => (!is_responsive(member)).then_some(least),
    })
}

#[cfg(test)]
mod tests {
    use state::registry::Standing;

    use super::*;
    use crate::members::cases::{HEARD, OWN, SILENT, member, members};

    /// Each node reports its number as both its size and its excess runs.
    fn reports(numbers: &[(u64, u32)]) -> BTreeMap<NodeId, VolumeReport> {
        let report = |&(node, number): &(u64, u32)| VolumeReport {
            node: NodeId(node),
            stored_bytes_max: number.into(),
            excess_runs: number,
            rebuilt_bytes_max: None,
            refuses_after: None,
        };
        numbers.iter().map(report).map(|report| (report.node, report)).collect()
    }

    #[test]
    fn one_voter_at_a_time_is_demoted_and_only_while_the_others_are_a_quorum() {
        let nodes = (1..=5).map(|node| (NodeId(node), Standing::Unregistered)).collect();
        let registry = RegistryState { nodes, ..RegistryState::default() };
        let may = |others: &[_]| may_demote(OWN, &members(others), &registry, MemberId::from(2));
        let voter = |node, contact| (node, true, "", contact);
        assert!(may(&[voter(2, HEARD), voter(3, HEARD)]));
        assert!(may(&[voter(2, HEARD), voter(3, HEARD), (9, false, "", HEARD)]), "a newcomer has had no vote");
        assert!(!may(&[voter(2, HEARD)]) && !may(&[voter(2, HEARD), voter(3, SILENT)]));
        assert!(!may(&[voter(2, HEARD), voter(3, HEARD), voter(4, HEARD), (5, false, "", HEARD)]));
    }

    #[test]
    fn the_smallest_volume_counts_once_all_that_answer_have_reported() {
        let others = [member(2, true, "", HEARD), member(3, true, "", SILENT)];
        let of = |sizes: &[(u64, u32)]| smallest(90, &others, &reports(sizes));
        assert_eq!([of(&[]), of(&[(2, 99)]), of(&[(2, 50), (3, 40), (4, 1)])], [None, Some(90), Some(40)]);
    }

    #[test]
    fn only_the_runs_of_a_follower_that_a_commit_needs_slow_writes() {
        let reports = reports(&[(2, 0), (3, 30), (4, 10), (5, 20)]);
        let of = |others: &[_]| quorum_excess_runs(OWN.node, &members(others), &reports);
        let voter = |node, contact| (node, true, "", contact);
        assert_eq!([of(&[]), of(&[voter(2, HEARD), voter(3, HEARD)])], [0, 0]);
        assert_eq!(of(&[voter(2, SILENT), voter(3, HEARD)]), 30);
        assert_eq!(of(&[(2, false, "", HEARD), voter(3, HEARD), voter(4, HEARD)]), 10);
        assert_eq!(of(&[voter(2, HEARD), voter(3, HEARD), voter(4, HEARD), voter(5, HEARD)]), 10);
    }
}
