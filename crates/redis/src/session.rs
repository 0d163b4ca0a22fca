//! The state that a connection keeps between commands.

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
    /// The authenticated caller. `None` until the client has authenticated.
    pub(super) caller: Option<Arc<KnownCaller>>,
    pub(super) version: Version,
    /// The selected database: 0 is the Value Store, and 1 is the Cache.
    pub(super) database: Keyspace,
    pub(super) name: String,
    pub(super) library: Library,
    /// The commands queued since `MULTI`. `None` outside a transaction.
    pub(super) queue: Option<Queue>,
    pub(super) watched: Vec<Watched>,
    pub(super) meter: Meter,
}

/// The client library's name and version, from `CLIENT SETINFO`.
#[derive(Default)]
pub(super) struct Library {
    pub(super) name: String,
    pub(super) version: String,
}

/// A key under `WATCH`. `EXEC` runs only if the key still matches `seen`.
pub(super) struct Watched {
    pub(super) database: Keyspace,
    pub(super) key: Key,
    pub(super) seen: Seen,
}

/// The commands queued between `MULTI` and `EXEC`.
#[derive(Default)]
pub(super) struct Queue {
    pub(super) commands: Vec<Queued>,
    /// The size of the commands other than `DEL` and `UNLINK`.
    pub(super) others: Size,
    /// The size of the `DEL` and `UNLINK` commands, which have larger bounds.
    pub(super) deletes: Size,
    /// The memory reserved for the queued deletes. It counts as request bodies in flight.
    pub(super) reserved: Option<Reservation>,
    /// Whether a command failed to queue. `EXEC` then discards the whole transaction.
    pub(super) is_spoilt: bool,
}

/// The size of queued commands.
#[derive(Default)]
pub(super) struct Size {
    /// The number of commands, or for deletes the number of keys.
    pub(super) count: usize,
    pub(super) bytes: usize,
}

/// A command that is queued for `EXEC`.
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

    /// Resets the session to that of a new connection, for `RESET`. Keeps the id, the age and the client library's name
    /// and version.
    pub(super) fn reset(&mut self) {
        let library = std::mem::take(&mut self.library);
        *self = Self { began: self.began, library, ..Self::new(self.id, self.peer) };
    }

    /// Discards the queued commands and unwatches all keys.
    pub(super) fn end_transaction(&mut self) {
        self.queue = None;
        self.watched.clear();
    }

    /// Marks the open transaction, if any, as failed, so that `EXEC` discards it.
    pub(super) fn spoil_queue(&mut self) {
        if let Some(queue) = &mut self.queue {
            queue.is_spoilt = true;
        }
    }
}
