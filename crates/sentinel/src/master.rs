//! Decides which node is the master. All Sentinels decide alike from the same reports.

use std::{collections::BTreeMap, time::Duration};

use peer::message::Presence;
use service::findings::OpenPorts;
use state::ids::NodeId;
use timing::DOWN_AFTER;
use tokio::time::Instant;

/// The master is another node than the leader once the leader has been the worse choice for this long. When the whole Cache fails,
/// the nodes' reports differ for less.
const CACHE_LACK_MIN: Duration = Duration::from_secs(1);
/// A node is passed over once it has been unreachable for this long. When a firewall closes or opens all ports, the nodes' reports
/// differ for less.
const UNREACHABLE_TIME_MIN: Duration = Duration::from_secs(3);

/// A node, as it last described itself. One that never has, such as one of an earlier release, advertises nothing.
#[derive(Clone, Debug, Default)]
pub(crate) struct Node {
    pub(crate) presence: Presence,
    /// The results of its probes of the other nodes.
    pub(crate) open_ports: OpenPorts,
    /// How long ago it answered.
    pub(crate) silence: Duration,
    /// Whether the last question to it has failed.
    pub(crate) has_failed: bool,
    /// Set by [`pass_over`].
    pub(crate) is_passed_over: bool,
}

impl Node {
    pub(crate) fn is_down(&self) -> bool {
        self.silence >= DOWN_AFTER
    }

    fn serves_values(&self) -> bool {
        let Presence { advertised, serves_values, is_stopping, .. } = &self.presence;
        advertised.resp.is_some() && *serves_values && !is_stopping && !self.is_down()
    }

    pub(crate) fn serves_both(&self) -> bool {
        self.serves_values() && self.presence.serves_cache
    }

    /// Some cluster clients give up if they cannot connect to a master, so a node loses its slot at the first doubt.
    pub(crate) fn may_have_slots(&self) -> bool {
        self.serves_values() && !self.has_failed && !self.is_passed_over
    }

    /// Whether any running node can connect to this node's Redis port. `None` if none of them knows.
    fn is_port_open(&self, nodes: &[Node]) -> Option<bool> {
        let running = nodes.iter().filter(|node| !node.is_down());
        running.filter_map(|node| node.open_ports.get(&self.presence.node).copied()).max()
    }

    /// Whether clients presumably cannot connect to this node. That takes another node whose port is open, because a firewall may
    /// admit the clients to all Redis ports, and the nodes to none.
    fn is_unreachable(&self, nodes: &[Node]) -> bool {
        self.is_port_open(nodes) == Some(false)
            && nodes.iter().any(|node| node.serves_values() && node.is_port_open(nodes) == Some(true))
    }
}

/// Marks the nodes that have been unreachable for a while. `since` keeps the time at which each became so.
pub(crate) fn pass_over(nodes: &mut [Node], since: &mut BTreeMap<NodeId, Instant>, now: Instant) {
    let unreachable = nodes.iter().filter(|node| node.is_unreachable(nodes)).map(|node| node.presence.node);
    *since = unreachable.map(|node| (node, since.get(&node).copied().unwrap_or(now))).collect();
    for node in nodes {
        node.is_passed_over = since.get(&node.presence.node).is_some_and(|since| now >= *since + UNREACHABLE_TIME_MIN);
    }
}

/// The master is the leader, unless another node serves Redis clients better. Of several such nodes, all Sentinels take the first.
pub(crate) fn choose<'a>(
    nodes: &'a [Node],
    leader: Option<NodeId>,
    lacking_since: &mut Option<Instant>,
    now: Instant,
) -> Option<&'a Node> {
    let leader = nodes.iter().find(|node| Some(node.presence.node) == leader)?;
    let reachable = || nodes.iter().filter(|node| !node.is_passed_over);
    let whole = reachable().find(|node| node.serves_both());
    *lacking_since = (whole.is_some() && !leader.presence.serves_cache).then(|| lacking_since.unwrap_or(now));
    if leader.presence.advertised.resp.is_some()
        && !leader.is_passed_over
        && lacking_since.is_none_or(|since| now < since + CACHE_LACK_MIN)
    {
        return Some(leader);
    }
    whole.or_else(|| reachable().find(|node| node.serves_values()))
}

#[cfg(test)]
mod tests {
    use peer::message::Advertised;

    use super::*;

    /// Each node has letters for its Redis port, the stores that it serves, and whether it is stopping or down. `+1` says that it
    /// can connect to the port of node 1, and `-1` that it cannot.
    fn master(nodes: [&str; 3], leader: Option<u64>, after: Duration) -> Option<u64> {
        let node = |(id, letters): (u64, &str)| Node {
            presence: Presence {
                node: NodeId(id),
                advertised: Advertised { resp: letters.contains('r').then(String::new), sentinel: None },
                serves_values: letters.contains('v'),
                serves_cache: letters.contains('c'),
                is_stopping: letters.contains('s'),
            },
            open_ports: (0..3)
                .filter(|other| letters.contains(&other.to_string()))
                .map(|other| (NodeId(other), letters.contains(&format!("+{other}"))))
                .collect(),
            silence: if letters.contains('d') { DOWN_AFTER } else { Duration::ZERO },
            has_failed: false,
            is_passed_over: false,
        };
        let (mut nodes, start) = (Vec::from_iter((0..).zip(nodes).map(node)), Instant::now());
        let (mut unreachable_since, mut lacking_since) = Default::default();
        let masters = [start, start + after].map(|now| {
            pass_over(&mut nodes, &mut unreachable_since, now);
            choose(&nodes, leader.map(NodeId), &mut lacking_since, now).map(|node| node.presence.node.0)
        });
        masters[1]
    }

    #[test]
    fn the_master_is_the_leader_unless_another_node_serves_more() {
        for (nodes, leader, expected, why) in [
            (["rvc", "rvc", "rvc"], Some(2), Some(2), "the usual case"),
            (["rvc", "rvc", "rvc"], None, None, "an election"),
            (["rvc", "rvc", "rvc"], Some(3), None, "the leader was not asked yet"),
            (["rv", "rv", "rv"], Some(2), Some(2), "the Cache has no leader"),
            (["rv", "rvc", "rv"], Some(2), Some(1), "the leader is cut off from the Cache"),
            (["rvcd", "rvcs", "rv"], Some(2), Some(2), "the others are down or stopping"),
            (["rv", "rvc", ""], Some(2), Some(1), "the leader runs an earlier release"),
            (["vc", "rv", "vc"], Some(2), Some(1), "only one node has a Redis port"),
        ] {
            assert_eq!(master(nodes, leader, CACHE_LACK_MIN), expected, "{why}");
        }
        assert_eq!(master(["rv", "rvc", "rv"], Some(2), CACHE_LACK_MIN / 4), Some(2), "a report is late");
    }

    #[test]
    fn a_node_whose_port_is_closed_is_passed_over_for_one_whose_port_is_open() {
        for (nodes, expected, why) in [
            (["rvc+1-2", "rvc+0-2", "rvc+0+1"], 0, "the leader is behind a firewall"),
            (["rvc+1-2", "rvc-0-2", "rvc-0+1"], 1, "so is the first node"),
            (["rvc-1-2", "rvc-0-2", "rvc-0-1"], 2, "the firewall admits only clients"),
            (["rvc+1", "rvc+0", "rvc+0+1"], 2, "the leader is behind NAT, or is not probed"),
            (["rvc+1-2", "rvc+0+2", "rvc+0+1"], 2, "only one node cannot connect"),
            (["rvc+1-2", "rvcd+0+2", "rvc+0+1"], 0, "the node that could connect is down"),
            (["rvc-2", "rvc", "rvc+0"], 0, "a node of an earlier release probes none"),
            (["rvcs+1-2", "r+0-2", "rvc+0+1"], 2, "the nodes with open ports do not serve"),
            (["rv+1-2", "rv+0-2", "rvc+0+1"], 0, "the Value Store counts more than the Cache"),
            (["rvc+1+2", "rv-0+2", "rv-0+1"], 2, "only a node with a closed port has the Cache"),
        ] {
            assert_eq!(master(nodes, Some(2), UNREACHABLE_TIME_MIN), Some(expected), "{why}");
        }
        let nodes = ["rvc-1-2", "rvc-0-2", "rvc+0+1"];
        assert_eq!(master(nodes, Some(2), UNREACHABLE_TIME_MIN / 2), Some(2), "all ports close, and a report is late");
    }
}
