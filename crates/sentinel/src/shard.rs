//! Shows the roster as the one shard of a Redis Cluster: the master has all slots, and the other nodes are its replicas.

use std::net::IpAddr;

use commands::cluster::{self, Shard};
use host::listen::Dialed;
use timing::{OUTAGE_PAUSE, OUTAGE_TIME_MAX};
use tokio::time::{sleep, timeout};

use crate::{
    Roster,
    master::Node,
    replies::{run_id, split},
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
        // The shard then has no master.
        drop(timeout(OUTAGE_TIME_MAX, found).await);
    }

    /// The shard, for a client that has connected to `dialed`.
    pub fn shard(&self, dialed: &Dialed, has_tls: bool) -> Shard {
        let view = self.view();
        let show = |node: &Node| {
            let (host, port) = split(&node.presence.advertised.resp);
            let is_wildcard = host.parse::<IpAddr>().is_ok_and(|ip| ip.is_unspecified());
            let host = is_wildcard.then(|| self.host_of(node, dialed)).flatten().unwrap_or_else(|| host.to_owned());
            let is_down = node.is_down() || node.is_passed_over;
            cluster::Node { id: run_id(node.presence.node), host, port, is_down }
        };
        let is_master = |node: &Node| view.master.as_ref().is_some_and(|it| it.presence.node == node.presence.node);
        let replicas = view.nodes.iter().filter(|node| node.presence.advertised.resp.is_some() && !is_master(node));
        Shard {
            master: view.master.as_ref().map(show),
            replicas: replicas.map(show).collect(),
            own_id: run_id(view.own),
            epoch: self.service.values().status().term,
            has_tls,
        }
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
