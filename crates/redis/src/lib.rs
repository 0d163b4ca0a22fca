//! The Redis protocol front end: connections, pipelines, `MULTI` and subscriptions. What a command does is in the crate
//! [`commands`], and how it reaches the log in the crate [`executor`].
//!
//! 1. `connection` reads the commands that a client has pipelined over its `link`.
//! 2. `pipeline` executes them in order. It checks the caller, takes a rate-limit token, and submits each command on its route.
//! 3. `replies` buffers the replies until they are sent, and `recorder` counts the commands.
//! 4. `session` holds what lasts from one command to the next: the login, the database, `MULTI`, subscriptions and tracking.
//! 5. `dismissal` closes connections whose clients are better off elsewhere, and `relay` passes on those of a tenant that has
//!    moved.
//!
//! `oneshot` passes the commands that arrive over HTTP through a pipeline too.

// Proving that the futures are `Send` descends through the service into the types of Raft.
#![recursion_limit = "256"]

use std::sync::Arc;

use executor::Executor;
use fair::Threads;
use host::listen::{Connection, Protocol, Stream};
use sentinel::Roster;
use service::Service;

pub use self::{
    link::Collected,
    oneshot::{Commands, Executed},
};

mod connection;
mod dismissal;
mod inspect;
mod link;
mod oneshot;
mod pipeline;
mod recorder;
mod relay;
mod replies;
mod session;

/// The state that all Redis connections of a node share.
pub struct Redis {
    service: Arc<Service>,
    /// It commits the writes of HTTP too.
    pub executor: Arc<Executor>,
    /// The nodes that clients can go to. Sentinel shares it.
    pub roster: Arc<Roster>,
    options: Options,
    dismissals: dismissal::Dismissals,
    relay_targets: relay::Targets,
}

/// The settings of the Redis port.
#[derive(Clone, Copy, Debug, Default)]
pub struct Options {
    /// Whether the port uses TLS.
    pub has_tls: bool,
    /// Whether clients can ask a Sentinel for another node.
    pub has_sentinel: bool,
}

impl Redis {
    /// As [`Service::manage_memory`], with this node's interpreters.
    pub async fn manage_memory(&self) {
        self.service.manage_memory(|| commands::Host::caches(&*self.executor).shed()).await;
    }

    /// Creates the Redis front end for the node's stores. Until it is dropped, it also executes the commands that
    /// followers forward to this node, on `threads`.
    pub fn new(service: Arc<Service>, threads: Threads, options: Options) -> Arc<Self> {
        let (dismissals, relay_targets) = Default::default();
        let (executor, roster) = (Executor::new(service.clone(), threads), Roster::new(service.clone()));
        Arc::new(Self { service, executor, roster, options, dismissals, relay_targets })
    }

    /// The protocol of a listener for Redis clients.
    pub fn listener(self: &Arc<Self>) -> impl Protocol + use<> {
        Listener(self.clone())
    }

    /// Checks that each URL of a relay leads to its cluster.
    ///
    /// # Errors
    /// A sentence for the admin about the first URL that does not.
    pub async fn probe_relay(&self, relay: &state::moves::Relay) -> Result<(), String> {
        relay::probe(self, relay).await
    }
}

struct Listener(Arc<Redis>);

impl Protocol for Listener {
    async fn serve(&self, stream: impl Stream, connection: Connection) {
        connection::serve(&self.0, Box::new(stream), connection).await;
    }
}
