//! Keeps this node connected to every other member.
//!
//! Followers normally talk only to the leader. When the leader dies they need each other at once, with no time for DNS
//! lookups. So every node periodically asks each member for its identity. This keeps the connections open, and detects
//! when a different node answers at a member's address.

use std::{collections::BTreeMap, time::Duration};

use consensus::{Group, Member, Rest};
use futures_util::future::join_all;
use peer::{
    Peers,
    message::{Ask, Told},
};
use storage::disk::DiskEngine;
use tokio::time::Instant;

/// The interval at which the task checks for new members.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The interval between two probes of one member. It must stay below a minute, after which idle connections are closed.
const PROBE_PAUSE: Duration = Duration::from_secs(5);
/// The timeout of a probe.
const PROBE_WAIT_MAX: Duration = Duration::from_secs(1);

/// Periodically asks each other member for its identity, to keep connections open and to detect replaced nodes.
pub(super) async fn run(values: Group<DiskEngine>, peers: Peers) {
    let mut asked: BTreeMap<String, Instant> = BTreeMap::new();
    let mut timer = values.scheduler().timer(POLL_INTERVAL);
    loop {
        asked.retain(|_, at| at.elapsed() < PROBE_PAUSE);
        let mut others = values.members().members;
        others.retain(|member| member.id != values.member() && !asked.contains_key(&member.peer.address));
        join_all(others.iter().map(|member| probe(&peers, member))).await;
        let now = Instant::now();
        asked.extend(others.into_iter().map(|member| (member.peer.address, now)));
        timer.wait(asked.values().min().map_or(Rest::UntilEvent, |at| Rest::Until(*at + PROBE_PAUSE))).await;
    }
}

async fn probe(peers: &Peers, member: &Member) {
    let address = &peers.address_of(member.id.node, &member.peer.address);
    if let Ok(Told::Identity(identity)) = peers.ask(address, &Ask::Identify, PROBE_WAIT_MAX).await
        && identity.node != member.id.node
    {
        tracing::debug!(address, expected = %member.id.node, found = %identity.node, "another node answers at a member's address");
        peers.way().doubt(address);
    }
}
