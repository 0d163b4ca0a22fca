//! The figures that `INFO` reports about one scope on this node.

use std::{collections::HashMap, sync::atomic::Ordering::Relaxed, time::Duration};

use commands::Figures;
use parking_lot::Mutex;
use resp::Traffic;
use service::{AnyReader, Error, Service};
use state::{
    ids::{ScopeId, Store},
    query::Usage,
};
use tokio::time::Instant;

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

/// Statistics on the keys of a database that have an expiry.
#[derive(Clone, Copy, Debug, Default)]
struct Expiring {
    keys: u64,
    /// The mean expiry time of these keys, in milliseconds of the store's time.
    mean_at_ms: u64,
}

/// What a node keeps for `INFO`.
pub(crate) struct Info {
    run_id: u64,
    /// The last counts of expiring keys in large databases, and until when each is cached.
    counts: Mutex<HashMap<(Store, ScopeId), (Expiring, Instant)>>,
}

impl Info {
    pub(crate) fn new(run_id: u64) -> Self {
        Self { run_id, counts: Mutex::default() }
    }

    /// As [`commands::Host::figures`].
    pub(crate) fn figures(&self, service: &Service, scope: ScopeId, counts_expiring: bool) -> Result<Figures, Error> {
        let (redis, uptime) = (&service.stats.meter(scope).redis, service.env.monotonic());
        let [connected, blocked, connections] =
            [&redis.connected, &redis.blocked, &redis.connections].map(|it| it.load(Relaxed));
        let [commands, errors, hits, misses, input_bytes, output_bytes] =
            redis.traffic.each().map(|it| it.load(Relaxed));
        let (run_id, traffic) = (self.run_id, Traffic { commands, errors, hits, misses, input_bytes, output_bytes });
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
        let began = Instant::now();
        {
            let mut counts = self.counts.lock();
            // Prune only when the map would have to grow, so that the cost is amortized.
            if counts.len() == counts.capacity() {
                counts.retain(|_, (_, until)| began < *until);
            }
            let (last, until) = counts.entry((store, scope)).or_insert((Expiring::default(), began));
            if began < *until {
                return Ok(Expiring { keys: last.keys.min(keys), ..*last });
            }
            // Other connections reuse the last count while this one is under way.
            *until = began + COUNT_TIME_MAX;
        }
        let counted = fair::apart(|| count_expiring(reader, scope, SAMPLE_STEP, Some(began + COUNT_TIME_MAX)))?;
        self.counts.lock().insert((store, scope), (counted, began + began.elapsed() * COUNT_REUSE_FACTOR));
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
