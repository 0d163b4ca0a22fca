//! The state that a connection keeps between commands.

use std::{net::SocketAddr, sync::Arc};

use resp::reply::Version;
use serde::{Deserialize, Serialize};
use service::admission::callers::KnownCaller;
use state::{ids::Keyspace, kv::Key};
use tokio::time::Instant;

use super::{pubsub::Subscriptions, statistics::Meter, store::Seen};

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
    pub(super) watched: Vec<Watched>,
    /// `None` while the connection has no subscription.
    pub(super) subscriptions: Option<Box<Subscriptions>>,
    /// The position of the connection's last message in the log of each database, or 0.
    pub(super) published: [u64; 2],
    pub(super) meter: Meter,
}

/// The client library's name and version, from `CLIENT SETINFO`.
#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct Library {
    pub(super) name: String,
    pub(super) version: String,
}

/// A key under `WATCH`. `EXEC` runs only if the key still matches `seen`.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Watched {
    pub(super) database: Keyspace,
    pub(super) key: Key,
    pub(super) seen: Seen,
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
            watched: Vec::new(),
            subscriptions: None,
            published: [0; 2],
            meter: Meter::default(),
        }
    }

    /// Resets the session to that of a new connection, for `RESET`. Keeps the id, the age, the client library's name
    /// and version, and the order of its messages.
    pub(super) fn reset(&mut self) {
        let library = std::mem::take(&mut self.library);
        *self = Self { began: self.began, library, published: self.published, ..Self::new(self.id, self.peer) };
    }
}
