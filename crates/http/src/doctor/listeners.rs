//! Names the nodes whose listeners differ from those of the other nodes. A client that fails over to such a node cannot
//! connect, or sends its API key without TLS.
//!
//! Ports are not compared, because nodes on one machine need different ones. Peer TLS is not compared either: a node
//! that differs in it cannot join.

use api::{
    findings::Finding,
    operating::{Attention, ClusterStatus},
};
use state::ids::NodeId;

use crate::settings::Listeners;

/// Whether a node has a property, or `None` if that does not apply to the node. Then the words for having the property
/// and for lacking it, and the setting that decides it.
type Property = (fn(&Listeners) -> Option<bool>, [&'static str; 3]);

const PROPERTIES: [Property; 6] = [
    (
        |it| Some(it.has_public_tls),
        ["has TLS on its public listener", "has no TLS on its public listener", "public_tls_certificate"],
    ),
    (
        |it| Some(it.has_private_tls),
        ["has TLS on its private listener", "has no TLS on its private listener", "private_tls_certificate"],
    ),
    (|it| Some(it.resp.is_some()), ["has a Redis listener", "has no Redis listener", "resp_address"]),
    (|it| Some(it.has_sentinel), ["answers as a Sentinel", "does not answer as a Sentinel", "sentinel_address"]),
    (
        |it| Some(!it.public.ip().is_loopback()),
        ["accepts HTTP clients from other machines", "accepts HTTP clients only on loopback", "public_address"],
    ),
    (
        |it| Some(!it.resp?.ip().is_loopback()),
        ["accepts Redis clients from other machines", "accepts Redis clients only on loopback", "resp_address"],
    ),
];

/// A warning for each property in which a node is in the minority. In a tie, the nodes that lack the property are named.
/// Nodes that are missing from `reports` are not compared.
pub(super) fn differences(status: &ClusterStatus, reports: &[(NodeId, Listeners)]) -> Vec<Attention> {
    let mut found = Vec::new();
    for (property, [with, without, setting]) in PROPERTIES {
        let nodes = status.cluster.nodes.iter().filter_map(|node| {
            let (_, listeners) = reports.iter().find(|(id, _)| id.to_string() == node.node)?;
            Some((node, property(listeners)?))
        });
        let (having, lacking): (Vec<_>, Vec<_>) = nodes.partition(|(_, has)| *has);
        let (odd, predicate, others) =
            if having.len() < lacking.len() { (having, with, lacking.len()) } else { (lacking, without, having.len()) };
        found.extend(odd.into_iter().map(|(node, _)| {
            let message = format!(
                "Node {} at {} {predicate}, unlike {others} of the other nodes. Check `{setting}` on each node.",
                node.node, node.address
            );
            Finding::SettingsDiffer.saying(message).at(&node.node)
        }));
    }
    found
}

/// The warnings that the nodes have about their own settings and ports.
pub(super) fn own_warnings(reports: Vec<(NodeId, Vec<String>)>) -> impl Iterator<Item = Attention> {
    reports.into_iter().flat_map(|(node, warnings)| {
        let of_node = move |text| Finding::AddressUnusable.saying(format!("Node {node}: {text}.")).at(&node);
        warnings.into_iter().map(of_node)
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// The warnings in a cluster of three nodes, of which the first few report these listeners.
    fn warnings(reports: &[Listeners]) -> Vec<String> {
        let member = json!({"role": "voter", "incarnation": 0, "generation": 0});
        let node = |id| json!({"node": NodeId(id).to_string(), "address": "a", "reachable": true, "values": member});
        let status = json!({"node": "", "cache_generation": 1, "nodes": [node(1), node(2), node(3)]});
        let reports: Vec<_> = (1..).map(NodeId).zip(reports.iter().copied()).collect();
        let found = differences(&serde_json::from_value(status).unwrap(), &reports);
        found.iter().map(|it| it.message.split(',').next().unwrap().replace("000000000000000", "")).collect()
    }

    #[test]
    fn the_minority_is_named() {
        let at = |address: &str| address.parse().unwrap();
        let usual = Listeners {
            public: at("0.0.0.0:8080"),
            resp: Some(at("0.0.0.0:6380")),
            has_public_tls: true,
            has_private_tls: false,
            has_sentinel: false,
        };
        assert_eq!(warnings(&[usual, usual, Listeners { public: at("10.0.0.3:80"), ..usual }]), [""; 0]);
        let odd = Listeners {
            public: at("127.0.0.1:8080"),
            resp: None,
            has_public_tls: false,
            has_private_tls: true,
            ..usual
        };
        assert_eq!(
            warnings(&[usual, odd, usual]),
            [
                "Node 2 at a has no TLS on its public listener",
                "Node 2 at a has TLS on its private listener",
                "Node 2 at a has no Redis listener",
                "Node 2 at a accepts HTTP clients only on loopback",
            ]
        );
        let local = Listeners { resp: Some(at("[::1]:6380")), ..usual };
        assert_eq!(warnings(&[local, usual]), ["Node 1 at a accepts Redis clients only on loopback"]);
        assert_eq!(warnings(&[odd]), [""; 0], "the others run an earlier release");
    }
}
