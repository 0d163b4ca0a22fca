//! What a node needs of its network, and what the network needs of a node.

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
};

/// What a node says of itself to the others.
#[derive(Clone, Debug)]
pub struct PeerOptions {
    /// The node.
    pub node: NodeId,
    /// Its process: a random number. None for a node that still looks for its cluster.
    pub process: Option<u64>,
    /// Its cluster, once it has one.
    pub cluster_id: Arc<OnceLock<Uuid>>,
    /// The cluster's token.
    pub token: Token,
    /// Mutual TLS, when configured.
    pub tls: Option<PeerTls>,
}

/// What the listener needs to know of its node.
pub struct ServeOptions {
    /// The cluster's token.
    pub token: Token,
    /// The node's cluster, once it has one.
    pub cluster_id: Arc<OnceLock<Uuid>>,
    /// Mutual TLS, when configured.
    pub tls: Option<PeerTls>,
}

/// Carries messages between a node and the others: gRPC, or what a simulator puts in its place.
pub trait Network: Send + Sync + 'static {
    /// Whether the others can reach this node; a single node has none.
    fn serves(&self) -> bool;
    /// The way to the others, for a node that says this of itself.
    fn way(&self, options: PeerOptions) -> Arc<dyn Way>;
    /// Receives what the others send until `stopping` says true, and fails when it cannot go on. Called once.
    fn serve(
        &self,
        options: ServeOptions,
        inbound: Arc<dyn Inbound>,
        stopping: watch::Receiver<bool>,
    ) -> BoxFuture<'static, anyhow::Result<()>>;
}

/// A node's way to the others: [`Wire`](consensus::transport::wire::Wire) as an object, and questions beside Raft's messages.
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
    /// Asks the node at `address` (`host:port`); the answer comes within `wait_max`.
    fn ask<'a>(&'a self, address: &'a str, ask: &'a Ask, wait_max: Duration) -> BoxFuture<'a, Result<Told, WireError>>;
    /// Notes that another node than the expected one answers at `address`. Its name is looked up again, and new
    /// connections are made as soon as it leads elsewhere.
    fn doubt(&self, address: &str);
}

/// Who sends a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sender {
    /// The node.
    pub node: NodeId,
    /// The random number of its process. None from releases whose processes do not introduce themselves.
    pub process: Option<u64>,
}

/// What a node does with what its peers send. One object for the whole node.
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
    /// A question for the node.
    fn ask(&self, sender: Sender, ask: Ask) -> BoxFuture<'_, Result<Told, Refusal>>;
}
