//! Metrics for Prometheus. Each label has few values, and only a configured number of tenants have metrics of their
//! own. So the size of a scrape does not grow with the number of tenants.

use std::{
    collections::VecDeque,
    fmt,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use api::{code::Code, response::Ops};
use consensus::{
    env::{Env, boottime_ns},
    log::disk::Observer,
};
use parking_lot::Mutex;
use prometheus_client::{
    encoding::{EncodeLabelSet, text},
    metrics::{
        counter::Counter,
        family::Family,
        gauge::Gauge,
        histogram::{Histogram, exponential_buckets},
    },
    registry::{Metric, Registry, Unit},
};
use storage::Engine;

pub use self::upkeep::{BackupMetrics, HistoryGauges, Upkeep, disk_space};
use crate::{Class, Service};

mod process;
mod tenants;
mod upkeep;
mod usage;

/// The window over which operations per second are averaged.
const OPS_WINDOW: Duration = Duration::from_secs(10);

/// The name and the value of a metric's only label.
type Label = [(&'static str, &'static str); 1];
type OwnedLabel = [(&'static str, String); 1];

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct ByStatus {
    class: &'static str,
    status: u16,
}

/// So many syncs tell how fast the disk is now.
const RECENT_SYNCS: usize = 9;

/// A histogram of the Raft log's fsync latency, and the recent times. Clones share both.
#[derive(Clone, Debug)]
struct LogLatency(Histogram, Arc<Mutex<[Duration; RECENT_SYNCS]>>);

impl Observer for LogLatency {
    fn synced(&self, took: Duration, _bytes: usize, _records: usize) {
        self.0.observe(took.as_secs_f64());
        let mut recent = self.1.lock();
        recent.rotate_right(1);
        recent[0] = took;
    }
}

/// The node's metrics since the process started.
pub struct Metrics {
    env: Arc<dyn Env>,
    registry: Registry,
    started_unix_s: u64,
    /// Request counters, indexed by class and by position in `statuses`, so that a request finds its counter without a
    /// lock.
    requests: [Vec<Counter>; Class::ALL.len()],
    statuses: Vec<u16>,
    durations: [Histogram; Class::ALL.len()],
    redis_commands: [Counter; Class::ALL.len()],
    redis_errors: [Counter; Class::ALL.len()],
    redis_connections: Gauge,
    backups: BackupMetrics,
    rate_limited: Counter,
    address_rate_limited: Counter,
    log_latency: LogLatency,
    gauges: Gauges,
    operations: [AtomicU64; Class::ALL.len()],
    samples: Mutex<VecDeque<Sample>>,
}

/// The metrics that are read from the node's state at each scrape.
struct Gauges {
    in_flight: Gauge,
    uptime: Gauge<f64, AtomicU64>,
    applied_index: Family<Label, Gauge<u64, AtomicU64>>,
    term: Family<Label, Gauge<u64, AtomicU64>>,
    leads: Family<Label, Gauge>,
    checkpoint_age: Gauge<f64, AtomicU64>,
    bytes: Family<Label, Gauge<u64, AtomicU64>>,
    keys: Family<Label, Gauge<u64, AtomicU64>>,
    api_keys: Gauge<u64, AtomicU64>,
    cache_generation: Gauge<u64, AtomicU64>,
    evicted_keys: Counter,
    watches: Gauge<u64, AtomicU64>,
    history_bytes: Family<Label, Gauge<u64, AtomicU64>>,
    memory: [Family<OwnedLabel, Gauge<u64, AtomicU64>>; 2],
}

#[derive(Clone, Copy)]
struct Sample {
    at_ns: u64,
    operations: [u64; Class::ALL.len()],
}

impl Metrics {
    /// Registers all metrics. `dropped_log_events` is a counter that the logger maintains itself.
    pub fn new(env: Arc<dyn Env>, dropped_log_events: Counter) -> Self {
        let mut registry = Registry::with_prefix("insidb");
        let requests: Family<ByStatus, Counter> = register(&mut registry, "http_requests", "Requests answered");
        let durations = Family::<Label, Histogram, fn() -> Histogram>::new_with_constructor(|| histogram(50e-6, 18));
        registry.register_with_unit("http_request_duration", "From head to answer", Unit::Seconds, durations.clone());
        let redis_commands = register(&mut registry, "redis_commands", "Commands of Redis clients");
        let redis_errors = register(&mut registry, "redis_errors", "Errors that Redis clients were answered");
        let redis_connections = register(&mut registry, "redis_connections", "Connections of Redis clients");
        let limits: Family<Label, Counter> =
            register(&mut registry, "rate_limited", "Requests refused by a rate limit");
        let log_latency = LogLatency(histogram(20e-6, 18), Arc::default());
        registry.register("log_events_dropped", "Log events that nobody read in time", dropped_log_events);
        registry.register_with_unit("log_fsync", "Syncs of the log", Unit::Seconds, log_latency.0.clone());
        let gauges = Gauges::register(&mut registry);

        let codes = Code::ALL.iter().map(|code| code.status());
        let mut statuses: Vec<u16> = codes.chain([200, 499, 501]).collect();
        statuses.sort_unstable();
        statuses.dedup();
        let by_status = |class: Class| {
            let counter = |status: &u16| ByStatus { class: class.name(), status: *status };
            statuses.iter().map(|status| requests.get_or_create(&counter(status)).clone()).collect()
        };
        let by_class = |counters: &Family<Label, Counter>| {
            Class::ALL.map(|class| counters.get_or_create(&[("class", class.name())]).clone())
        };
        let limited = |limit| limits.get_or_create(&[("limit", limit)]).clone();
        Self {
            requests: Class::ALL.map(by_status),
            durations: Class::ALL.map(|class| durations.get_or_create(&[("class", class.name())]).clone()),
            redis_commands: by_class(&redis_commands),
            redis_errors: by_class(&redis_errors),
            redis_connections,
            backups: BackupMetrics::register(&mut registry),
            rate_limited: limited("scope"),
            address_rate_limited: limited("address"),
            started_unix_s: env.unix_ms() / 1_000,
            env,
            registry,
            statuses,
            log_latency,
            gauges,
            operations: Default::default(),
            samples: Mutex::default(),
        }
    }

    /// Returns the observer that records the Raft log's fsync latency.
    pub fn log_observer(&self) -> Arc<dyn Observer> {
        Arc::new(self.log_latency.clone())
    }

    /// The median time of the log's recent syncs.
    pub fn sync_time(&self) -> Duration {
        let mut recent = *self.log_latency.1.lock();
        *recent.select_nth_unstable(RECENT_SYNCS / 2).1
    }

    /// Counts one answered request.
    pub fn observe_request(&self, class: Class, status: u16, code: Option<Code>, took: Duration) {
        let class = class.index();
        self.operations[class].fetch_add(1, Ordering::Relaxed);
        if let Ok(place) = self.statuses.binary_search(&status) {
            self.requests[class][place].inc();
        }
        self.durations[class].observe(took.as_secs_f64());
        if code == Some(Code::RateLimited) {
            self.rate_limited.inc();
        } else if code == Some(Code::AddressRateLimited) {
            self.address_rate_limited.inc();
        }
    }

    /// Counts one command of a Redis client.
    pub fn observe_redis_command(&self, class: Class) {
        self.operations[class.index()].fetch_add(1, Ordering::Relaxed);
        self.redis_commands[class.index()].inc();
    }

    /// Counts one error reply to a Redis client.
    pub fn observe_redis_error(&self, class: Class, is_rate_limited: bool) {
        self.redis_errors[class.index()].inc();
        if is_rate_limited {
            self.rate_limited.inc();
        }
    }

    /// Returns a handle to the metrics of backups.
    pub fn backups(&self) -> BackupMetrics {
        self.backups.clone()
    }

    /// How many Redis clients are connected.
    pub fn redis_connections(&self) -> &Gauge {
        &self.redis_connections
    }

    /// Records the current operation counts, from which [`Metrics::ops`] computes rates. Called every second.
    pub fn sample(&self) {
        let sample = self.now();
        let mut samples = self.samples.lock();
        samples.push_back(sample);
        while samples.front().is_some_and(|oldest| sample.at_ns - oldest.at_ns > OPS_WINDOW.as_nanos() as u64) {
            samples.pop_front();
        }
    }

    /// Operations per second by class, averaged over about the last ten seconds.
    pub fn ops(&self) -> Ops {
        let now = self.now();
        let start = Sample { at_ns: 0, operations: [0; Class::ALL.len()] };
        let oldest = self.samples.lock().front().copied().unwrap_or(start);
        let seconds = (now.at_ns - oldest.at_ns).max(1) as f64 / 1e9;
        let rate = |class: Class| (now.operations[class.index()] - oldest.operations[class.index()]) as f64 / seconds;
        Ops { op_vs: rate(Class::Values), op_cache: rate(Class::Cache), op_system: rate(Class::System) }
    }

    fn now(&self) -> Sample {
        let operations = Class::ALL.map(|class| self.operations[class.index()].load(Ordering::Relaxed));
        Sample { at_ns: boottime_ns(&*self.env), operations }
    }

    /// Encodes all metrics in the text format that Prometheus scrapes.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub fn encode(&self, service: &Service, upkeep: Upkeep<'_>, tenants_max: usize) -> Result<String, crate::Error> {
        self.gauges.update(service)?;
        self.gauges.uptime.set(self.env.monotonic().as_secs_f64());
        let tenants = tenants::registry(service, tenants_max)?;
        page(&[&self.registry, &upkeep.registry(), &tenants, &process::registry(self.started_unix_s)])
    }
}

fn page(registries: &[&Registry]) -> Result<String, crate::Error> {
    let mut page = String::new();
    registries
        .iter()
        .try_for_each(|registry| text::encode_registry(&mut page, registry))
        .and_then(|()| text::encode_eof(&mut page))
        .map_err(|fmt::Error| crate::Error::Internal("the metrics cannot be written".to_owned()))?;
    Ok(page)
}

impl Gauges {
    fn register(registry: &mut Registry) -> Self {
        Self {
            in_flight: register(registry, "http_requests_in_flight", "Requests in flight"),
            uptime: register_in(registry, "uptime", "Since the start of the process", Unit::Seconds),
            applied_index: register(registry, "applied_index", "Last log index applied"),
            term: register(registry, "raft_term", "Grows with each election"),
            leads: register(registry, "raft_leads", "Whether this node leads the store: 1 or 0"),
            checkpoint_age: register_in(registry, "checkpoint_age", "Since the last checkpoint ended", Unit::Seconds),
            bytes: register_in(registry, "stored", "Keys and values stored", Unit::Bytes),
            keys: register(registry, "stored_keys", "Keys stored"),
            api_keys: register(registry, "api_keys", "API keys, without aliases"),
            cache_generation: register(registry, "cache_generation", "Generation of the cache"),
            evicted_keys: register(registry, "cache_evicted_keys", "Keys evicted in this generation"),
            watches: register(registry, "watches", "Open watches"),
            history_bytes: register_in(registry, "watch_history", "Changes kept for watches", Unit::Bytes),
            memory: [
                register_in(registry, "memory_used", "Resident memory by its use", Unit::Bytes),
                register_in(registry, "memory_limit", "The limits on memory", Unit::Bytes),
            ],
        }
    }

    fn update(&self, service: &Service) -> Result<(), crate::Error> {
        self.in_flight.set(i64::try_from(service.in_flight.requests()).unwrap_or(i64::MAX));
        self.watches.set(service.open_watches() as u64);
        let memory = service.memory();
        for (gauges, (label, sizes)) in self.memory.iter().zip([("use", memory.used), ("limit", memory.limits)]) {
            sizes.into_iter().for_each(|(name, bytes)| _ = gauges.get_or_create(&[(label, name)]).set(bytes));
        }
        let values = service.values();
        self.checkpoint_age.set(values.checkpoints().at.elapsed().as_secs_f64());
        self.update_store("vs", values)?;
        self.api_keys.set(values.local().totals()?.entities);
        if let Some(cache) = service.cache() {
            self.cache_generation.set(cache.generation);
            self.evicted_keys.inner().store(cache.group.local().evicted_keys_total()?, Ordering::Relaxed);
            self.update_store("cache", &cache.group)?;
        }
        Ok(())
    }

    fn update_store<E: Engine>(&self, store: &'static str, group: &consensus::Group<E>) -> Result<(), crate::Error> {
        let totals = group.local().totals()?;
        let label = [("store", store)];
        let status = group.status();
        self.applied_index.get_or_create(&label).set(status.applied_index);
        self.term.get_or_create(&label).set(status.term);
        self.leads.get_or_create(&label).set(i64::from(status.is_leader));
        self.bytes.get_or_create(&label).set(totals.bytes);
        self.keys.get_or_create(&label).set(totals.keys);
        self.history_bytes.get_or_create(&label).set(group.feed().history_bytes() as u64);
        Ok(())
    }
}

/// Registers a new metric, and returns a handle to it.
fn register<M: Metric + Clone + Default>(registry: &mut Registry, name: &str, help: &str) -> M {
    let metric = M::default();
    registry.register(name, help, metric.clone());
    metric
}

/// As [`register`], for a metric that is measured in `unit`.
fn register_in<M: Metric + Clone + Default>(registry: &mut Registry, name: &str, help: &str, unit: Unit) -> M {
    let metric = M::default();
    registry.register_with_unit(name, help, unit, metric.clone());
    metric
}

/// A latency histogram with `buckets` buckets. The first bound is `least_s` seconds, and each further bound doubles.
fn histogram(least_s: f64, buckets: u16) -> Histogram {
    Histogram::new(exponential_buckets(least_s, 2.0, buckets))
}
