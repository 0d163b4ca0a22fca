//! The figures that `INFO` reports about one scope on this node.

use std::{collections::HashMap, sync::atomic::Ordering::Relaxed, time::Duration};

use commands::{DatabaseFigures, Figures};
use parking_lot::Mutex;
use resp::Traffic;
use service::{AnyReader, Error, Service};
use state::{
    api_keys::Entity,
    ids::{ScopeId, Store},
    limits::Limit,
    space::Space,
};
use tokio::time::Instant;

/// In a store with at most this many keys, every `INFO` counts the expiring keys afresh.
const SMALL_KEYS_MAX: u64 = 1_000;
/// In a larger store, the mean expiry is that of one in this many expiring keys.
const SAMPLE_STEP: u64 = 64;
/// The time limit for counting expiring keys. A count that reaches it is reported incomplete.
const COUNT_TIME_MAX: Duration = Duration::from_millis(250);
/// A count of expiring keys is cached for this multiple of the time that it took, because `INFO` is not rate-limited.
const COUNT_REUSE_FACTOR: u32 = 20;
/// The number of expiring keys that are counted between two checks of the time limit.
const DEADLINES_PER_CHECK: u64 = 1_024;

/// The keys that have an expiry, by their space.
type Expiring = HashMap<Space, Expiries>;

#[derive(Clone, Copy, Debug, Default)]
struct Expiries {
    keys: u64,
    /// The number and the sum of those times that were looked up, in milliseconds of the store's time.
    samples: u64,
    sum_ms: u128,
}

/// What a node keeps for `INFO`.
pub(crate) struct Info {
    pub(crate) run_id: u64,
    /// The last counts of expiring keys in large stores, and until when each is cached.
    counts: Mutex<HashMap<(Store, ScopeId), (Expiring, Instant)>>,
}

impl Info {
    pub(crate) fn new(run_id: u64) -> Self {
        Self { run_id, counts: Mutex::default() }
    }

    /// As [`commands::Host::figures`].
    pub(crate) fn figures(&self, service: &Service, tenant: &Entity, counts_expiring: bool) -> Result<Figures, Error> {
        let scope = tenant.scope;
        let (meter, uptime) = (service.stats.meter(scope), service.env.monotonic());
        let redis = &meter.redis;
        let [connected, blocked, connections] =
            [&redis.connected, &redis.blocked, &redis.connections].map(|it| it.load(Relaxed));
        let [commands, errors, hits, misses, input_bytes, output_bytes] =
            redis.traffic.each().map(|it| it.load(Relaxed));
        let (run_id, traffic) = (self.run_id, Traffic { commands, errors, hits, misses, input_bytes, output_bytes });
        let mut figures = Figures { run_id, uptime, connected, blocked, connections, traffic, ..Figures::default() };
        if scope == ScopeId::ROOT {
            let node = service.memory();
            figures.memory.extend(node.used.into_iter().map(|(name, bytes)| (format!("used_{name}"), bytes)));
            figures.memory.extend(node.limits.into_iter().map(|(name, bytes)| (format!("limit_{name}"), bytes)));
        } else {
            figures.memory.push(("used_requests".to_owned(), meter.in_flight.memory_bytes() as u64));
        }
        figures.rejected_connections = redis.rejected_connections.load(Relaxed);
        (figures.processor_time, figures.is_disk_full) = (meter.share.used(), service.values().is_disk_full());
        figures.rates = redis.rates.lock().at(uptime, [commands, input_bytes, output_bytes]);
        figures.slow_log = (Duration::from_nanos(service.slow_ns), service::journal::ENTRIES_MAX);
        let address = service.peer_service().presence().and_then(|presence| presence.advertised.resp);
        figures.port = address.and_then(|address| Some(host::address::split(&address)?.1)).unwrap_or(0);
        for store in [Store::Values, Store::Cache] {
            let Some(reader) = service.local_reader(store) else { continue };
            let usage = reader.usage(scope)?;
            (figures.used_bytes[store as usize], figures.keys[store as usize]) = (usage.bytes, usage.keys);
            figures.expired_keys += match &reader {
                AnyReader::Values(reader) => reader.expired_keys(scope)?,
                AnyReader::Cache(reader) => reader.expired_keys(scope)?,
            };
            if let AnyReader::Cache(reader) = &reader {
                figures.evicted_keys = reader.evicted_keys(scope)?;
                let quota_bytes =
                    tenant.limits[Limit::BytesInMemory].min(service.capacity().map_or(u64::MAX, |it| it.cache_bytes));
                let used_bytes =
                    service.cache_used_bytes(scope, if scope == ScopeId::ROOT { 0 } else { quota_bytes })?;
                figures.cache_overhead_bytes = used_bytes.saturating_sub(usage.bytes);
            }
            if !counts_expiring || usage.keys == 0 {
                continue;
            }
            let expiring = self.expiring(&reader, (store, scope), usage.keys)?;
            for database in tenant.databases.layout().iter().filter(|database| database.store() == store) {
                let (number, keys) = (database.number(), reader.usage_in(scope, database.space())?.keys);
                let of_space = expiring.get(&database.space()).copied().unwrap_or_default();
                let mean_at_ms =
                    u64::try_from(of_space.sum_ms / u128::from(of_space.samples.max(1))).unwrap_or(u64::MAX);
                let mean_ttl_ms = service.now_ms(store).map_or(0, |now_ms| mean_at_ms.saturating_sub(now_ms));
                let expiring_keys = of_space.keys.min(keys);
                figures.databases.extend((keys > 0).then_some(DatabaseFigures {
                    number,
                    keys,
                    expiring_keys,
                    mean_ttl_ms,
                }));
            }
        }
        figures.databases.sort_by_key(|database| database.number);
        Ok(figures)
    }

    /// Counts the expiring keys of a store that has `keys` keys in total. The state machine does not maintain this
    /// count, so this scans the expiry index.
    fn expiring(&self, reader: &AnyReader, (store, scope): (Store, ScopeId), keys: u64) -> Result<Expiring, Error> {
        if keys <= SMALL_KEYS_MAX {
            return count_expiring(reader, scope, 1, None);
        }
        let began = Instant::now();
        {
            let mut counts = self.counts.lock();
            // Prune only when the map would have to grow, so that the cost is amortized.
            if counts.len() == counts.capacity() {
                counts.retain(|_, (_, until)| began < *until);
            }
            let (last, until) = counts.entry((store, scope)).or_insert((Expiring::default(), began));
            if began < *until {
                return Ok(last.clone());
            }
            // Other connections reuse the last count while this one is under way.
            *until = began + COUNT_TIME_MAX;
        }
        let counted = fair::apart(|| count_expiring(reader, scope, SAMPLE_STEP, Some(began + COUNT_TIME_MAX)))?;
        self.counts.lock().insert((store, scope), (counted.clone(), began + began.elapsed() * COUNT_REUSE_FACTOR));
        Ok(counted)
    }
}

fn count_expiring(reader: &AnyReader, scope: ScopeId, step: u64, until: Option<Instant>) -> Result<Expiring, Error> {
    let deadlines: Box<dyn Iterator<Item = _>> = match reader {
        AnyReader::Values(reader) => Box::new(reader.expiries(scope, step)?),
        AnyReader::Cache(reader) => Box::new(reader.expiries(scope, step)?),
    };
    let mut expiring = Expiring::new();
    for (count, deadline) in (1_u64..).zip(deadlines) {
        let (space, at_ms) = deadline?;
        let Expiries { keys, samples, sum_ms } = expiring.entry(space).or_default();
        (*keys, *samples, *sum_ms) =
            (*keys + 1, *samples + u64::from(at_ms.is_some()), *sum_ms + u128::from(at_ms.unwrap_or(0)));
        if count % DEADLINES_PER_CHECK == 0 && until.is_some_and(|until| Instant::now() >= until) {
            break;
        }
    }
    Ok(expiring)
}
