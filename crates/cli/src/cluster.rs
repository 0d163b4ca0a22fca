//! `insic cluster`: shows and changes the cluster's membership.

mod scrub;

use std::{collections::BTreeMap, time::Duration};

use clap::Subcommand;
use indicatif::HumanBytes;
use insidb_client::operating::ClusterStatus;
use insidb_client::response::{Cluster, ClusterMember, ClusterNode, Role};
use text::duration;

use crate::confirm::Confirmation;
use crate::failure::{Exit, Failure};
use crate::keys::history::show;
use crate::output::Output;
use crate::session::Session;

#[derive(Subcommand)]
pub(crate) enum Command {
    /// Show each node's role, term, log position and last contact
    Status {
        /// Exit with code 1 if the Value Store or the Cache lacks a majority of its voters
        #[arg(long)]
        check: bool,
    },
    /// Add a running node to the cluster
    Add {
        /// The node's peer address, as HOST:PORT
        address: String,
    },
    /// Remove a node permanently. The node need not be running
    Remove {
        /// The node's id, or a unique prefix of it. At a shell's prompt, a prefix must be confirmed
        node: String,
        #[command(flatten)]
        confirmation: Confirmation,
    },
    /// Transfer the leadership to another node
    Transfer {
        /// The new leader's id, or a unique prefix of it [default: the most up-to-date voter]
        node: Option<String>,
    },
    /// Remove the bytes of deleted tenants from the files of every node, and wait until that is done
    Scrub {
        /// Only show the newest scrub. The exit code is 1 unless every node has finished it
        #[arg(long)]
        status: bool,
    },
}

pub(crate) async fn run(command: Command, session: &mut Session) -> Result<Exit, Failure> {
    let admin = session.settings.client(&mut session.stdin)?.admin();
    let out = &mut session.out;
    match command {
        Command::Status { check } => {
            let status = admin.cluster_status().await?;
            print(&status, out)?;
            let outages = outages(&status.cluster);
            outages.iter().try_for_each(|outage| out.remark(outage))?;
            if check && !outages.is_empty() {
                return Ok(Exit::Negative);
            }
        }
        Command::Scrub { status } => return scrub::run(&admin, status, out).await,
        Command::Add { address } => {
            admin.add_node(address).await?;
            out.ok()?;
        }
        Command::Remove { node: prefix, confirmation } => {
            let cluster = admin.cluster_status().await?.cluster;
            let ClusterNode { node, address, .. } = find(&cluster, &prefix)?;
            // A prefix may match a node that the user did not mean. A whole id cannot.
            if *node != prefix
                && !confirmation.if_typed(out).ask(&format!("Remove node {node} at {address} permanently?"), out)?
            {
                return Ok(Exit::Negative);
            }
            admin.remove_node(node).await?;
            if out.json {
                out.json(&serde_json::json!({ "status": "ok", "node": node, "address": address }))?;
            }
            out.remark(&format!("removed node {node} at {address}"))?;
        }
        Command::Transfer { node } => {
            let node = match node {
                Some(prefix) => Some(find(&admin.cluster_status().await?.cluster, &prefix)?.node.clone()),
                None => None,
            };
            admin.transfer_leadership(node).await?;
            out.ok()?;
        }
    }
    Ok(Exit::Done)
}

/// The only node whose id begins with `prefix`.
fn find<'a>(cluster: &'a Cluster, prefix: &str) -> Result<&'a ClusterNode, Failure> {
    let mut found = cluster.nodes.iter().filter(|node| node.node.starts_with(prefix));
    let message = match (found.next(), found.next()) {
        (Some(node), None) => return Ok(node),
        (None, _) => "no node of the cluster has this id",
        (Some(_), Some(_)) => "the ids of several nodes begin with this prefix",
    };
    Err(Failure::usage(message, "`insic cluster status` lists the ids"))
}

fn print(status: &ClusterStatus, out: &mut Output) -> std::io::Result<()> {
    if out.json {
        return out.json(status);
    }
    let cluster = &status.cluster;
    let mut rows = Vec::new();
    for node in &cluster.nodes {
        rows.push(row(&node.node, &node.address, "values", &node.values, node.reachable));
        match &node.cache {
            Some(cache) => rows.push(row("", "", &format!("cache {}", cache.generation), cache, node.reachable)),
            None => rows.push(["", "", "cache", "none", "", "", "", "", ""].map(str::to_owned)),
        }
    }
    out.table(["NODE", "ADDRESS", "GROUP", "ROLE", "TERM", "LAST", "APPLIED", "LAG", "HEARD"], rows)?;
    if let Some(line) = last_backup(status) {
        out.line(&line)?;
    }
    if let Some(history) = &status.history {
        let ranges = history.windows.iter().map(|it| format!("{} to {} UTC", show(&it.from.time), show(&it.to.time)));
        let ranges = Some(Vec::from_iter(ranges).join("; a gap; ")).filter(|ranges| !ranges.is_empty());
        out.line(&format!(
            "history: {}; lag {} s",
            ranges.as_deref().unwrap_or("waits for its first backup"),
            history.lag_ms / 1_000
        ))?;
    }
    let in_mib = |sizes: &BTreeMap<String, u64>| {
        Vec::from_iter(sizes.iter().map(|(name, bytes)| format!("{name} {}", bytes >> 20))).join(", ")
    };
    for health in &status.health {
        if let Some((volume, free_bytes)) = health.volume.as_ref().zip(health.disk_free_bytes) {
            let (used, free) = (in_mib(&volume.used), free_bytes >> 20);
            out.remark(&format!("volume of {} in MiB: {used}; free: {free}", health.node))?;
        }
        if let Some(memory) = health.memory.as_ref().filter(|it| it.limits.contains_key("budget")) {
            let [used, limits] = [&memory.used, &memory.limits].map(in_mib);
            out.remark(&format!("memory of {} in MiB: {used}; limits: {limits}", health.node))?;
        }
    }
    for node in cluster.nodes.iter().filter(|node| status.outdated_nodes.contains(&node.node)) {
        let version = node.version.as_deref().unwrap_or("unknown");
        out.remark(&format!("node {} still runs the old program, version {version}", node.node))?;
    }
    status.attention.iter().try_for_each(|problem| out.remark(&problem.message))
}

/// One message for each group that lacks a majority.
fn outages(cluster: &Cluster) -> Vec<String> {
    let caches = cluster.nodes.iter().filter_map(|node| Some((node.cache.as_ref()?, node.reachable)));
    let groups = [
        lacks_majority("values", cluster.nodes.iter().map(|node| (&node.values, node.reachable))),
        lacks_majority("cache", caches),
    ];
    groups.into_iter().flatten().collect()
}

/// The line about the newest scheduled backup. `None` if there is none, and the responding node has no schedule.
fn last_backup(status: &ClusterStatus) -> Option<String> {
    let Some(last) = &status.last_backup else {
        return status.backup_every_ms.map(|_| "last backup: none yet".to_owned());
    };
    let age = duration::show(Duration::from_secs(last.age_ms.div_ceil(1_000)));
    Some(format!("last backup: {age} ago, {}, by node {}", HumanBytes(last.bytes), last.node))
}

/// A message if too few of a group's voters answer. The roles do not show this: a cut-off leader still reports as leader.
fn lacks_majority<'a>(group: &str, members: impl Iterator<Item = (&'a ClusterMember, bool)>) -> Option<String> {
    let (mut voters, mut reachable) = (0, 0);
    for (member, is_reachable) in members {
        let votes = member.role != Role::Learner;
        voters += usize::from(votes);
        reachable += usize::from(votes && is_reachable);
    }
    (reachable * 2 <= voters)
        .then(|| format!("{group}: {reachable} of {voters} voters answer, which is no majority: nothing is served"))
}

fn row(node: &str, address: &str, group: &str, member: &ClusterMember, is_reachable: bool) -> [String; 9] {
    let role = match member.role {
        Role::Leader => "leader",
        Role::Voter => "voter",
        Role::Learner => "learner",
    };
    let number = |number: Option<u64>| number.map_or_else(|| "-".to_owned(), |number| number.to_string());
    let heard = match member.last_contact_ms {
        _ if !is_reachable => "does not answer".to_owned(),
        Some(age_ms) => format!("{age_ms} ms ago"),
        None => "-".to_owned(),
    };
    [
        node.to_owned(),
        address.to_owned(),
        group.to_owned(),
        role.to_owned(),
        number(member.term),
        number(member.last_index),
        number(member.applied_index),
        number(member.lag),
        heard,
    ]
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_group_without_a_majority_is_told() {
        let member = |role: &str| -> ClusterMember {
            serde_json::from_value(json!({"role": role, "incarnation": 0, "generation": 0})).unwrap()
        };
        let (leader, voter, learner) = (member("leader"), member("voter"), member("learner"));
        let say = |members: &[(&ClusterMember, bool)]| lacks_majority("values", members.iter().copied());
        assert_eq!(say(&[(&leader, true), (&voter, true), (&voter, false)]), None);
        assert_eq!(say(&[(&leader, true), (&learner, false), (&learner, false)]), None);
        let told = say(&[(&leader, true), (&voter, false), (&voter, false), (&learner, true)]).unwrap();
        assert!(told.starts_with("values: 1 of 3 voters answer"), "{told}");
        assert!(say(&[(&voter, true), (&voter, false)]).is_some());
    }
}
