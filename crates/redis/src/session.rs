//! The state that a connection keeps between commands.

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use commands::{
    Capacity, Database, Sizes,
    client_library::ClientLibrary,
    cluster::{self, Slots},
    tracking::Tracking,
};
use executor::{Error, Patience};
use host::listen::Dialed;
use pubsub::Subscriptions;
use resp::reply::Version;
use service::{
    Class, Service,
    admission::{addresses::Client, callers::KnownCaller, seat::Seat},
    journal::Connection,
    ledger::ScopeInFlight,
    stats::Meter,
};
use state::{
    ids::{ApiKeyId, Store},
    limits::Limit,
};
use tokio::{sync::watch, time::Instant};

pub(super) use self::{
    tracking::NEEDS_RESP3,
    transaction::{CHANGES_FUNCTIONS, Queue, Watch},
};
use crate::link::Account;

mod select;
mod tracking;
mod transaction;

/// The state of one connection.
pub(super) struct Session {
    /// The connection as `CLIENT LIST` shows it.
    pub(super) connection: Arc<Connection>,
    pub(super) peer: SocketAddr,
    pub(super) dialed: Dialed,
    /// The address for its rate limit.
    pub(super) client: Client,
    /// Whether the commands came with one HTTP request.
    pub(super) is_http: bool,
    pub(super) seat: Seat,
    /// Set if the connection comes from a relay. `peer` is then the relay's client.
    pub(super) relayed: Option<Relayed>,
    pub(super) began: Instant,
    /// The authenticated caller. `None` until the client has authenticated.
    pub(super) caller: Option<Arc<KnownCaller>>,
    /// Set by a login: its place among the tenant's connections, and the signal that dismisses it.
    pub(super) counted: Option<Counted>,
    pub(super) dismissal: Option<watch::Receiver<bool>>,
    /// Whether the client must connect again: it is better off at another node, or its database has changed.
    pub(super) is_sent_away: bool,
    pub(super) version: Version,
    pub(super) database: Database,
    /// Whether it may have written to the Cache, apart from the selected database.
    pub(super) has_used_cache: bool,
    /// Whether the last `SELECT` was refused. Some clients then go on as if it had succeeded.
    pub(crate) lacks_database: bool,
    /// For a cluster client: the slots of this node at its last listing, and when it last subscribed or got messages.
    pub(super) listed_slots: Option<Slots>,
    pub(super) notified_slots: Option<Slots>,
    /// Set by `CLIENT NO-TOUCH`.
    pub(super) is_no_touch: bool,
    pub(super) name: String,
    pub(super) library: ClientLibrary,
    pub(super) watched: Watch,
    /// The commands since `MULTI`, while a transaction is open.
    pub(super) queue: Option<Queue>,
    /// `None` while the connection has no subscription, and tracks no keys.
    pub(super) subscriptions: Option<Box<Subscriptions>>,
    /// Whether it stays in its hub without a subscription, because a `REDIRECT` has named it.
    pub(super) is_summoned: bool,
    pub(super) tracking: Option<Arc<Tracking>>,
    /// Set if the target of its `REDIRECT` is on another node.
    pub(super) route: Option<Arc<pubsub::Route>>,
    /// Whether the client caches the reply of this command or transaction, and what it has said about the next.
    pub(super) caches: bool,
    caches_next: Option<bool>,
    /// The position of the connection's last message in the log of each store, or 0.
    pub(super) published: [u64; 2],
    /// The memory for computing that an HTTP request holds for its parsed commands.
    pub(super) request_bytes: usize,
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

/// One connection in a gauge of its tenant, until it is dropped.
pub(super) struct Counted(pub(super) Arc<Meter>, fn(&Meter) -> &AtomicU64);

impl Counted {
    pub(super) fn new(caller: &KnownCaller, gauge: fn(&Meter) -> &AtomicU64) -> Self {
        gauge(&caller.meter).fetch_add(1, Relaxed);
        Self(caller.meter.clone(), gauge)
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.1(&self.0).fetch_sub(1, Relaxed);
    }
}

impl Session {
    pub(super) fn new(service: &Service, connection: Arc<Connection>, peer: SocketAddr) -> Self {
        Self {
            connection,
            peer,
            dialed: Dialed::default(),
            client: service.addresses.networks().client(peer.ip(), std::iter::empty),
            is_http: false,
            is_sent_away: false,
            seat: Seat::default(),
            relayed: None,
            began: Instant::now(),
            caller: None,
            counted: None,
            dismissal: None,
            version: Version::default(),
            database: Database::default(),
            has_used_cache: false,
            lacks_database: false,
            listed_slots: None,
            notified_slots: None,
            is_no_touch: false,
            name: String::new(),
            library: ClientLibrary::default(),
            watched: Watch::default(),
            queue: None,
            subscriptions: None,
            is_summoned: false,
            tracking: None,
            route: None,
            caches: false,
            caches_next: None,
            published: [0; 2],
            request_bytes: 0,
        }
    }

    /// `RESET`. Keeps the id, the age, the addresses, the seat, the client library's name and version, and the order of its messages.
    pub(super) fn reset(&mut self, service: &Service) {
        let new = Self::new(service, self.connection.clone(), self.peer);
        let Self { client, dialed, seat, relayed, began, dismissal, library, published, .. } =
            std::mem::replace(self, new);
        (self.client, self.seat, self.relayed, self.began) = (client, seat, relayed, began);
        (self.dismissal, self.library, self.published, self.dialed) = (dismissal, library, published, dialed);
    }

    /// The authenticated caller.
    pub(super) fn caller(&self) -> Result<&Arc<KnownCaller>, Error> {
        self.caller.as_ref().ok_or(Error::NoAuth)
    }

    /// Whether the client takes this node for a part of a Redis Cluster, and adds up what the nodes report.
    pub(super) fn is_cluster_client(&self) -> bool {
        !self.is_http && self.caller.as_ref().is_some_and(|known| cluster::is_shown(&known.caller.entity))
    }

    /// Checks the client's address, and that of its relay.
    pub(super) fn check_address(&self, service: &Service) -> Result<(), Error> {
        let networks = service.addresses.networks();
        self.relayed.map_or(Ok(()), |relayed| networks.admit(relayed.relay))?;
        Ok(networks.admit(self.client)?)
    }

    /// A connection from a relay serves one tenant.
    pub(super) fn may_serve(&self, caller: &KnownCaller) -> bool {
        self.relayed.is_none_or(|relayed| relayed.tenant == caller.caller.entity.id)
    }

    /// The sizes of the tenant's largest key and value.
    pub(super) fn sizes(&self, service: &Service) -> Sizes {
        let bytes_max = service.bounds.value_bytes_max;
        let of_node = Sizes { key_bytes_max: bytes_max, value_bytes_max: bytes_max };
        self.caller.as_ref().map_or(of_node, |known| Sizes::of(&known.caller.entity, bytes_max))
    }

    /// How much one transaction of the tenant may do.
    pub(super) fn capacity(&self, service: &Service) -> Capacity {
        Capacity::new(self.sizes(service), self.patience() != Patience::None)
    }

    /// The tenant's patience.
    pub(super) fn patience(&self) -> Patience {
        patience_of(self.caller.as_deref())
    }

    /// Where the client's early input is reserved, once it has logged in.
    pub(super) fn input_account<'a>(&'a self, service: &'a Service) -> Option<Account<'a>> {
        self.caller.as_ref().map(|known| (&service.in_flight.body_bytes, known.scope_in_flight()))
    }

    /// The class of the rate limit and of the metrics.
    pub(super) fn class(&self) -> Class {
        match self.database.store() {
            Store::Values => Class::Values,
            Store::Cache => Class::Cache,
        }
    }

    /// How long the connection waits for its tenant's share of the processors. No deadline applies to a subscriber's messages.
    pub(super) fn share_wait_max(&self, known: &KnownCaller) -> Duration {
        if self.subscriptions.is_some() && self.tracking.is_none() && !self.is_summoned {
            return Duration::MAX;
        }
        timing::REQUEST_TIME_MAX.max(Duration::from_millis(known.caller.entity.limits[Limit::PatienceMs]))
    }

    /// The tenant that is charged for the connection's memory.
    pub(super) fn scope_in_flight(&self) -> Option<&Arc<ScopeInFlight>> {
        self.caller.as_ref()?.scope_in_flight()
    }
}

pub(super) fn patience_of(caller: Option<&KnownCaller>) -> Patience {
    match caller.map_or(0, |known| known.caller.entity.limits[Limit::PatienceMs]) {
        0 => Patience::None,
        ms => Patience::Tenant(Duration::from_millis(ms)),
    }
}
