//! The statistics that `INFO` reports, kept separately for each scope.
//!
//! Each connection counts in its own [`Meter`] without locking, and adds the counts to its scope's totals whenever it
//! has sent replies. It adds them to the tenant's [statistics](service::stats) too, which also cover HTTP.

use std::{
    collections::HashMap,
    mem,
    sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError},
    time::Duration,
};

use commands::{Figures, Traffic, database_number};
use service::{AnyReader, Error, Service, admission::callers::KnownCaller, stats};
use state::{
    ids::{ScopeId, Store},
    query::Usage,
};
use tokio::time::Instant;

/// Above this number of scopes, the totals of scopes without a connection are dropped.
const SCOPES_KEPT: usize = 16_384;
/// In a database with at most this many keys, every `INFO` counts the expiring keys afresh.
const SMALL_KEYS_MAX: u64 = 1_000;
/// In a larger database, the mean expiry is that of one in this many expiring keys.
const SAMPLE_STEP: u64 = 64;
/// The time limit for counting expiring keys. A count that reaches it is reported incomplete.
const COUNT_TIME_MAX: Duration = Duration::from_millis(250);
/// A count of expiring keys is cached for this multiple of the time that it took, because `INFO` is not rate-limited.
const COUNT_REUSE_FACTOR: u32 = 20;
/// The number of expiring keys that are counted between two checks of the time limit.
const DEADLINES_PER_CHECK: u64 = 1_024;

fn add(sum: &mut Traffic, Traffic { commands, errors, hits, misses, input_bytes, output_bytes }: Traffic) {
    sum.commands += commands;
    sum.errors += errors;
    sum.hits += hits;
    sum.misses += misses;
    sum.input_bytes += input_bytes;
    sum.output_bytes += output_bytes;
}

/// Statistics on the keys of a database that have an expiry.
#[derive(Clone, Copy, Debug, Default)]
struct Expiring {
    keys: u64,
    /// The mean expiry time of these keys, in milliseconds of the store's time.
    mean_at_ms: u64,
}

/// The connection and traffic totals of one scope on this node.
#[derive(Clone, Copy, Debug, Default)]
struct Totals {
    connected: u64,
    /// Connections that wait in a blocking pop.
    blocked: u64,
    /// Connections that have authenticated, the closed ones included.
    connections: u64,
    traffic: Traffic,
    /// For each database: the last count of expiring keys, and until when it is cached.
    expiring: [(Expiring, Option<Instant>); 2],
}

/// The totals of all scopes.
#[derive(Default)]
pub(super) struct Statistics {
    scopes: Mutex<HashMap<ScopeId, Arc<Mutex<Totals>>>>,
    run_id: OnceLock<u64>,
}

impl Statistics {
    fn of(&self, scope: ScopeId) -> Arc<Mutex<Totals>> {
        let mut scopes = lock(&self.scopes);
        // Prune only when the map would have to grow, so that the cost is amortized.
        if scopes.len() >= scopes.capacity().max(SCOPES_KEPT) {
            scopes.retain(|_, totals| Arc::strong_count(totals) > 1);
        }
        scopes.entry(scope).or_default().clone()
    }

    /// As [`commands::Host::figures`].
    pub(super) fn figures(&self, service: &Service, scope: ScopeId, counts_expiring: bool) -> Result<Figures, Error> {
        let Totals { connected, blocked, connections, traffic, .. } = *lock(&self.of(scope));
        let (uptime, run_id) = (service.env.monotonic(), *self.run_id.get_or_init(|| service.env.random_u64()));
        let mut figures = Figures { run_id, uptime, connected, blocked, connections, traffic, ..Figures::default() };
        for (store, database) in [Store::Values, Store::Cache].into_iter().zip(&mut figures.databases) {
            let Some(reader) = service.local_reader(store) else { continue };
            Usage { bytes: database.bytes, keys: database.keys, .. } = reader.usage(scope)?;
            if let AnyReader::Cache(reader) = &reader {
                figures.evicted_keys = reader.evicted_keys(scope)?;
            }
            if counts_expiring && database.keys > 0 {
                let Expiring { keys, mean_at_ms } = self.expiring(&reader, (store, scope), database.keys)?;
                database.expiring_keys = keys;
                database.mean_ttl_ms = service.now_ms(store).map_or(0, |now_ms| mean_at_ms.saturating_sub(now_ms));
            }
        }
        Ok(figures)
    }

    /// Counts the expiring keys of a database that has `keys` keys in total. The state machine does not maintain this
    /// count, so this scans the expiry index.
    fn expiring(&self, reader: &AnyReader, (store, scope): (Store, ScopeId), keys: u64) -> Result<Expiring, Error> {
        if keys <= SMALL_KEYS_MAX {
            return count_expiring(reader, scope, 1, None);
        }
        let (totals, database, began) = (self.of(scope), usize::from(database_number(store)), Instant::now());
        {
            let (last, reuse_until) = &mut lock(&totals).expiring[database];
            if reuse_until.is_some_and(|until| began < until) {
                return Ok(Expiring { keys: last.keys.min(keys), ..*last });
            }
            // Other connections reuse the last count while this one is under way.
            *reuse_until = Some(began + COUNT_TIME_MAX);
        }
        let counted = fair::apart(|| count_expiring(reader, scope, SAMPLE_STEP, Some(began + COUNT_TIME_MAX)))?;
        lock(&totals).expiring[database] = (counted, Some(began + began.elapsed() * COUNT_REUSE_FACTOR));
        Ok(counted)
    }
}

fn count_expiring(reader: &AnyReader, scope: ScopeId, step: u64, until: Option<Instant>) -> Result<Expiring, Error> {
    let deadlines: Box<dyn Iterator<Item = _>> = match reader {
        AnyReader::Values(reader) => Box::new(reader.expiries(scope, step)?),
        AnyReader::Cache(reader) => Box::new(reader.expiries(scope, step)?),
    };
    let (mut keys, mut sum_ms) = (0_u64, 0_u128);
    for at_ms in deadlines {
        (keys, sum_ms) = (keys + 1, sum_ms + u128::from(at_ms?.unwrap_or(0)));
        if keys % DEADLINES_PER_CHECK == 0 && until.is_some_and(|until| Instant::now() >= until) {
            break;
        }
    }
    Ok(Expiring {
        keys,
        mean_at_ms: u64::try_from(sum_ms / u128::from(keys.div_ceil(step).max(1))).unwrap_or(u64::MAX),
    })
}

/// Counts the traffic of one connection.
#[derive(Default)]
pub(super) struct Meter {
    /// Traffic that is not in the scope's totals yet.
    pub(super) pending: Traffic,
    /// The totals of the connection's scope. `None` until the client has authenticated.
    totals: Option<(Arc<Mutex<Totals>>, Arc<stats::Meter>)>,
    /// When the newest commands arrived. The latency of a command lasts from then until its reply is sent.
    pub(super) received_at: Option<Instant>,
    /// Whether the commands came with one HTTP request, which is not counted as a connection.
    is_request: bool,
}

impl Meter {
    /// Attributes the connection and its further traffic to the caller's scope.
    pub(super) fn attach(&mut self, statistics: &Statistics, caller: &KnownCaller) {
        let totals = statistics.of(caller.scope());
        if self.totals.as_ref().is_some_and(|(before, _)| Arc::ptr_eq(before, &totals)) {
            return;
        }
        self.detach();
        let mut counts = lock(&self.totals.insert((totals, caller.meter.clone())).0);
        counts.connected += 1;
        counts.connections += 1;
    }

    /// Attributes the traffic of one HTTP request to the caller's scope.
    pub(super) fn attach_request(&mut self, statistics: &Statistics, caller: &KnownCaller) {
        (self.totals, self.is_request) = (Some((statistics.of(caller.scope()), caller.meter.clone())), true);
    }

    /// Counts the connection as blocked, until the result is dropped.
    pub(super) fn count_blocked(&self) -> Option<CountedBlocked> {
        let totals = self.totals.as_ref()?.0.clone();
        lock(&totals).blocked += 1;
        Some(CountedBlocked(totals))
    }

    fn detach(&mut self) {
        self.publish();
        if let Some((totals, _)) = self.totals.take().filter(|_| !self.is_request) {
            lock(&totals).connected -= 1;
        }
    }

    /// Adds the pending traffic to the scope's totals.
    pub(super) fn publish(&mut self) {
        if let Some((totals, tenant)) = &self.totals {
            let traffic = mem::take(&mut self.pending);
            let latency = self.received_at.map_or(Duration::ZERO, |at| at.elapsed());
            tenant.count_requests(traffic.commands, latency, traffic.input_bytes, traffic.output_bytes);
            tenant.count_lookups(traffic.hits, traffic.misses);
            add(&mut lock(totals).traffic, traffic);
        }
    }
}

/// One connection among the blocked ones.
pub(super) struct CountedBlocked(Arc<Mutex<Totals>>);

impl Drop for CountedBlocked {
    fn drop(&mut self) {
        lock(&self.0).blocked -= 1;
    }
}

impl Drop for Meter {
    fn drop(&mut self) {
        self.detach();
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
