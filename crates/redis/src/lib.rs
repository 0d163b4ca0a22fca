//! The Redis protocol front end: serves the keys of both stores through Redis commands.
//!
//! 1. `connection` reads the commands that a client has pipelined, and sends their replies.
//! 2. `pipeline` executes the commands in order. It checks the caller, takes a rate-limit token, and sets each
//!    command's deadline.
//! 3. `commands` holds the command table: each command's name, arguments and handler function.
//! 4. A handler reads one consistent view, and its writes are buffered in a `transaction`. A single command, the
//!    commands of an `EXEC`, and a script all run this way.
//! 5. Reads run on the node that received them, and single writes go straight into the log. The `executor` runs all
//!    other commands on the store's leader, and commits the transactions of many connections together.
//!
//! `collection` has the operations on hashes, sets, sorted sets and lists, and `lines` the order of blocked clients.
//! `oneshot` executes commands that arrive over HTTP. `pubsub` serves subscribers. `session` holds the state of one connection. `errors` defines the error replies.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use host::listen::{Connection, Protocol, Stream, Threads};
use service::{
    Service,
    admission::in_flight::{Reservation, ScopeInFlight},
};

mod collection;
mod commands;
mod connection;
mod cursors;
mod database;
mod decimal;
mod errors;
mod executor;
#[cfg(test)]
mod format_tests;
mod glob;
mod integer;
mod lines;
mod load;
mod oneshot;
mod pipeline;
mod pubsub;
mod session;
mod statistics;
mod store;
mod time_budget;
mod transaction;
mod views;
mod words;

/// Replies up to this size, in bytes, need no reservation. They count as part of the connection's fixed overhead.
const SMALL_REPLY_BYTES: usize = 64 * 1024;

/// The state that all Redis connections of a node share.
pub struct Redis {
    service: Arc<Service>,
    /// The threads that execute the commands of other nodes' clients.
    threads: Threads,
    queues: executor::Queues,
    hubs: pubsub::Hubs,
    cursors: cursors::Cursors,
    scripts: commands::script::Scripts,
    permits: load::Permits,
    lines: lines::Lines,
    statistics: statistics::Statistics,
    connections: AtomicU64,
}

impl Redis {
    /// Creates the Redis front end for the node's stores. Until it is dropped, it also executes the commands that
    /// followers forward to this node, on `threads`.
    pub fn new(service: Arc<Service>, threads: Threads) -> Arc<Self> {
        let redis = Arc::new(Self {
            scripts: commands::script::Scripts::new(service.env.random_u64()),
            service,
            threads,
            queues: executor::Queues::default(),
            hubs: pubsub::Hubs::default(),
            cursors: cursors::Cursors::default(),
            permits: load::Permits::default(),
            lines: lines::Lines::default(),
            statistics: statistics::Statistics::default(),
            connections: AtomicU64::new(0),
        });
        redis.service.peer_service().execute_with(Arc::<Self>::downgrade(&redis));
        redis.service.execute_with(Arc::<Self>::downgrade(&redis));
        redis
    }

    /// The protocol of a listener for Redis clients.
    pub fn listener(self: &Arc<Self>) -> impl Protocol + use<> {
        Listener(self.clone())
    }

    /// Allocates the id of a new connection, as `CLIENT ID` reports it.
    fn next_id(&self) -> u64 {
        self.connections.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// Counts a large reply as in flight, until the reservation is dropped.
    fn reserve_reply(
        &self,
        scope: Option<&Arc<ScopeInFlight>>,
        bytes: usize,
    ) -> Result<Option<Reservation>, errors::Error> {
        if bytes <= SMALL_REPLY_BYTES {
            return Ok(None);
        }
        let mut reserved = Reservation::new(&self.service.in_flight.answer_bytes, scope.cloned());
        reserved.add(bytes)?;
        Ok(Some(reserved))
    }
}

struct Listener(Arc<Redis>);

impl Protocol for Listener {
    async fn serve(&self, stream: impl Stream, connection: Connection) {
        connection::serve(&self.0, Box::new(stream), connection).await;
    }
}
