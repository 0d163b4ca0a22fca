//! Shows the roster as a Redis Cluster. Each node that serves has one of the last slots, and the master has all others.
//!
//! Nodes of the last release list all keys, whatever their slots. So below feature level 11 the other nodes are the master's replicas.

use std::net::IpAddr;

use commands::cluster::{self, Slots, Topology};
use host::listen::Dialed;
use resp::slot::SLOTS;
use state::feature::Feature;
use timing::{OUTAGE_PAUSE, OUTAGE_TIME_MAX};
use tokio::time::{sleep, timeout};

use crate::{
    Roster,
    master::Node,
    replies::{run_id, split},
    roster::View,
};

impl Roster {
    /// Waits for a master that answers, at most through a short outage. A client asks for it just after the last one has died, and
    /// some give up after a few answers that name none.
    pub async fn await_master(&self) {
        self.start();
        let found = async {
            self.is_complete.wait().await;
            while !(self.reaches_leader().await && self.view().master.is_some()) {
                sleep(OUTAGE_PAUSE).await;
            }
        };
        // The topology then has no master.
        drop(timeout(OUTAGE_TIME_MAX, found).await);
    }

    /// The slots of this node, or `None` while it knows no master.
    pub fn own_slots(&self) -> Option<Slots> {
        let view = Some(self.view()).filter(|view| view.master.is_some() && self.is_complete.initialized())?;
        Some(
            self.slots(&view)
                .into_iter()
                .find(|(node, _)| node.presence.node == view.own)
                .map(|it| it.1)
                .unwrap_or_default(),
        )
    }

    /// The nodes that serve Redis clients, each with its slots. The master comes first.
    fn slots<'v>(&self, view: &'v View) -> Vec<(&'v Node, Slots)> {
        let has_masters = view.master.is_some() && self.service.peer_service().has(Feature::Subscriptions);
        let is_main = |node: &Node| view.master.as_ref().is_some_and(|it| it.presence.node == node.presence.node);
        // A node keeps its slot while others fail and return.
        let others = view
            .nodes
            .iter()
            .zip((0..SLOTS).rev())
            .filter(|(node, _)| node.presence.advertised.resp.is_some() && !is_main(node));
        let others: Vec<_> =
            others.map(|(node, slot)| (node, (has_masters && node.may_have_slots()).then_some(slot))).collect();
        let main = view.master.iter().map(|node| (node, Slots::all_but(others.iter().filter_map(|(_, slot)| *slot))));
        main.chain(others.iter().map(|(node, slot)| (*node, slot.map(Slots::one).unwrap_or_default()))).collect()
    }

    /// The topology, for a client that has connected to `dialed`.
    pub fn topology(&self, dialed: &Dialed, has_tls: bool) -> Topology {
        let view = self.view();
        let show = |(node, slots): (&Node, Slots)| {
            let (host, port) = split(&node.presence.advertised.resp);
            let is_wildcard = host.parse::<IpAddr>().is_ok_and(|ip| ip.is_unspecified());
            let host = is_wildcard.then(|| self.host_of(node, dialed)).flatten().unwrap_or_else(|| host.to_owned());
            let is_down = node.is_down() || node.is_passed_over;
            cluster::Node { id: run_id(node.presence.node), host, port, is_down, slots }
        };
        let nodes = self.slots(&view).into_iter().map(show).collect();
        Topology { nodes, own_id: run_id(view.own), epoch: self.service.values().status().term, has_tls }
    }

    /// The host of a node that listens on all its addresses. Several nodes must give the same answer, so they take the hosts at which
    /// they reach each other.
    fn host_of(&self, node: &Node, Dialed { address, name }: &Dialed) -> Option<String> {
        let members = self.service.values().members().members;
        if members.len() == 1 {
            return name.as_deref().map(str::to_owned).or(address.map(|it| it.ip().to_canonical().to_string()));
        }
        let member = members.iter().find(|member| member.id.node == node.presence.node)?;
        Some(host::address::split(&self.service.peer_service().address_of(member))?.0.to_owned())
    }
}
