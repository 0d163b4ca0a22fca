//! Answers as a Redis Sentinel, so that Redis clients find another node when theirs is lost. It runs no election.
//!
//! 1. `roster` asks the other nodes where and whether they serve Redis clients, and `probe` connects to their Redis ports.
//! 2. `master` derives the *master* from that and from Raft's leader.
//! 3. `events` announces each change of the master to the subscribers.
//! 4. `connection` serves a client, and `table` looks up its commands. `session` has those on its own state, and
//!    `replies` those on the cluster.
//! 5. `shard` shows the same master to the clients of Redis Cluster, also on a node without a Sentinel port.
//!
//! A Sentinel needs no password and tells only addresses. Every node serves every command, so a client that is told an outdated
//! master still gets correct replies.

use std::{sync::Arc, time::Duration};

use host::listen::{Connection, Protocol, Stream};
use service::Service;
use tokio::time::timeout;

pub use self::roster::Roster;
use self::{events::Events, places::Places};

mod connection;
mod events;
mod master;
mod places;
mod probe;
mod replies;
mod roster;
mod session;
mod table;
mod topology;

/// How long a stopping node waits to announce the next master.
const ANNOUNCEMENT_WAIT_MAX: Duration = Duration::from_secs(1);

/// The Sentinel of one node.
pub struct Sentinel {
    service: Arc<Service>,
    /// The service names, which all stand for the same master.
    names: Vec<String>,
    roster: Arc<Roster>,
    events: Events,
    places: Places,
}

impl Sentinel {
    /// A Sentinel for up to `connections_max` connections.
    pub fn new(roster: Arc<Roster>, names: Vec<String>, connections_max: usize) -> Arc<Self> {
        let (service, places) = (roster.service.clone(), Places::new(connections_max));
        roster.start();
        Arc::new(Self { service, names, roster, events: Events::default(), places })
    }

    /// Probes the other nodes, and announces the roster's changes. Never returns.
    pub async fn run(self: Arc<Self>) {
        let Self { service, names, roster, events, .. } = &*self;
        tokio::join!(roster.probe_others(), events.announce(service, roster, names));
    }

    /// Waits briefly until the master that was last announced is another node, if the cluster has one.
    pub async fn await_successor(&self) {
        let own = self.service.values().member().node;
        if self.service.values().members().voters.len() > 1 {
            // Without a successor there is nothing to announce.
            drop(timeout(ANNOUNCEMENT_WAIT_MAX, self.events.await_master_other_than(own)).await);
        }
    }

    /// The protocol of the Sentinel's listener.
    pub fn listener(self: &Arc<Self>) -> impl Protocol + use<> {
        Listener(self.clone())
    }
}

struct Listener(Arc<Sentinel>);

impl Protocol for Listener {
    async fn serve(&self, stream: impl Stream, connection: Connection) {
        if let Err(error) = connection::serve(&self.0, Box::new(stream), connection).await {
            tracing::debug!(%error, "sentinel connection ended");
        }
    }
}
