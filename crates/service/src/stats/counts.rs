//! The counters of one tenant.

use std::{
    array,
    sync::{
        Arc,
        atomic::{AtomicU32, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use fair::Wait;
use resp::Traffic;
use serde::{Deserialize, Serialize};

use crate::{
    journal::{Journals, Readers, named_waits},
    ledger::{Resource, ScopeInFlight},
    throttle::Throttle,
};

/// The positions of the counters. They are part of a message between nodes.
const BYTES_IN: usize = 0;
const BYTES_OUT: usize = 1;
const HITS: usize = 2;
const MISSES: usize = 3;
const EVICTIONS: usize = 4;
const REFUSALS: usize = 5;
const LATENCIES: usize = REFUSALS + Refusal::ALL.len();
const COUNTERS: usize = LATENCIES + LATENCY_BUCKETS;

/// The first latency bucket ends at this many microseconds, and each further one at twice the one before.
const LATENCY_LEAST_US: u64 = 64;
/// The last bucket ends at 8.4 s, and also takes all slower requests.
const LATENCY_BUCKETS: usize = 18;

/// Why a tenant's request was refused. A missing key or a failed condition is a result, not a refusal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Refusal {
    /// The rate limit of the API key or of the client's address is exceeded.
    RateLimited,
    /// The write would exceed a quota.
    QuotaExceeded,
    /// The API key's rights do not cover the key.
    Forbidden,
    /// The API key, or its former secret, has expired.
    KeyExpired,
    /// A key, value, request or reply exceeds a bound.
    TooLarge,
    /// The request is malformed, or does not fit the stored value.
    Invalid,
    /// The node, or the tenant's share of it, is overloaded.
    Overloaded,
    /// The node's disk or the Cache's memory is full.
    NodeFull,
    /// There is no leader or no quorum, or the outcome is unknown.
    Unavailable,
}

impl Refusal {
    /// All reasons, in the order of their declaration.
    pub const ALL: [Self; 9] = [
        Self::RateLimited,
        Self::QuotaExceeded,
        Self::Forbidden,
        Self::KeyExpired,
        Self::TooLarge,
        Self::Invalid,
        Self::Overloaded,
        Self::NodeFull,
        Self::Unavailable,
    ];

    /// The reason's name in responses, metrics and the log.
    pub const fn name(self) -> &'static str {
        match self {
            Self::RateLimited => "rate_limited",
            Self::QuotaExceeded => "quota_exceeded",
            Self::Forbidden => "forbidden",
            Self::KeyExpired => "key_expired",
            Self::TooLarge => "too_large",
            Self::Invalid => "invalid",
            Self::Overloaded => "overloaded",
            Self::NodeFull => "node_full",
            Self::Unavailable => "unavailable",
        }
    }
}

/// The running counters of one scope.
#[derive(Debug, Default)]
pub struct Meter {
    /// The scope's use of the processors.
    pub share: Arc<fair::Share>,
    /// What the scope has reserved.
    pub in_flight: Arc<ScopeInFlight>,
    pub(crate) journals: Journals,
    pub(crate) readers: Readers,
    /// Bounds the audit events of its flushes and clears.
    pub(crate) deletes: Throttle,
    /// The scope's Redis clients. Their traffic is not in `counters`.
    pub redis: RedisCounters,
    counters: [AtomicU64; COUNTERS],
    waits_us: [AtomicU64; WAITS],
    /// One bit for each kind of refusal that has occurred in this minute.
    refused: AtomicU32,
}

/// The Redis clients of one scope on this node, as `INFO` reports them.
#[derive(Debug, Default)]
pub struct RedisCounters {
    /// The open connections.
    pub connected: AtomicU64,
    /// The connections that wait in a blocking pop.
    pub blocked: AtomicU64,
    /// The connections that have authenticated, the closed ones included.
    pub connections: AtomicU64,
    /// The logins that were refused for the limit on connections.
    pub rejected_connections: AtomicU64,
    /// Their traffic, and that of Redis commands over HTTP.
    pub traffic: Traffic<AtomicU64>,
    /// The growth of that traffic.
    pub rates: parking_lot::Mutex<Rates>,
    /// For how many more batches they count as sending commands at once, so that it pays to collect a batch.
    pub shared_batches: AtomicU32,
    /// How many more of their batches must wait for the commit before them.
    pub serial_batches: AtomicU32,
    /// How many do so after the next chain has broken.
    pub next_serial_batches: AtomicU32,
    /// The scripts that are running as reads.
    pub trials: AtomicU64,
    /// Their patient connections queue here for the rate limit.
    pub token_queue: tokio::sync::Mutex<()>,
}

/// How much three counters have grown in a second, between two readings that are at least a second apart.
#[derive(Debug, Default)]
pub struct Rates {
    last: (Duration, [u64; 3]),
    rates: [f64; 3],
}

impl Rates {
    /// Takes a reading, and returns the newest rates.
    pub fn at(&mut self, uptime: Duration, counts: [u64; 3]) -> [f64; 3] {
        let seconds = uptime.saturating_sub(self.last.0).as_secs_f64();
        if seconds >= 1.0 {
            self.rates = std::array::from_fn(|at| counts[at].saturating_sub(self.last.1[at]) as f64 / seconds);
            self.last = (uptime, counts);
        }
        self.rates
    }
}

impl Meter {
    pub(super) fn new(share: fair::Share) -> Self {
        Self { share: Arc::new(share), ..Self::default() }
    }

    /// One of the tenant's connections to this node.
    pub fn connection(&self, id: u64) -> Option<Arc<crate::journal::Connection>> {
        self.journals.all().iter().find_map(|journal| journal.connection(id))
    }

    pub(crate) fn holdings(&self) -> Holdings {
        let held = |resource| self.in_flight.held(resource) as u64;
        Holdings {
            memory_bytes: Resource::MEMORY.map(held).iter().sum(),
            connections: held(Resource::Connections),
            relayed_connections: held(Resource::RelayedConnections),
        }
    }

    /// Counts requests that each took `latency`, and the bytes of all of them.
    pub fn count_requests(&self, requests: u64, latency: Duration, bytes_in: u64, bytes_out: u64) {
        let us = latency.as_secs().saturating_mul(1_000_000).saturating_add(latency.subsec_micros().into());
        let bucket = (u64::BITS - (us.saturating_sub(1) / LATENCY_LEAST_US).leading_zeros()) as usize;
        self.add(LATENCIES + bucket.min(LATENCY_BUCKETS - 1), requests);
        self.add(BYTES_IN, bytes_in);
        self.add(BYTES_OUT, bytes_out);
    }

    /// Counts Redis commands that each took `latency`.
    pub fn count_redis(&self, traffic: Traffic, latency: Duration) {
        self.count_requests(traffic.commands, latency, 0, 0);
        for (counter, amount) in self.redis.traffic.each().into_iter().zip(traffic.each()).filter(|it| *it.1 > 0) {
            counter.fetch_add(*amount, Relaxed);
        }
    }

    /// [Names the cause](fair::Lap::blame) of a wait that the current task's command has behind it, and counts that wait.
    pub fn note_wait(&self, cause: Wait, time_max: Duration) {
        fair::edit_lap(|lap| self.count_wait(cause, lap.blame(cause, time_max)));
    }

    pub(crate) fn count_wait(&self, cause: Wait, us: u32) {
        self.waits_us[cause as usize].fetch_add(us.into(), Relaxed);
    }

    /// Counts reads that found their key, and reads that did not.
    pub fn count_lookups(&self, hits: u64, misses: u64) {
        self.add(HITS, hits);
        self.add(MISSES, misses);
    }

    /// Counts a refusal. Returns whether it is the first of its kind in this minute.
    pub(crate) fn count_refusal(&self, refusal: Refusal) -> bool {
        self.add(REFUSALS + refusal as usize, 1);
        let bit = 1 << refusal as u32;
        self.refused.fetch_or(bit, Relaxed) & bit == 0
    }

    pub(super) fn count_evictions(&self, keys: u64) {
        self.add(EVICTIONS, keys);
    }

    pub(crate) fn counts(&self) -> Counts {
        let [used_us, waited_us] = [self.share.used(), self.share.waited()].map(|time| time.as_micros() as u64);
        let mut counts = array::from_fn(|at| self.counters[at].load(Relaxed));
        let Traffic { input_bytes, output_bytes, hits, misses, .. } = &self.redis.traffic;
        for (at, of_redis) in [(BYTES_IN, input_bytes), (BYTES_OUT, output_bytes), (HITS, hits), (MISSES, misses)] {
            counts[at] += of_redis.load(Relaxed);
        }
        let mut times = [used_us, waited_us].into_iter().chain(self.waits_us.iter().map(|us| us.load(Relaxed)));
        Counts(counts, array::from_fn(|_| times.next().unwrap_or_default()))
    }

    pub(super) fn end_minute(&self) -> Counts {
        self.refused.store(0, Relaxed);
        self.journals.end_minute();
        self.counts()
    }

    fn add(&self, counter: usize, amount: u64) {
        if amount > 0 {
            self.counters[counter].fetch_add(amount, Relaxed);
        }
    }
}

/// A reading of a [`Meter`], or the difference between two.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counts([u64; COUNTERS], #[serde(skip)] pub(super) Times);

/// The processor time, the wait for it and each other [`Wait`], in microseconds. They are not part of the format of [`Counts`].
type Times = [u64; 2 + WAITS];
const WAITS: usize = Wait::ALL.len();

/// What a scope holds now. The order of the fields is the peers' format.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct Holdings {
    /// The memory that it has reserved.
    pub memory_bytes: u64,
    /// Its connections.
    pub connections: u64,
    /// How many of them are relayed.
    pub relayed_connections: u64,
}

impl Counts {
    /// The number of requests.
    pub fn requests(&self) -> u64 {
        self.0[LATENCIES..].iter().sum()
    }

    /// The requests, and one more for each 0.1 ms of processor time. So a few costly requests weigh as much as many cheap ones.
    pub(super) fn work(&self) -> u64 {
        self.requests() + self.1[0] / 100
    }

    /// The sum of consecutive periods.
    pub fn sum(periods: &[Self]) -> Self {
        Self(
            array::from_fn(|at| periods.iter().map(|counts| counts.0[at]).sum()),
            array::from_fn(|at| periods.iter().map(|counts| counts.1[at]).sum()),
        )
    }

    /// The counts as the HTTP API reports them.
    pub fn describe(&self) -> api::stats::Counts {
        let mut described = api::stats::Counts::default();
        described.requests = self.requests();
        (described.bytes_in, described.bytes_out) = (self.0[BYTES_IN], self.0[BYTES_OUT]);
        (described.hits, described.misses) = (self.0[HITS], self.0[MISSES]);
        described.evictions = self.0[EVICTIONS];
        (described.processor_us, described.waiting_us) = (self.1[0], self.1[1]);
        described.waits_us = named_waits(self.1[2..].iter().copied());
        let refusals = Refusal::ALL.into_iter().zip(&self.0[REFUSALS..]).filter(|(_, count)| **count > 0);
        described.refusals = refusals.map(|(refusal, count)| (refusal.name().to_owned(), *count)).collect();
        (described.latency_p50_us, described.latency_p99_us) = (self.latency_us(50), self.latency_us(99));
        described
    }

    /// The end of the bucket that holds this percentile of the latency.
    fn latency_us(&self, percentile: u64) -> Option<u64> {
        let (rank, mut requests) = ((self.requests() * percentile).div_ceil(100).max(1), 0);
        let bucket = self.0[LATENCIES..].iter().position(|count| {
            requests += count;
            requests >= rank
        });
        bucket.map(|bucket| LATENCY_LEAST_US << bucket)
    }

    pub(super) fn since(&self, earlier: &Self) -> Self {
        Self(
            array::from_fn(|at| self.0[at].saturating_sub(earlier.0[at])),
            array::from_fn(|at| self.1[at].saturating_sub(earlier.1[at])),
        )
    }

    /// Adds the counts of another node for the same period.
    pub(super) fn merge(&mut self, other: &Self) {
        // Every replica sees every eviction.
        let evictions = self.0[EVICTIONS].max(other.0[EVICTIONS]);
        *self = Self::sum(&[self.clone(), other.clone()]);
        self.0[EVICTIONS] = evictions;
    }
}
