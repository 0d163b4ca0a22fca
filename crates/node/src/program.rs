//! Finds nodes that still run an old executable. Installing a new release does not restart the running process.

use std::time::Duration;

use futures_util::future::join_all;
use peer::message::{Ask, Program, Told};
use state::{feature::FEATURE_LEVEL, ids::NodeId};

use crate::cluster::Cluster;

/// The release that this process runs.
pub(super) fn own() -> Program {
    let mut numbers = state::VERSION.split(['.', '-']).flat_map(str::parse);
    let version = std::array::from_fn(|_| numbers.next().expect("a version has three numbers"));
    Program { release: (FEATURE_LEVEL, version), is_replaced: platform::is_executable_replaced() }
}

/// Lists the members whose executable was replaced, or whose release is older than another member's. Members that do
/// not reply are left out.
pub(crate) async fn outdated_nodes(cluster: &Cluster, wait_max: Duration) -> Vec<NodeId> {
    let members = cluster.values.members().members;
    let asked = members.iter().map(async |member| {
        if member.id.node == cluster.node {
            return Some((cluster.node, own()));
        }
        match cluster.peers.ask(&cluster.address_of(member), &Ask::Program, wait_max).await {
            Ok(Told::Program(program)) => Some((member.id.node, program)),
            Ok(_) | Err(_) => None,
        }
    });
    let programs: Vec<_> = join_all(asked).await.into_iter().flatten().collect();
    let latest = programs.iter().map(|(_, program)| program.release).max().unwrap_or_default();
    let outdated = programs.iter().filter(|(_, program)| program.is_replaced || program.release < latest);
    outdated.map(|(node, _)| *node).collect()
}
