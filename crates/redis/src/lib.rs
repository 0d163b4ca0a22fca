//! The Redis protocol front end: serves the keys of both stores through Redis commands.
//!
//! 1. `connection` reads the commands that a client has pipelined, and sends their replies.
//! 2. `pipeline` executes the commands in order. It checks the caller, takes a rate-limit token, and sets each
//!    command's deadline.
//! 3. `commands` holds the command table: each command's name, arguments and handler function.
//! 4. A handler reads one consistent view, and its writes are buffered in a transaction. A
//!    single command, the commands of an `EXEC`, and a script all run this way.
//! 5. `store` commits the buffered writes as one batch, on the condition that the data that was read is unchanged. If
//!    it has changed, the handlers run again on a new view.
//!
//! `session` holds the state of one connection. `errors` defines the error replies.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use host::listen::{Connection, Protocol, Stream};
use service::Service;

mod commands;
mod connection;
mod cursors;
mod database;
mod decimal;
mod errors;
mod glob;
mod integer;
mod key_locks;
mod pipeline;
mod session;
mod statistics;
mod store;
mod time_budget;
mod transaction;
mod views;

/// How many scripts run at once on a node.
const SCRIPTS_AT_ONCE: usize = 4;

/// The state that all Redis connections of a node share.
pub struct Redis {
    service: Arc<Service>,
    cursors: cursors::Cursors,
    scripts: commands::script::Scripts,
    statistics: statistics::Statistics,
    connections: AtomicU64,
}

impl Redis {
    /// Creates the Redis front end for the node's stores.
    pub fn new(service: Arc<Service>) -> Self {
        let scripts = commands::script::Scripts::new(SCRIPTS_AT_ONCE);
        let statistics = statistics::Statistics::default();
        Self { service, cursors: cursors::Cursors::default(), scripts, statistics, connections: AtomicU64::new(0) }
    }

    /// Allocates the id of a new connection, as `CLIENT ID` reports it.
    fn next_id(&self) -> u64 {
        self.connections.fetch_add(1, Ordering::Relaxed) + 1
    }
}

impl Protocol for Redis {
    async fn serve(&self, stream: impl Stream, connection: Connection) {
        connection::serve(self, stream, connection).await;
    }
}
