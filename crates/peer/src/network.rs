//! The traits between a node and its network. The simulator implements them in place of gRPC.

use std::{
    fmt,
    sync::{Arc, OnceLock},
    time::Duration,
};

use bytes::Bytes;
use consensus::transport::wire::{Frames, Refusal, Route, WireError};
use futures_util::{future::BoxFuture, stream::BoxStream};
use state::ids::NodeId;
use tokio::sync::watch;
use uuid::Uuid;

use super::{
    head::Token,
    message::{Ask, Told},
    tls::PeerTls,
    turned_away::TurnedAway,
};

/// The identity and credentials that a node sends with its requests.
#[derive(Clone, Debug)]
pub struct PeerOptions {
    /// The node.
    pub node: NodeId,
    /// The process id, chosen at random. `None` while the node is still looking for its cluster.
    pub process: Option<u64>,
    /// Its cluster, once it has one.
    pub cluster_id: Arc<OnceLock<Uuid>>,
    /// The cluster's token.
    pub token: Token,
    /// The certificates for mutual TLS.
    pub tls: PeerTls,
}

/// The credentials against which the listener checks incoming calls.
pub struct ServeOptions {
    /// The cluster's token.
    pub token: Token,
    /// The node's cluster, once it has one.
    pub cluster_id: Arc<OnceLock<Uuid>>,
    /// The certificates for mutual TLS.
    pub tls: PeerTls,
    /// Gets the callers that fail these checks.
    pub turned_away: Arc<TurnedAway>,
}

/// Carries messages between this node and the others: gRPC, or a simulated network.
pub trait Network: Send + Sync + 'static {
    /// Whether this node listens for peers. False on a single node.
    fn serves(&self) -> bool;
    /// Creates a client that sends requests with this identity.
    fn way(&self, options: PeerOptions) -> Arc<dyn Way>;
    /// Passes incoming messages to `inbound` until `stopping` becomes true or the listener fails. Must be called only
    /// once.
    fn serve(
        &self,
        options: ServeOptions,
        inbound: Arc<dyn Inbound>,
        stopping: watch::Receiver<bool>,
    ) -> BoxFuture<'static, anyhow::Result<()>>;
}

/// The client side of the network: an object-safe [`Wire`](consensus::transport::wire::Wire) for Raft messages, plus
/// other requests.
pub trait Way: fmt::Debug + Send + Sync + 'static {
    /// See [`Wire::call`](consensus::transport::wire::Wire::call).
    fn call<'a>(
        &'a self,
        address: &'a str,
        route: Route,
        message: Bytes,
        wait_max: Duration,
    ) -> BoxFuture<'a, Result<Bytes, WireError>>;
    /// See [`Wire::stream`](consensus::transport::wire::Wire::stream).
    fn stream<'a>(
        &'a self,
        address: &'a str,
        route: Route,
        frames: BoxStream<'static, Bytes>,
    ) -> BoxFuture<'a, Result<Frames, WireError>>;
    /// Sends a request to the node at `address` (`host:port`), with a timeout of `wait_max`.
    fn ask<'a>(&'a self, address: &'a str, ask: &'a Ask, wait_max: Duration) -> BoxFuture<'a, Result<Told, WireError>>;
    /// Reports that an unexpected node answers at `address`. The name is looked up again, and the connections are
    /// replaced as soon as it resolves to other addresses.
    fn doubt(&self, address: &str);
}

/// The sender of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sender {
    /// The node.
    pub node: NodeId,
    /// The sender's process id. Releases without handshakes do not send it.
    pub process: Option<u64>,
}

/// Handles the messages that arrive from peers. A node has one such handler.
pub trait Inbound: Send + Sync + 'static {
    /// A message for one of the Raft groups.
    fn group_call(&self, sender: Sender, route: Route, message: Bytes) -> BoxFuture<'_, Result<Bytes, Refusal>>;
    /// A stream for one of the Raft groups.
    fn group_stream(
        &self,
        sender: Sender,
        route: Route,
        frames: Frames,
    ) -> BoxFuture<'_, Result<BoxStream<'static, Bytes>, Refusal>>;
    /// Any other request.
    fn ask(&self, sender: Sender, ask: Ask) -> BoxFuture<'_, Result<Told, Refusal>>;
}
