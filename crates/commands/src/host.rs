//! What commands need from their node beside the data.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use lua::{Digest, Interpreters};
use resp::Traffic;
use serde::{Deserialize, Serialize};
use state::{
    api_keys::Entity,
    collection::Kind,
    ids::{ScopeId, Store},
    kv::Key,
    query::Reader,
    space::Space,
};
use xxhash_rust::xxh3::xxh3_64;

use crate::{cursors::Cursors, error::Error, fair_cache::FairCache, libraries::Libraries, source::Source};

/// The node on which a command runs.
pub trait Host: Sync {
    /// The node's limit on keys and values. A tenant may have a [higher one](crate::Sizes).
    fn value_bytes_max(&self) -> usize;
    /// The cluster's feature level.
    fn feature_level(&self) -> u32;
    /// The wall clock, in milliseconds since the Unix epoch.
    fn unix_ms(&self) -> u64;
    /// The offset that converts a store's time to the wall clock's, in milliseconds. `None` if the store is not running.
    fn unix_offset_ms(&self, store: Store) -> Option<i64>;
    /// The state that commands keep on this node.
    fn caches(&self) -> &Caches;
    /// A tenant's libraries, as this node's replica has them.
    ///
    /// # Errors
    /// If the store is damaged.
    fn libraries(&self, scope: ScopeId) -> Result<Libraries, Error>;
    /// Records a read of a key of the Cache, for eviction.
    fn record_access(&self, scope: ScopeId, key: &Key);
    /// Whether a watcher on any node gets the values of this key.
    fn has_watcher(&self, store: Store, scope: ScopeId, key: &Key) -> bool;
    /// The number of subscriptions that match a channel.
    fn receivers(&self, tenant: &Entity, is_sharded: bool, channel: &[u8]) -> usize;
    /// The most connections that a tenant may have to this node.
    fn connections_max(&self, tenant: &Entity) -> u64;

    /// The most bytes of keys and values in the Cache, of all tenants together.
    fn cache_bytes_max(&self) -> u64;

    /// How many nodes have each acknowledged write of a store at least.
    fn quorum(&self, store: Store) -> usize;
    /// A tenant's figures on this node, for `INFO`. Counting the keys that expire may be slow.
    ///
    /// # Errors
    /// If a store is damaged.
    fn figures(&self, tenant: &Entity, counts_expiring: bool) -> Result<Figures, Error>;
    /// Enters the waiter into a wait queue, or renews its entry. Returns whether one of the key's `length` elements is
    /// for this waiter.
    fn is_next(&self, queue: QueueName<'_>, waiter: Waiter, length: u64) -> bool;
    /// Whether a blocked client may still come for one of the key's `length` elements.
    fn has_waiters(&self, queue: QueueName<'_>, length: u64) -> bool;
    /// Removes a waiter from a wait queue.
    fn leave(&self, queue: QueueName<'_>, ticket: Ticket);
}

/// The cursors, scripts, libraries and interpreters of a node, and its random numbers.
pub struct Caches {
    pub(crate) cursors: Cursors,
    pub(crate) scripts: FairCache<Digest, Source>,
    pub(crate) libraries: FairCache<(), Libraries>,
    pub(crate) interpreters: Interpreters,
    /// Starts at a random number, and counts the draws.
    draws: AtomicU64,
}

impl Caches {
    /// A tenant's libraries in this view of the Value Store.
    ///
    /// # Errors
    /// If the store is damaged.
    pub fn libraries<V: storage::View>(&self, scope: ScopeId, reader: &Reader<V>) -> Result<Libraries, Error> {
        Libraries::load(&self.libraries, scope, reader)
    }

    /// Empty caches, whose size follows from the node's memory for computing. All random numbers follow from `seed`.
    pub fn new(work_bytes_max: usize, seed: u64) -> Self {
        const TENANT_SCRIPTS_BYTES_MAX: usize = 32 << 20;
        let tenant_bytes_max = TENANT_SCRIPTS_BYTES_MAX.min(work_bytes_max / 8);
        let scripts = FairCache::new((work_bytes_max / 16).max(tenant_bytes_max), tenant_bytes_max);
        let (cursors, interpreters) = (Cursors::default(), Interpreters::new(work_bytes_max / 3));
        let libraries = FairCache::new((work_bytes_max / 32).max(2 * state::libraries::BYTES_MAX), usize::MAX);
        Self { cursors, scripts, libraries, interpreters, draws: seed.into() }
    }

    /// Frees the idle interpreters.
    pub fn shed(&self) {
        self.interpreters.clear();
    }

    /// A tenant's script.
    pub fn script(&self, scope: ScopeId, digest: Digest) -> Option<Source> {
        self.scripts.get(scope, digest)
    }

    /// Adds a script that is known to compile.
    pub fn add_script(&self, scope: ScopeId, source: &Source) {
        self.scripts.remember(scope, source.digest(), source.clone());
    }

    /// Forgets all scripts of a tenant.
    pub fn forget_scripts(&self, scope: ScopeId) {
        self.scripts.forget(scope);
    }

    /// A random number. Asking the operating system each time would slow short commands down.
    pub(crate) fn random(&self) -> u64 {
        xxh3_64(&self.draws.fetch_add(1, Ordering::Relaxed).to_le_bytes())
    }
}

/// Names the wait queue of the clients that are blocked on one key, for one type.
#[derive(Clone, Copy)]
pub struct QueueName<'a> {
    /// The key's scope.
    pub scope: ScopeId,
    /// The key's store.
    pub store: Store,
    /// The key's space.
    pub space: Space,
    /// The type that the clients pop from.
    pub kind: Kind,
    /// The key.
    pub key: &'a [u8],
    /// The consumer group, if the key holds a stream.
    pub group: &'a [u8],
}

/// When a blocked client arrived. The lower ticket is served first. The order of the fields is the peers' format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Ticket {
    /// The store's time, in milliseconds.
    pub since_ms: u64,
    /// Orders the arrivals at one node within a millisecond.
    pub number: u64,
    /// The client's node.
    pub node: u64,
}

/// A blocked client, as its attempts describe it. The order of the fields is the peers' format.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Waiter {
    /// Its position in every wait queue.
    pub ticket: Ticket,
    /// How long its queue entries are kept without a further attempt.
    pub wait_ms: u64,
    /// Whether it has waited already. A key of another type then counts as empty.
    pub has_waited: bool,
}

/// What `INFO` reports about one scope on one node.
#[derive(Clone, Debug, Default)]
pub struct Figures {
    /// Changes when the node restarts. StackExchange.Redis then sends its scripts again.
    pub run_id: u64,
    /// How long the node has run.
    pub uptime: Duration,
    /// The Redis port that the node advertises, or 0.
    pub port: u16,
    /// The time from which a command enters the slow log, and the most entries of that.
    pub slow_log: (Duration, usize),
    /// Whether the node's disk is full.
    pub is_disk_full: bool,
    /// The processor time that it has used.
    pub processor_time: Duration,
    /// The open connections.
    pub connected: u64,
    /// The connections that wait in a blocking pop.
    pub blocked: u64,
    /// The connections that have authenticated, the closed ones included.
    pub connections: u64,
    /// The logins that were refused for the limit on connections.
    pub rejected_connections: u64,
    /// Their traffic.
    pub traffic: Traffic,
    /// Their commands, input bytes and output bytes in a second, lately.
    pub rates: [f64; 3],
    /// The channels, patterns and sharded channels that have subscribers.
    pub channels: [usize; 3],
    /// The keys that have expired in both stores.
    pub expired_keys: u64,
    /// The keys that the Cache has evicted.
    pub evicted_keys: u64,
    /// The bytes that count against the quota of each store.
    pub used_bytes: [u64; 2],
    /// What the overhead of its rows adds to that in the Cache, once the Cache fills up.
    pub cache_overhead_bytes: u64,
    /// The keys in each store.
    pub keys: [u64; 2],
    /// The memory that its requests have reserved. The root key gets all uses of the node's memory, and its limits.
    pub memory: Vec<(String, u64)>,
    /// The databases that have keys, in order.
    pub databases: Vec<DatabaseFigures>,
}

/// What `INFO` reports about one database of a scope.
#[derive(Clone, Copy, Debug, Default)]
pub struct DatabaseFigures {
    /// Its number.
    pub number: u8,
    /// The number of keys.
    pub keys: u64,
    /// The number of keys that have an expiry.
    pub expiring_keys: u64,
    /// Their mean time to live.
    pub mean_ttl_ms: u64,
}
