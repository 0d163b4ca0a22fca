//! The state that a connection keeps between commands.

use std::{net::SocketAddr, sync::Arc};

use commands::{Watched, connection::Tracking};
use resp::reply::Version;
use service::{
    admission::{addresses::Client, callers::KnownCaller},
    journal::Connection,
    ledger::{Held, ScopeInFlight},
};
use state::ids::{ApiKeyId, Store};
use tokio::time::Instant;

use super::{pubsub::Subscriptions, statistics::Meter};

/// The state of one connection.
pub(super) struct Session {
    /// The connection as `CLIENT LIST` shows it.
    pub(super) connection: Arc<Connection>,
    pub(super) peer: SocketAddr,
    /// Set if the connection comes from a relay. `peer` is then the relay's client.
    pub(super) relayed: Option<Relayed>,
    pub(super) began: Instant,
    /// The authenticated caller. `None` until the client has authenticated.
    pub(super) caller: Option<Arc<KnownCaller>>,
    pub(super) version: Version,
    /// The selected database: 0 is the Value Store, and 1 is the Cache.
    pub(super) database: Store,
    /// Whether the last `SELECT` was refused. Some clients then go on as if it had succeeded.
    pub(super) lacks_database: bool,
    pub(super) name: String,
    pub(super) library: Library,
    pub(super) watched: Watch,
    /// `None` while the connection has no subscription, and tracks no keys.
    pub(super) subscriptions: Option<Box<Subscriptions>>,
    pub(super) tracking: Option<Tracking>,
    /// Whether the client caches the reply of this command or transaction, and what it has said about the next.
    pub(super) caches: bool,
    pub(super) caches_next: Option<bool>,
    /// The position of the connection's last message in the log of each database, or 0.
    pub(super) published: [u64; 2],
    /// The memory for computing that an HTTP request holds for its parsed commands.
    pub(super) request_bytes: usize,
    pub(super) meter: Meter,
}

/// What a relay has said about its connection.
#[derive(Clone, Copy)]
pub(super) struct Relayed {
    pub(super) tenant: ApiKeyId,
    /// The address of the last relay.
    pub(super) relay: Client,
    /// How many relays the connection has passed.
    pub(super) hops: u8,
}

/// The keys under `WATCH`, and their memory.
#[derive(Default)]
pub(super) struct Watch {
    pub(super) keys: Vec<Watched>,
    pub(super) held: Held,
}

/// The client library's name and version, from `CLIENT SETINFO`.
#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct Library {
    pub(super) name: String,
    pub(super) version: String,
}

impl Session {
    pub(super) fn new(connection: Arc<Connection>, peer: SocketAddr) -> Self {
        Self {
            connection,
            peer,
            relayed: None,
            began: Instant::now(),
            caller: None,
            version: Version::default(),
            database: Store::Values,
            lacks_database: false,
            name: String::new(),
            library: Library::default(),

            watched: Watch::default(),
            subscriptions: None,
            tracking: None,
            caches: false,
            caches_next: None,
            published: [0; 2],
            request_bytes: 0,
            meter: Meter::default(),
        }
    }

    /// Resets the session to that of a new connection, for `RESET`. Keeps the id, the age, the relay, the client library's name
    /// and version, and the order of its messages.
    pub(super) fn reset(&mut self) {
        let library = std::mem::take(&mut self.library);
        let Self { relayed, began, published, .. } = *self;
        *self = Self { relayed, began, library, published, ..Self::new(self.connection.clone(), self.peer) };
    }

    /// The tenant that is charged for the connection's memory.
    pub(super) fn scope_in_flight(&self) -> Option<&Arc<ScopeInFlight>> {
        self.caller.as_ref()?.scope_in_flight()
    }

    /// The number by which `HELLO` names the protocol.
    pub(super) fn protocol(&self) -> i64 {
        match self.version {
            Version::Resp2 => 2,
            Version::Resp3 => 3,
        }
    }
}
