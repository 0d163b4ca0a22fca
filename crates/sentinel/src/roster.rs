//! What this node knows about the nodes of its cluster, and how it learns that.

use std::{collections::BTreeMap, mem, sync::Arc, time::Duration};

use futures_util::future::join_all;
use parking_lot::Mutex;
use peer::{
    message::{Ask, Presence, Told},
    names::{Names, SystemLookup},
};
use service::{
    Consistency, Service,
    findings::{Findings, OpenPorts},
};
use state::ids::{NodeId, ScopeId, Store};
use timing::{DOWN_AFTER, REQUEST_TIME_MAX};
use tokio::{sync::SetOnce, time::Instant};

use crate::{
    master::{Node, choose, pass_over},
    probe::{self, Port},
};

/// The pause between two questions to a node, and the time that it has for its answer.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const ANSWER_TIME_MAX: Duration = Duration::from_millis(500);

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

    /// The other nodes that serve Redis clients, beside the master.
    pub(crate) fn replicas(&self) -> impl Iterator<Item = &Node> {
        let master = self.master.as_ref().map(|master| &master.presence.advertised.resp);
        self.nodes.iter().filter(move |node| {
            node.presence.advertised.resp.is_some() && Some(&node.presence.advertised.resp) != master
        })
    }

    fn findings(&self) -> Option<Findings> {
        let own = self.nodes.iter().find(|node| node.presence.node == self.own)?;
        let warning = |address| {
            format!(
                "the other nodes cannot connect to its Redis port at {address}, so Sentinel passes it over as the master. Check the \
                 firewall and `resp_advertise`"
            )
        };
        Some(Findings {
            open_ports: own.open_ports.clone(),
            is_master_elsewhere: self
                .master
                .as_ref()
                .is_some_and(|it| it.presence.node != self.own && it.serves_both()),
            warning: own.presence.advertised.resp.as_ref().filter(|_| own.is_passed_over).map(warning),
        })
    }
}

/// Knows which nodes serve Redis clients, and which of them is the master.
pub struct Roster {
    pub(crate) service: Arc<Service>,
    state: Mutex<State>,
    /// Whether anybody needs it, and whether all members were asked since.
    is_started: SetOnce<()>,
    pub(crate) is_complete: SetOnce<()>,
}

#[derive(Default)]
struct State {
    others: BTreeMap<NodeId, Other>,
    /// Since when the leader cannot serve the Cache, while another node serves both stores.
    lacking_since: Option<Instant>,
    unreachable_since: BTreeMap<NodeId, Instant>,
}

/// Another member's last answers, and what this node's probes of its Redis port have shown.
struct Other {
    presence: Presence,
    answered_at: Instant,
    has_failed: bool,
    open_ports: OpenPorts,
    port: Port,
}

impl Other {
    fn new(node: NodeId) -> Self {
        let (open_ports, port) = Default::default();
        Self {
            presence: Presence { node, ..Presence::default() },
            answered_at: Instant::now(),
            has_failed: false,
            open_ports,
            port,
        }
    }
}

impl Roster {
    /// A roster that asks nobody until it is [started](Roster::start).
    pub fn new(service: Arc<Service>) -> Arc<Self> {
        Arc::new(Self { service, state: Mutex::default(), is_started: SetOnce::new(), is_complete: SetOnce::new() })
    }

    /// Lets it follow the cluster from now on.
    pub fn start(&self) {
        _ = self.is_started.set(());
    }

    /// Keeps asking the other members, and publishes the findings. Never returns.
    pub async fn poll_others(&self) {
        self.is_started.wait().await;
        let (peers, values) = (self.service.peer_service(), self.service.values());
        let (mut timer, mut was_unreachable) = (self.service.timer(POLL_INTERVAL), false);
        loop {
            let mut members = values.members().members;
            members.retain(|member| member.id.node != values.member().node);
            self.state.lock().others.retain(|node, _| members.iter().any(|member| member.id.node == *node));
            let asked = members.iter().map(async |member| {
                let told = peers.peers().ask(&peers.address_of(member), &Ask::Presence, ANSWER_TIME_MAX).await;
                let (node, others) = (member.id.node, &mut self.state.lock().others);
                let other = others.entry(node).or_insert_with(|| Other::new(node));
                other.has_failed = !matches!(told, Ok(Told::Presence(_)));
                if let Ok(Told::Presence(presence)) = told
                    && presence.node == node
                {
                    if presence.advertised.resp != other.presence.advertised.resp {
                        other.port = Port::default();
                    }
                    (other.presence, other.answered_at) = (presence, Instant::now());
                }
            });
            join_all(asked).await;
            _ = self.is_complete.set(());
            let findings = self.view().findings().unwrap_or_default();
            match (mem::replace(&mut was_unreachable, findings.warning.is_some()), &findings.warning) {
                (false, Some(warning)) => tracing::warn!("this node: {warning}"),
                (true, None) => tracing::info!("sentinel no longer passes this node over"),
                (false, None) | (true, Some(_)) => {}
            }
            self.service.note_findings(findings);
            timer.wait(self.service.rest_from_peers()).await;
        }
    }

    /// Keeps probing the other members' Redis ports, and collects the results of their probes. Never returns.
    ///
    /// Only a node that has just answered is probed, so neither a restart nor a partition closes a port.
    pub(crate) async fn probe_others(&self) {
        let (service, names) = (&self.service, Names::new(SystemLookup));
        let mut timer = service.timer(probe::INTERVAL);
        loop {
            let (answers, members) =
                (service.ask_open_ports(ANSWER_TIME_MAX).await, service.values().members().members);
            let probed = members.iter().map(async |member| {
                let node = member.id.node;
                let address = {
                    let others = &mut self.state.lock().others;
                    let other = others.get_mut(&node)?;
                    other.open_ports.clone_from(answers.get(&node)?);
                    other.presence.advertised.resp.clone().filter(|_| !other.presence.is_stopping)?
                };
                let has_connected = probe::connect(&names, &address).await?;
                let peer_address = service.peer_service().address_of(member);
                let [host, peer_host] =
                    [&address, &peer_address].map(|it| host::address::split(it).map(|(host, _)| host));
                self.state.lock().others.get_mut(&node)?.port.note(has_connected, host == peer_host);
                Some(())
            });
            join_all(probed).await;
            timer.wait(service.rest_from_peers()).await;
        }
    }

    /// The cluster as this node knows it now.
    pub(crate) fn view(&self) -> View {
        let (values, own) = (self.service.values(), self.service.peer_service().presence());
        let is_live = values.quorum_age().is_some_and(|age| age < DOWN_AFTER);
        let leader = values.status().leader.filter(|_| is_live).map(|leader| leader.node);
        let State { others, lacking_since, unreachable_since } = &mut *self.state.lock();
        let open_ports = others.iter().filter_map(|(node, other)| Some((*node, other.port.is_open?))).collect();
        let others = others.values().map(|other| Node {
            presence: other.presence.clone(),
            open_ports: other.open_ports.clone(),
            silence: other.answered_at.elapsed(),
            has_failed: other.has_failed,
            is_passed_over: false,
        });
        let own = own.map(|presence| Node { presence, open_ports, ..Node::default() });
        let mut nodes: Vec<_> = others.chain(own).collect();
        nodes.sort_by_key(|node| node.presence.node);
        pass_over(&mut nodes, unreachable_since, Instant::now());
        let master = choose(&nodes, leader, lacking_since, Instant::now()).cloned();
        View { own: values.member().node, nodes, master }
    }

    /// The cluster once its leader has answered. A client asks just after its master has died, and so waits for the next one.
    pub(crate) async fn confirmed_view(&self) -> View {
        // A read can also fail while the leader lives, so the view decides.
        self.reaches_leader().await;
        self.view()
    }

    pub(crate) async fn reaches_leader(&self) -> bool {
        let deadline = Instant::now() + REQUEST_TIME_MAX;
        self.service.reader(Store::Values, ScopeId::NOBODY, Consistency::Linearizable, deadline).await.is_ok()
    }
}
