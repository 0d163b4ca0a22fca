//! Names the nodes that keep calling the cluster and are refused. Nothing else in the status shows a node that cannot join.

use std::collections::BTreeMap;

use api::{findings::Finding, operating::Attention, response::Cluster};
use peer::{
    SENDS_PLAINTEXT,
    head::OTHER_CLUSTER,
    turned_away::{Caller, Stage},
};

use crate::reports::TurnedAway;

/// The most callers that are named.
const NAMED_MAX: usize = 8;

/// One warning for each caller. Its `node` is a member that refuses the caller.
pub(super) fn warnings(cluster: &Cluster, cluster_id: &str, reports: &[TurnedAway]) -> Vec<Attention> {
    let mut messages = BTreeMap::new();
    for (by, callers) in reports {
        for (caller @ Caller { address, node, stage }, reason) in callers {
            let is_member = node.is_some_and(|id| cluster.nodes.iter().any(|member| member.node == id.to_string()));
            // The caller takes this node for a member of its own cluster.
            let is_second = cluster.nodes.len() == 1 && reason.contains(OTHER_CLUSTER);
            let advice = match (stage, is_member) {
                _ if is_second => "If the caller has your data, this node has founded a second cluster".to_owned(),
                (Stage::Tls, _) if reason == SENDS_PLAINTEXT => "Install this release there".to_owned(),
                (Stage::Tls, _) => "Give it peer TLS with this cluster's CA, as `insid init --from` does".to_owned(),
                (Stage::Head, true) => "Give it the instance secret of the other nodes".to_owned(),
                // It has not named itself, so it may be a member with data.
                (Stage::Head, false) if node.is_none() => "Configure it like the other nodes".to_owned(),
                (Stage::Head, false) => format!(
                    "To let it join, start it with this cluster's instance secret, `cluster_id = \"{cluster_id}\"` and a new data \
                     directory"
                ),
                // It has joined since.
                (Stage::Join, true) => continue,
                (Stage::Join, false) => "Correct that".to_owned(),
            };
            let who = node.map_or_else(|| "A node".to_owned(), |id| format!("Node {id}"));
            let message =
                format!("{who} at {address} is turned away: {reason}. {advice}. If it does not belong here, stop it.");
            let finding = if is_second { Finding::SecondCluster } else { Finding::NodeTurnedAway };
            messages.entry(caller).or_insert_with(|| finding.saying(message).at(by));
        }
    }
    let mut found: Vec<_> = messages.into_values().collect();
    if let [first, rest @ ..] = &found.split_off(NAMED_MAX.min(found.len()))[..] {
        let message = format!("Further nodes are turned away, at least {}. Read the nodes' logs.", 1 + rest.len());
        found.push(Finding::NodeTurnedAway.saying(message).at(first.node.as_ref().unwrap_or(&cluster.node)));
    }
    found
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use state::ids::NodeId;

    use super::*;

    #[test]
    fn a_caller_is_named_once_and_a_crowd_is_counted() {
        let cluster = serde_json::from_value(json!({"node": "", "cache_generation": 1, "nodes": []})).unwrap();
        let caller = |id| Caller { address: "10.0.0.9".to_owned(), node: Some(NodeId(id)), stage: Stage::Head };
        let report = |by| (NodeId(by), (10..30).map(|id| (caller(id), "why".to_owned())).collect());
        let found = warnings(&cluster, "ID", &[report(1), report(2)]);
        assert_eq!(found.len(), NAMED_MAX + 1);
        assert!(found[1].message.starts_with("Node 000000000000000b at 10.0.0.9 is turned away: why. To let it join"));
        assert!(found[NAMED_MAX].message.contains("at least 12"));
    }
}
