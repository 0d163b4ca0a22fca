//! The Redis protocol front end: connections, pipelines, `MULTI` and subscriptions. What a command does is in the crate
//! [`commands`], and how it reaches the log in the crate [`executor`].
//!
//! 1. `connection` reads the commands that a client has pipelined, and sends their replies.
//! 2. `pipeline` executes the commands in order. It checks the caller, takes a rate-limit token, sets each command's
//!    deadline, and sends it on its route.
//! 3. `pubsub` serves subscribers.
//! 4. `dismissal` closes connections whose clients are better off elsewhere, and `relay` passes on those of a tenant that has
//!    moved.
//!
//! `oneshot` passes the commands that arrive over HTTP through a pipeline too. `session` holds the state of one connection.

// Proving that the futures are `Send` descends through the service into the types of Raft.
#![recursion_limit = "256"]

use std::sync::{Arc, atomic::AtomicU64};

use commands::Figures;
use executor::{Executor, PeerMessage, encode, encode_responses};
use futures_util::future::BoxFuture;
use host::listen::{Connection, Protocol, Stream, Threads};
use service::Service;
use state::ids::ScopeId;

mod connection;
mod dismissal;
#[cfg(test)]
mod format_tests;
mod link;
mod oneshot;
mod pipeline;
mod pubsub;
mod relay;
mod session;
mod statistics;
mod time_budget;

/// The state that all Redis connections of a node share.
pub struct Redis {
    service: Arc<Service>,
    executor: Arc<Executor>,
    clients: Arc<Clients>,
    options: Options,
    dismissals: dismissal::Dismissals,
    relay_targets: relay::Targets,
    /// When the log may warn of a refused `SELECT` again, in seconds of the node's uptime.
    select_warning_due_s: AtomicU64,
}

/// The settings of the Redis port.
#[derive(Clone, Copy, Debug, Default)]
pub struct Options {
    /// Whether a connection whose `SELECT` was refused may use no database.
    pub has_strict_select: bool,
    /// Whether the port uses TLS.
    pub has_tls: bool,
    /// Whether clients can ask a Sentinel for another node.
    pub has_sentinel: bool,
}

/// The subscriptions and the traffic of this node's clients.
struct Clients {
    service: Arc<Service>,
    hubs: pubsub::Hubs,
    statistics: statistics::Statistics,
}

impl Redis {
    /// Creates the Redis front end for the node's stores. Until it is dropped, it also executes the commands that
    /// followers forward to this node, on `threads`.
    pub fn new(service: Arc<Service>, threads: Threads, options: Options) -> Arc<Self> {
        let (hubs, statistics, dismissals, relay_targets, select_warning_due_s) = Default::default();
        let clients = Arc::new(Clients { service: service.clone(), hubs, statistics });
        let executor = Executor::new(service.clone(), clients.clone(), threads);
        let redis =
            Arc::new(Self { service, executor, clients, options, dismissals, relay_targets, select_warning_due_s });
        redis.service.peer_service().execute_with(Arc::<Self>::downgrade(&redis));
        redis.service.execute_with(Arc::<Self>::downgrade(&redis));
        redis
    }

    /// The protocol of a listener for Redis clients.
    pub fn listener(self: &Arc<Self>) -> impl Protocol + use<> {
        Listener(self.clone())
    }
}

impl executor::Clients for Clients {
    fn receivers(&self, scope: ScopeId, channel: &[u8]) -> usize {
        self.hubs.receivers(scope, channel)
    }

    fn figures(&self, scope: ScopeId, counts_expiring: bool) -> Result<Figures, service::Error> {
        self.statistics.figures(&self.service, scope, counts_expiring)
    }
}

impl node::peer_service::Executor for Redis {
    fn execute(self: Arc<Self>, bytes: Vec<u8>) -> BoxFuture<'static, Option<Vec<u8>>> {
        Box::pin(async move {
            let (message, trailer) = postcard::take_from_bytes::<PeerMessage<pubsub::Question>>(&bytes).ok()?;
            let trailer = postcard::from_bytes(trailer).ok();
            drop(bytes);
            Some(match message {
                PeerMessage::Execute(message) => encode_responses(&self.executor.receive(message, trailer).await),
                PeerMessage::Census(question) => encode(&question.answer(&self).await),
            })
        })
    }
}

struct Listener(Arc<Redis>);

impl Protocol for Listener {
    async fn serve(&self, stream: impl Stream, connection: Connection) {
        connection::serve(&self.0, Box::new(stream), connection).await;
    }
}
