//! The findings about the groups, the backups and the health of each node. The thresholds follow the alerts in `deploy/monitoring`.

use api::{
    findings::{Finding, SERIOUS},
    operating::{Attention, ClusterStatus},
    response::{Cluster, ClusterMember, ClusterNode, Role},
};
use state::feature::FEATURE_LEVEL;

use crate::reports::Health;

const DISK_FULL_BYTES: u64 = 256 << 20;
const DISK_LOW_PERCENT: u64 = 15;
const CERTIFICATE_DAYS_MIN: i64 = 14;
/// A member that lacks more log entries than this is not merely busy.
const LAG_ENTRIES_MAX: u64 = 10_000;
/// A running member that has not answered its leader for this long is cut off from that leader.
const SILENCE_MAX_MS: u64 = 3_000;

/// The problems of a cluster, errors first.
pub(super) fn find(status: &ClusterStatus, health: &[Health], now_unix_s: i64) -> Vec<Attention> {
    let mut found = Vec::from_iter(groups(&status.cluster).chain(backup(status)));
    for node in &status.cluster.nodes {
        let mut problems = replication(node);
        if status.outdated_nodes.contains(&node.node) {
            problems.push(Finding::UpgradeUnfinished.saying("runs an outdated program. Upgrade it, or restart it."));
        }
        let health = health.iter().filter(|health| health.node.to_string() == node.node);
        problems.extend(health.flat_map(|health| upkeep(health, reclaimable_bytes(status, node), now_unix_s)));
        found.extend(problems.into_iter().map(|problem| about(node, problem)));
    }
    found.sort_by_key(|attention| attention.level);
    found
}

/// Completes a finding whose message is the end of a sentence about a node.
pub(super) fn about(node: &ClusterNode, mut finding: Attention) -> Attention {
    let at = if node.address.is_empty() { String::new() } else { format!(" at {}", node.address) };
    finding.message = format!("Node {}{at} {}", node.node, finding.message);
    finding.at(&node.node)
}

/// What a healthy cluster may still lack.
pub(super) fn setup(status: &ClusterStatus) -> impl Iterator<Item = Attention> {
    let voters = match status.cluster.nodes.iter().filter(|node| node.values.role != Role::Learner).count() {
        1 => Some(Finding::SingleVoter.saying("The cluster has one voter.")),
        2 => {
            let mut two = Finding::EvenVoters.saying("The cluster has 2 voters, and stops if either fails.");
            SERIOUS.clone_into(&mut two.severity);
            Some(two)
        }
        count => (count > 0 && count % 2 == 0)
            .then(|| Finding::EvenVoters.saying(format!("The cluster has {count} voters."))),
    };
    let backups = match (status.backup_every_ms, &status.last_backup) {
        (None, _) => Some("No backups are scheduled."),
        (Some(_), None) => Some("No backup has been stored yet."),
        (Some(_), Some(_)) => None,
    };
    let level = (status.feature_level < FEATURE_LEVEL)
        .then(|| format!("The cluster has feature level {} of {FEATURE_LEVEL}.", status.feature_level));
    voters
        .into_iter()
        .chain(backups.map(|it| Finding::BackupsMissing.saying(it)))
        .chain(level.map(|it| Finding::UpgradeUnfinished.saying(it)))
}

fn members(node: &ClusterNode) -> [(&'static str, Option<&ClusterMember>); 2] {
    [("Value Store", Some(&node.values)), ("Cache", node.cache.as_ref())]
}

fn groups(cluster: &Cluster) -> impl Iterator<Item = Attention> {
    ["Value Store", "Cache"].into_iter().enumerate().filter_map(|(group, name)| {
        let roles = cluster.nodes.iter().filter_map(|node| Some((members(node)[group].1?.role, node.reachable)));
        let voters: Vec<_> = roles.filter(|(role, _)| *role != Role::Learner).collect();
        let answering = voters.iter().filter(|(_, is_reachable)| *is_reachable).count();
        if !voters.is_empty() && 2 * answering <= voters.len() {
            let voters = voters.len();
            Some(Finding::NoMajority.saying(format!(
                "The {name} has no majority: {answering} of {voters} voters answer. Bring the other nodes back."
            )))
        } else if voters.iter().all(|(role, _)| *role != Role::Leader) {
            Some(Finding::NoLeader.saying(format!(
                "The {name} has no leader. If this lasts for more than a few seconds, read the nodes' logs."
            )))
        } else {
            None
        }
    })
}

fn backup(status: &ClusterStatus) -> Option<Attention> {
    let is_overdue = status.last_backup.as_ref()?.age_ms > status.backup_every_ms?.saturating_mul(2);
    is_overdue.then(|| {
        Finding::BackupOld.saying("The last backup is more than two intervals old. The leader's log says why.")
    })
}

/// The problems of a node in the Raft groups, as the ends of sentences about it.
fn replication(node: &ClusterNode) -> Vec<Attention> {
    if !node.reachable {
        let advice =
            "Check that it runs, and that its peer port is open to the other nodes. Replace it only if it is lost.";
        return vec![Finding::NodeDown.saying(format!("does not answer. {advice}"))];
    }
    let unheard = members(node).into_iter().filter_map(|(name, member)| {
        let silent_s = member?.last_contact_ms.filter(|silent_ms| *silent_ms > SILENCE_MAX_MS)? / 1_000;
        let problem = format!("has not answered the {name}'s leader for {silent_s} s");
        Some(
            Finding::NodeCutOff
                .saying(format!("{problem}. Check the network between the peer ports of these two nodes.")),
        )
    });
    let lagging = members(node).into_iter().filter_map(|(name, member)| {
        let lag = member?.lag.filter(|lag| *lag > LAG_ENTRIES_MAX)?;
        Some(
            Finding::NodeLagging
                .saying(format!("is {lag} log entries behind in the {name}. Check its disk and network.")),
        )
    });
    unheard.chain(lagging).collect()
}

/// The disk space that a node would take back for its data.
fn reclaimable_bytes(status: &ClusterStatus, node: &ClusterNode) -> u64 {
    let volumes = status.health.iter().filter(|it| it.node == node.node).flat_map(|it| &it.volume);
    volumes.flat_map(|volume| ["garbage", "history"].map(|name| volume.used.get(name))).flatten().sum()
}

/// The problems that a node reports itself, as the ends of sentences about it.
fn upkeep(health: &Health, reclaimable_bytes: u64, now_unix_s: i64) -> Vec<Attention> {
    let mut problems = Vec::new();
    if !health.is_ready {
        problems.push(
            Finding::NodeNotReady.saying("runs but does not serve. If it is not starting or stopping, read its log."),
        );
    }

    let disk = health.disk.map(|(free, size)| (free + reclaimable_bytes, size));
    if let Some((free, size)) = disk.filter(|(free, size)| *free < size / 100 * DISK_LOW_PERCENT) {
        problems.push(
            Finding::DiskLow
                .saying(format!("has only {} MiB of free disk space. Enlarge the disk.", free >> 20))
                .error_if(free < DISK_FULL_BYTES.min(size / 32)),
        );
    }
    for (listener, expires_unix_s) in &health.certificates {
        let (is_error, when) = match (expires_unix_s - now_unix_s).div_euclid(86_400) {
            ..0 => (true, "has expired".to_owned()),
            0 | 1 => (true, "expires within two days".to_owned()),
            days @ 2..CERTIFICATE_DAYS_MIN => (false, format!("expires in {days} days")),
            CERTIFICATE_DAYS_MIN.. => continue,
        };
        problems.push(
            Finding::CertificateExpiring
                .saying(format!("has a {listener} certificate that {when}. Renew it."))
                .error_if(is_error),
        );
    }
    problems
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use state::ids::NodeId;

    use super::*;

    fn messages(nodes: &[(&str, bool)], backup_age_ms: u64, health: &[Health]) -> Vec<String> {
        let node = |(id, (role, reachable)): (u64, &(&str, bool))| {
            let member = json!({"role": role, "incarnation": 0, "generation": 0});
            json!({"node": NodeId(id).to_string(), "address": "", "reachable": reachable, "values": member, "cache": member})
        };
        let status = json!({
            "node": "", "cache_generation": 1, "nodes": (1..).zip(nodes).map(node).collect::<Vec<Value>>(),
            "backup_every_ms": 10, "last_backup": {"created": "", "age_ms": backup_age_ms, "bytes": 1, "node": ""},
        });
        let found = find(&serde_json::from_value(status).unwrap(), health, 0);
        let first_sentence = |it: &Attention| format!("{:?}: {}", it.level, it.message.split('.').next().unwrap());
        found.iter().map(first_sentence).map(|text| text.replace("000000000000000", "")).collect()
    }

    #[test]
    fn lost_nodes_leaders_and_backups_are_errors() {
        assert_eq!(messages(&[("leader", true), ("voter", true), ("voter", true)], 20, &[]), [""; 0]);
        assert_eq!(
            messages(&[("leader", true), ("voter", false)], 21, &[]),
            [
                "Error: The Value Store has no majority: 1 of 2 voters answer",
                "Error: The Cache has no majority: 1 of 2 voters answer",
                "Error: The last backup is more than two intervals old",
                "Error: Node 2 does not answer",
            ]
        );
        assert_eq!(messages(&[("voter", true)], 0, &[])[0], "Error: The Value Store has no leader");
    }

    #[test]
    fn a_member_is_named_while_it_lags_or_is_silent() {
        let names = |lag: u64, silent_ms: u64| {
            let member =
                json!({"role": "voter", "incarnation": 0, "generation": 0, "lag": lag, "last_contact_ms": silent_ms});
            let node = json!({"node": "", "address": "", "reachable": true, "values": member});
            Vec::from_iter(replication(&serde_json::from_value(node).unwrap()).into_iter().map(|it| it.name))
        };
        assert_eq!(names(10_001, 3_001), ["node_cut_off", "node_lagging"]);
        assert_eq!(names(10_000, 3_000), [""; 0]);
    }

    #[test]
    fn disks_and_certificates_are_reported_before_they_fail() {
        let days = [("public", 13), ("private", 14), ("peer", -1)];
        let health = Health {
            node: NodeId(1),
            is_ready: true,
            has_reload_failed: false,
            disk: Some((1 << 30, 100 << 30)),
            certificates: days.map(|(listener, days)| (listener.to_owned(), days * 86_400)).to_vec(),
        };
        assert_eq!(
            messages(&[("leader", true)], 0, &[health]),
            [
                "Error: Node 1 has a peer certificate that has expired",
                "Warning: Node 1 has only 1024 MiB of free disk space",
                "Warning: Node 1 has a public certificate that expires in 13 days",
            ]
        );
    }
}
