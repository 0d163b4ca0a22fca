//! Sends the cache group's Raft messages around a failed link.
//!
//! A restarted node can rejoin the generation only if the remaining members commit a membership change. If the link
//! between two of them is down, they have no quorum for that, and the generation would be dropped although a majority
//! has kept running. The restarted node may reach both, so it can carry their messages.
//!
//! 1. While a member knows of no quorum, and for [`DETOUR_TIME`] afterwards, it takes *detours*: it sends each vote
//!    request and heartbeat directly and through every other node, and takes the first response. Raft tolerates
//!    duplicates. Requests of clients take no detour.
//! 2. A stream of entries takes the path on which a probe is answered first.
//! 3. A node that receives a cache message for another node passes it on, once.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use arc_swap::ArcSwapOption;
use bytes::Bytes;
use consensus::{
    Group,
    transport::{
        message::{is_for_quorum, probe},
        wire::{Frames, Refusal, Route, Wire, WireError},
    },
    types::MemberId,
};
use futures_util::{
    StreamExt,
    stream::{BoxStream, FuturesUnordered},
};
use parking_lot::Mutex;
use peer::Peers;
use state::ids::NodeId;
use storage::disk::DiskEngine;
use timing::DETOUR_AFTER;
use tokio::time::{Instant, sleep};

use super::Cache;
use crate::timing::RENEWAL_WAIT_MAX;

/// How long detours continue after the quorum is back, and how long a stream keeps one. A membership change takes less.
const DETOUR_TIME: Duration = Duration::from_secs(5);
/// The timeout of the probe before a stream. It leaves time to open the stream within the sender's own timeout.
const PROBE_WAIT_MAX: Duration = Duration::from_millis(500);

/// The cache group's [`Wire`]. Clones share their state.
#[derive(Clone)]
pub(crate) struct Relay {
    /// The `values` group, whose members are the possible relays.
    values: Group<DiskEngine>,
    peers: Peers,
    /// This node's member. The reference is weak, because the member owns its wire.
    cache: Weak<ArcSwapOption<Cache>>,
    detours_until: Arc<Mutex<Instant>>,
}

impl Relay {
    pub(crate) fn new(values: Group<DiskEngine>, peers: Peers, cache: &Arc<ArcSwapOption<Cache>>) -> Self {
        Self { values, peers, cache: Arc::downgrade(cache), detours_until: Arc::new(Mutex::new(Instant::now())) }
    }

    /// If this node must pass a cache message on, returns the receiver's address and the route for the second hop.
    pub(crate) fn next_hop(&self, route: &Route) -> Option<(String, Route)> {
        // No cache member has incarnation 0, so that marks a message which has been relayed.
        let from = MemberId { node: self.values.member().node, incarnation: 0 };
        if route.to.node == from.node || route.from.incarnation == 0 {
            return None;
        }
        let (_, address) = self.other_nodes().find(|(node, _)| *node == route.to.node)?;
        Some((address, Route { from, ..route.clone() }))
    }

    /// Passes a request on to [`Relay::next_hop`].
    pub(crate) async fn pass_call(&self, (address, route): (String, Route), message: Bytes) -> Result<Bytes, Refusal> {
        // A refusal promises that nothing was done, which matters for any other request.
        if !is_for_quorum(&message) {
            return Err(Refusal(format!("the message is for member {}", route.to)));
        }
        self.peers.call(&address, route, message, RENEWAL_WAIT_MAX).await.map_err(|_| not_passed_on())
    }

    /// Passes a stream on to [`Relay::next_hop`].
    pub(crate) async fn pass_stream(
        &self,
        (address, route): (String, Route),
        frames: Frames,
    ) -> Result<BoxStream<'static, Bytes>, Refusal> {
        let responses = self.peers.stream(&address, route, until_broken(frames)).await;
        responses.map(until_broken).map_err(|_| not_passed_on())
    }

    /// The ids and addresses of all nodes but this one.
    fn other_nodes(&self) -> impl Iterator<Item = (NodeId, String)> {
        let others = self.values.members().members.into_iter().filter(|member| member.id != self.values.member());
        others.map(|member| (member.id.node, self.peers.address_of(member.id.node, &member.peer.address)))
    }

    fn takes_detours(&self) -> bool {
        let quorum_age = self.cache.upgrade().and_then(|cache| cache.load().as_ref()?.group.quorum_age());
        let (mut until, now) = (self.detours_until.lock(), Instant::now());
        if quorum_age.is_some_and(|age| age > DETOUR_AFTER) {
            *until = now + DETOUR_TIME;
        }
        now < *until
    }

    /// Sends a request on all paths. Returns the first response, with the address of its relay if it had one. If there is
    /// no response, the error is that of the direct path.
    async fn race(
        &self,
        address: &str,
        route: &Route,
        message: Bytes,
        wait_max: Duration,
    ) -> Result<(Option<String>, Bytes), WireError> {
        let relays = self.other_nodes().filter(|(node, _)| *node != route.to.node).map(|(_, relay)| Some(relay));
        let send = |path: Option<String>| {
            let (route, message) = (route.clone(), message.clone());
            async move {
                let response = match &path {
                    None => self.peers.call(address, route, message, wait_max).await,
                    Some(relay) => self.peers.way().call(relay, route, message, wait_max).await,
                };
                (path, response)
            }
        };
        let mut calls: FuturesUnordered<_> = [None].into_iter().chain(relays).map(send).collect();
        let mut direct_error = None;
        while let Some((path, response)) = calls.next().await {
            match response {
                Ok(response) => return Ok((path, response)),
                Err(error) if path.is_none() => direct_error = Some(error),
                Err(_) => {}
            }
        }
        Err(direct_error.expect("the direct call has ended without a response"))
    }
}

impl Wire for Relay {
    async fn call(&self, address: &str, route: Route, message: Bytes, wait_max: Duration) -> Result<Bytes, WireError> {
        if self.takes_detours() && is_for_quorum(&message) {
            return Ok(self.race(address, &route, message, wait_max).await?.1);
        }
        self.peers.call(address, route, message, wait_max).await
    }

    async fn stream(
        &self,
        address: &str,
        route: Route,
        frames: BoxStream<'static, Bytes>,
    ) -> Result<Frames, WireError> {
        if self.takes_detours()
            && let (Some(relay), _) = self.race(address, &route, probe(), PROBE_WAIT_MAX).await?
        {
            // The stream ends, so that the sender opens a new one and returns to the direct path.
            return Ok(self.peers.way().stream(&relay, route, frames).await?.take_until(sleep(DETOUR_TIME)).boxed());
        }
        self.peers.stream(address, route, frames).await
    }
}

/// The receiver's own reason is left out, because the sender would take it for this node's.
fn not_passed_on() -> Refusal {
    Refusal("the message is for another node, which does not answer this one either".to_owned())
}

fn until_broken(frames: Frames) -> BoxStream<'static, Bytes> {
    frames.scan((), |(), frame| std::future::ready(frame.ok())).boxed()
}
