//! Keeps this node connected to every other member.
//!
//! Followers talk to their leader alone. When it dies they need each other at once, and must not have to look up names
//! first. So every node asks each member now and then who it is. That keeps the connections open, and shows when
//! another node answers at a member's address.

use std::{collections::BTreeMap, time::Duration};

use consensus::{Group, Member};
use futures_util::future::join_all;
use peer::{
    Peers,
    message::{Ask, Told},
};
use storage::disk::DiskEngine;
use tokio::time::{Instant, MissedTickBehavior, interval};

/// How often new members are looked for.
const LOOK: Duration = Duration::from_millis(100);
/// How often each one is asked. Connections that nobody uses are closed after a minute.
const PROBE_PAUSE: Duration = Duration::from_secs(5);
/// How long an answer may take.
const PROBE_WAIT_MAX: Duration = Duration::from_secs(1);

/// Asks the other members for as long as the task lives.
pub(super) async fn run(values: Group<DiskEngine>, peers: Peers) {
    let mut asked: BTreeMap<String, Instant> = BTreeMap::new();
    let mut looks = interval(LOOK);
    looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        looks.tick().await;
        asked.retain(|_, at| at.elapsed() < PROBE_PAUSE);
        let mut others = values.members().members;
        others.retain(|member| member.id != values.member() && !asked.contains_key(&member.peer.address));
        join_all(others.iter().map(|member| probe(&peers, member))).await;
        let now = Instant::now();
        asked.extend(others.into_iter().map(|member| (member.peer.address, now)));
    }
}

async fn probe(peers: &Peers, member: &Member) {
    let address = &peers.address_of(member.id.node, &member.peer.address);
    if let Ok(Told::Identity(identity)) = peers.ask(address, &Ask::Identify, PROBE_WAIT_MAX).await
        && identity.node != member.id.node
    {
        tracing::debug!(address, expected = %member.id.node, found = %identity.node, "another node answers at a member's address");
        peers.doubt(address);
    }
}
