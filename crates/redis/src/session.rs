//! What a connection remembers between its commands.

use std::{net::SocketAddr, sync::Arc};

use resp::reply::Version;
use service::admission::{callers::KnownCaller, in_flight::Reservation};
use state::{ids::Keyspace, kv::Key};
use tokio::time::Instant;

use super::{commands::Command, statistics::Meter, store::Seen};

/// The state of one connection.
pub(super) struct Session {
    pub(super) id: u64,
    pub(super) peer: SocketAddr,
    pub(super) began: Instant,
    /// Who has authenticated.
    pub(super) caller: Option<Arc<KnownCaller>>,
    pub(super) version: Version,
    /// Database 0 is the Value Store, 1 the Cache.
    pub(super) database: Keyspace,
    pub(super) name: String,
    pub(super) library: Library,
    /// What `MULTI` has begun.
    pub(super) queue: Option<Queue>,
    pub(super) watched: Vec<Watched>,
    pub(super) meter: Meter,
}

/// What the client's library says of itself.
#[derive(Default)]
pub(super) struct Library {
    pub(super) name: String,
    pub(super) version: String,
}

/// A key that `EXEC` must find as it was.
pub(super) struct Watched {
    pub(super) database: Keyspace,
    pub(super) key: Key,
    pub(super) seen: Seen,
}

/// Commands that wait for `EXEC`.
#[derive(Default)]
pub(super) struct Queue {
    pub(super) commands: Vec<Queued>,
    /// The size of the commands other than `DEL` and `UNLINK`.
    pub(super) others: Size,
    /// The size of `DEL` and `UNLINK`, which have larger bounds.
    pub(super) deletes: Size,
    /// The memory of the deletes, counted as request bodies in flight.
    pub(super) reserved: Option<Reservation>,
    /// Whether a command could not be queued, so that `EXEC` does none.
    pub(super) is_spoilt: bool,
}

/// The size of queued commands.
#[derive(Default)]
pub(super) struct Size {
    /// Commands; of deletes, their keys.
    pub(super) count: usize,
    pub(super) bytes: usize,
}

/// A command that waits for `EXEC`.
pub(super) struct Queued {
    pub(super) command: &'static Command,
    pub(super) args: Vec<Vec<u8>>,
}

impl Session {
    pub(super) fn new(id: u64, peer: SocketAddr) -> Self {
        Self {
            id,
            peer,
            began: Instant::now(),
            caller: None,
            version: Version::default(),
            database: Keyspace::Values,
            name: String::new(),
            library: Library::default(),
            queue: None,
            watched: Vec::new(),
            meter: Meter::default(),
        }
    }

    /// As if the client had just connected, but for what its library says of itself.
    pub(super) fn reset(&mut self) {
        let library = std::mem::take(&mut self.library);
        *self = Self { began: self.began, library, ..Self::new(self.id, self.peer) };
    }

    /// Discards the queued commands and ends the watch.
    pub(super) fn end_transaction(&mut self) {
        self.queue = None;
        self.watched.clear();
    }

    /// A command that could not be queued spoils the transaction.
    pub(super) fn spoil_queue(&mut self) {
        if let Some(queue) = &mut self.queue {
            queue.is_spoilt = true;
        }
    }
}

/// The number that clients give to a store.
pub(super) fn database_number(keyspace: Keyspace) -> u8 {
    match keyspace {
        Keyspace::Values => 0,
        Keyspace::Cache => 1,
    }
}
