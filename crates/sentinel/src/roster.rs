//! What this node knows about the nodes of its cluster, and which of them is the master.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use futures_util::future::join_all;
use peer::message::{Ask, Presence, Told};
use service::{Consistency, Service};
use state::ids::{Keyspace, NodeId};
use tokio::time::{Instant, sleep};

/// The pause between two questions to a node, and the time that it has for its answer.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const ANSWER_TIME_MAX: Duration = Duration::from_millis(500);
/// A node that has not answered for this long is down, and a leader without a quorum for this long leads no more.
pub(crate) const DOWN_AFTER: Duration = Duration::from_millis(1_500);
/// The master is another node than the leader once the leader has been the worse choice for this long. When the whole Cache fails,
/// the nodes' reports differ for less.
const CACHE_LACK_MIN: Duration = Duration::from_secs(1);
/// How long a question about the master waits for an election. Some clients give up after a second.
const ELECTION_WAIT_MAX: Duration = Duration::from_millis(750);

/// A node, as it last described itself. One that never has, such as one of an earlier release, advertises nothing.
#[derive(Clone, Debug, Default)]
pub(crate) struct Node {
    pub(crate) presence: Presence,
    /// How long ago it answered.
    pub(crate) silence: Duration,
}

impl Node {
    pub(crate) fn is_down(&self) -> bool {
        self.silence >= DOWN_AFTER
    }

    fn serves_values(&self) -> bool {
        let Presence { advertised, serves_values, is_stopping, .. } = &self.presence;
        advertised.resp.is_some() && *serves_values && !is_stopping && !self.is_down()
    }

    fn serves_both(&self) -> bool {
        self.serves_values() && self.presence.serves_cache
    }
}

/// The cluster at one moment.
pub(crate) struct View {
    pub(crate) own: NodeId,
    /// The members that were asked so far, and this node, in the order of their ids.
    pub(crate) nodes: Vec<Node>,
    pub(crate) master: Option<Node>,
}

impl View {
    /// The other nodes that answer as Sentinels.
    pub(crate) fn sentinels(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter(|node| node.presence.node != self.own && node.presence.advertised.sentinel.is_some())
    }
}

pub(crate) struct Roster {
    service: Arc<Service>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Each other member's last answer, and its time.
    others: BTreeMap<NodeId, (Presence, Instant)>,
    /// Since when the leader cannot serve the Cache, while another node serves both stores.
    lacking_since: Option<Instant>,
}

impl Roster {
    pub(crate) fn new(service: Arc<Service>) -> Self {
        Self { service, state: Mutex::default() }
    }

    /// Keeps asking the other members. Never returns.
    pub(crate) async fn poll_others(&self) {
        let (peers, values) = (self.service.peer_service(), self.service.values());
        loop {
            let mut members = values.members().members;
            members.retain(|member| member.id.node != values.member().node);
            self.lock().others.retain(|node, _| members.iter().any(|member| member.id.node == *node));
            let asked = members.iter().map(async |member| {
                let told = peers.peers().ask(&peers.address_of(member), &Ask::Presence, ANSWER_TIME_MAX).await;
                let (node, others) = (member.id.node, &mut self.lock().others);
                match told {
                    Ok(Told::Presence(presence)) if presence.node == node => {
                        others.insert(node, (presence, Instant::now()));
                    }
                    Ok(_) | Err(_) => {
                        others.entry(node).or_insert((Presence { node, ..Presence::default() }, Instant::now()));
                    }
                }
            });
            join_all(asked).await;
            sleep(POLL_INTERVAL).await;
        }
    }

    /// The cluster as this node knows it now.
    pub(crate) fn view(&self) -> View {
        let (values, own) = (self.service.values(), self.service.peer_service().presence());
        let is_live = values.quorum_age().is_some_and(|age| age < DOWN_AFTER);
        let leader = values.status().leader.filter(|_| is_live).map(|leader| leader.node);
        let State { others, lacking_since } = &mut *self.lock();
        let others = others.values().map(|(presence, at)| Node { presence: presence.clone(), silence: at.elapsed() });
        let mut nodes: Vec<_> = others.chain(own.map(|presence| Node { presence, silence: Duration::ZERO })).collect();
        nodes.sort_by_key(|node| node.presence.node);
        let master = choose(&nodes, leader, lacking_since, Instant::now()).cloned();
        View { own: values.member().node, nodes, master }
    }

    /// The cluster once its leader has answered. A client asks just after its master has died, and so waits for the next one.
    pub(crate) async fn confirmed_view(&self) -> View {
        let deadline = Instant::now() + ELECTION_WAIT_MAX;
        // A read can also fail while the leader lives, so the view decides.
        drop(self.service.reader(Keyspace::Values, Consistency::Linearizable, deadline).await);
        self.view()
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The master is the leader, unless another node serves Redis clients better. Of several such nodes, all Sentinels take the first.
fn choose<'a>(
    nodes: &'a [Node],
    leader: Option<NodeId>,
    lacking_since: &mut Option<Instant>,
    now: Instant,
) -> Option<&'a Node> {
    let leader = nodes.iter().find(|node| Some(node.presence.node) == leader)?;
    let whole = nodes.iter().find(|node| node.serves_both());
    *lacking_since = (whole.is_some() && !leader.presence.serves_cache).then(|| lacking_since.unwrap_or(now));
    if leader.presence.advertised.resp.is_some() && lacking_since.is_none_or(|since| now < since + CACHE_LACK_MIN) {
        return Some(leader);
    }
    whole.or_else(|| nodes.iter().find(|node| node.serves_values()))
}

#[cfg(test)]
mod tests {
    use peer::message::Advertised;

    use super::*;

    /// Each node has letters for its Redis port, the stores that it serves, and whether it is stopping or down.
    fn master(nodes: [&str; 3], leader: Option<u64>, after: Duration) -> Option<u64> {
        let node = |(id, letters): (u64, &str)| Node {
            presence: Presence {
                node: NodeId(id),
                advertised: Advertised { resp: letters.contains('r').then(String::new), sentinel: None },
                serves_values: letters.contains('v'),
                serves_cache: letters.contains('c'),
                is_stopping: letters.contains('s'),
            },
            silence: if letters.contains('d') { DOWN_AFTER } else { Duration::ZERO },
        };
        let (nodes, mut since, now) = (Vec::from_iter((0..).zip(nodes).map(node)), None, Instant::now());
        choose(&nodes, leader.map(NodeId), &mut since, now);
        choose(&nodes, leader.map(NodeId), &mut since, now + after).map(|node| node.presence.node.0)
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
        assert_eq!(master(["rv", "rvc", "rv"], Some(2), POLL_INTERVAL), Some(2), "a report is late");
    }
}
