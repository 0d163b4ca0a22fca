//! Redis clients: the keys of both stores, behind the commands of Redis.
//!
//! 1. [`connection`] reads the commands that a client has sent together, and sends their replies.
//! 2. [`pipeline`] carries them out in order. It checks the caller, takes a token of the rate limit, and says how long
//!    anything may wait.
//! 3. [`commands`] has a row for each command: its name, its arguments, and the function that carries it out.
//! 4. Such a function sees one consistent [view](views), and its writes are buffered in a
//!    [transaction](transaction). So a command on its own, all commands of an `EXEC` and a script are done alike.
//! 5. The writes are committed as one batch, under the condition that the keys that were read are unchanged. Otherwise the
//!    functions run again on a new view.
//!
//! [`session`] holds the state of a connection, and [`errors`] has the error replies.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use host::listen::{Connection, Protocol, Stream};
use service::Service;

mod commands;
mod connection;
mod cursors;
mod decimal;
mod errors;
mod glob;
mod integer;
mod key_locks;
mod pipeline;
mod script;
mod session;
mod statistics;
mod store;
mod time_budget;
mod transaction;
mod views;

/// How many scripts run at once on a node.
const SCRIPTS_AT_ONCE: usize = 4;

/// What all connections of Redis clients share.
pub struct Redis {
    service: Arc<Service>,
    cursors: cursors::Cursors,
    scripts: script::Scripts,
    statistics: statistics::Statistics,
    connections: AtomicU64,
}

impl Redis {
    /// A listener's protocol over the node's stores.
    pub fn new(service: Arc<Service>) -> Self {
        let scripts = script::Scripts::new(SCRIPTS_AT_ONCE);
        let statistics = statistics::Statistics::default();
        Self { service, cursors: cursors::Cursors::default(), scripts, statistics, connections: AtomicU64::new(0) }
    }

    /// What tells connections apart.
    fn next_id(&self) -> u64 {
        self.connections.fetch_add(1, Ordering::Relaxed) + 1
    }
}

impl Protocol for Redis {
    async fn serve(&self, stream: impl Stream, connection: Connection) {
        connection::serve(self, stream, connection).await;
    }
}
