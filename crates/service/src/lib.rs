//! The operations of the service, and request admission. HTTP and Redis both use this crate, which depends on neither.
//!
//! 1. A protocol passes a request through [`admission`]. It then calls an operation with parsed types and a deadline.
//! 2. A write becomes one [`Command`](state::command::Command) for the Raft group of its store, and the
//!    [`Outcome`](state::outcome::Outcome) becomes the response.
//! 3. A read uses one view of the group's state. A linearizable read first waits until that state includes all
//!    previously acknowledged writes.
//! 4. A failure becomes one [`Error`], which says whether the request may have taken effect.

use std::{
    sync::{Arc, atomic::AtomicU64},
    time::Duration,
};

use arc_swap::{ArcSwap, ArcSwapOption};
use consensus::{Group, OnFollower, env::Env};
use node::{Node, cache_group::Cache, peer_service::PeerService};
use state::{
    ids::Store,
    kv::Key,
    outcome::Done,
    query::{Reader, Stored},
};
use storage::disk::DiskEngine;
use tokio::time::Instant;

use self::{
    admission::{addresses::AddressRules, callers::Callers},
    ledger::InFlight,
    metrics::Metrics,
    stats::Stats,
};

mod access_counts;
pub mod activity;
mod admin;
pub mod admission;
pub mod audit;
mod auto_quotas;
pub mod backups;
mod class;
mod clear;
pub mod databases;
mod error;
mod eviction;
pub mod findings;
mod grace;
pub mod history;
pub mod journal;
mod kept_view;
mod leader;
pub mod ledger;
mod memory;
mod messages;
pub mod metrics;
mod moves;
mod offsets;
mod read;
mod reclaim;
pub mod redaction;
mod relays;
mod resource;
mod slow;
pub mod stats;
mod streams;
mod throttle;
mod touch;
mod ttl;
pub mod watch;
mod write;

pub(crate) use access_counts::AccessedKeys;
pub use class::Class;
pub use error::Error;
pub use feed::AbsentKey;
pub use kept_view::KeptView;
pub use messages::Messages;
pub use moves::{Bookmark, NoChunk};
pub use offsets::Offsets;
pub use read::{AnyReader, BothStores, Consistency};
pub use streams::{Following, StreamSignal};
pub use ttl::Location;
pub use write::{WriteError, WriteRequest, Written};

/// The handles and settings for routing requests to the leader.
struct ClusterSide {
    peer_service: Arc<PeerService>,
    /// The leader's URL for clients. Empty while it is unknown.
    leader_url: Arc<ArcSwap<String>>,
    on_follower: OnFollower,
}

/// The bounds of one request.
#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    /// The largest key and the largest value, in bytes.
    pub value_bytes_max: usize,
    /// The timeout of the store operation of one request.
    pub request_time_max: Duration,
    /// The most connections of one listener.
    pub connections_max: usize,
}

/// The parts of a [`Service`] that depend on the settings.
pub struct Options {
    /// Time and randomness.
    pub env: Arc<dyn Env>,
    /// The accepted forms of the root key; at least one.
    pub root_keys: Vec<String>,
    /// The databases of the root key, as in a tenant's record.
    pub root_layout: Option<state::databases::Layout>,
    /// The rules for clients' addresses.
    pub addresses: AddressRules,
    /// The bounds of all requests together.
    pub in_flight: InFlight,
    /// The bounds of one request.
    pub bounds: Bounds,
    /// The node's metrics.
    pub metrics: Metrics,
    /// How many processors the tenants share.
    pub processors: usize,
    /// Whether a follower forwards a tenant's write or redirects the client.
    pub on_follower: OnFollower,
    /// A request that takes this long enters the slow log.
    pub slow_time: Duration,
}

/// Both Raft groups, the operations on them, and the state of admission control.
pub struct Service {
    /// Time and randomness.
    pub env: Arc<dyn Env>,
    /// Checks API keys.
    pub callers: Callers,
    /// Checks clients' addresses.
    pub addresses: AddressRules,
    /// The bounds of all requests together.
    pub in_flight: InFlight,
    /// The bounds of one request.
    pub bounds: Bounds,
    /// The node's metrics.
    pub metrics: Metrics,
    /// The cluster's id.
    pub cluster_id: uuid::Uuid,
    volume: Arc<storage::volume::Volume>,
    /// [`Options::slow_time`] in nanoseconds.
    pub slow_ns: u64,
    /// It starts at a random number, which keeps the ids of different nodes and processes apart.
    next_connection_id: AtomicU64,
    values: Group<DiskEngine>,
    /// The running cache group, if any. The node replaces it when a new generation begins.
    cache: Arc<ArcSwapOption<Cache>>,
    cluster: ClusterSide,
    /// The tenants' statistics.
    pub stats: Arc<Stats>,
    accessed: AccessedKeys,
    invalid_keys: throttle::Throttle,
    reclaimer: reclaim::Reclaimer,
    /// The largest command that fits every member's budget of memory, or 0 if none has one.
    command_bytes_max: AtomicU64,
    signals: streams::Signals,
    kept_views: kept_view::KeptViews,
    lost_touch: touch::LostTouch,
    findings: ArcSwapOption<findings::Findings>,
    watches: watch::WatchCounts,
}

impl Service {
    /// The service of a running node.
    pub fn new(node: &Node, options: Options) -> Self {
        let Options {
            env,
            root_keys,
            root_layout,
            addresses,
            in_flight,
            bounds,
            metrics,
            processors,
            on_follower,
            slow_time,
        } = options;
        let stats = Arc::new(Stats::new(env.boottime(), env.unix_ms()).with_processors(processors));
        stats.charge_applying(node.values());
        Self {
            callers: Callers::new(env.clone(), &root_keys, root_layout, node, stats.clone()),
            stats,
            slow_ns: slow_time.as_nanos().try_into().unwrap_or(u64::MAX),
            next_connection_id: (1 + (env.random_u64() >> 24)).into(),
            env,
            addresses,
            in_flight,
            bounds,
            metrics,
            cluster_id: node.cluster_id(),
            values: node.values().clone(),
            cache: node.cache(),
            volume: node.volume().clone(),
            cluster: ClusterSide { peer_service: node.peer_service(), leader_url: node.leader_url(), on_follower },
            accessed: AccessedKeys::default(),
            invalid_keys: throttle::Throttle::default(),
            reclaimer: reclaim::Reclaimer::default(),
            command_bytes_max: AtomicU64::new(0),
            signals: streams::Signals::default(),
            kept_views: kept_view::KeptViews::default(),
            lost_touch: touch::LostTouch::default(),
            findings: ArcSwapOption::empty(),
            watches: watch::WatchCounts::default(),
        }
    }

    /// Fails unless this process is a voter in the cache group. The readiness probe checks this, and rolling restarts
    /// rely on it: until this node votes, stopping another node could cost the Cache its majority.
    pub fn check_cache_vote(&self) -> Result<(), Error> {
        let cache = self.cache().ok_or(Error::NoLeader)?;
        let votes = cache.group.members().voters.contains(&cache.group.member());
        if votes { Ok(()) } else { Err(Error::NoLeader) }
    }

    /// The index of the `values` log that this node has applied. A later check of a caller sees all changes of API keys and
    /// limits up to this index.
    fn control_index(&self) -> u64 {
        self.values.status().applied_index
    }

    /// The handle for this node's requests to the cluster.
    pub fn peer_service(&self) -> &PeerService {
        &self.cluster.peer_service
    }

    /// The Raft group of the Value Store, which also holds API keys and limits.
    pub fn values(&self) -> &Group<DiskEngine> {
        &self.values
    }

    /// The running cache group.
    pub fn cache(&self) -> Option<Arc<Cache>> {
        self.cache.load_full()
    }
}

/// Turns a failed rights check into [`Error::NotPermitted`].
pub fn permit(is_allowed: bool) -> Result<(), Error> {
    if is_allowed { Ok(()) } else { Err(Error::NotPermitted) }
}

fn unexpected(done: &Done) -> Error {
    Error::Internal(format!("a command was answered with {done:?}"))
}
