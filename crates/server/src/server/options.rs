//! Turns the settings into the options of the node, the HTTP side and the listeners.

use std::{net::SocketAddr, num::NonZero, sync::Arc, time::Duration};

use api::operating::Endpoints;
use consensus::{OnFollower, env::Env};
use host::{
    listen::{self, Times},
    tls::acceptor::Acceptor,
};
use http::{
    App,
    request::{body::BodyBounds, id::RequestIds},
};
use node::{Node, data_dir::identity::Founding, options::PeerSide};
use peer::message::Advertised;
use service::{
    Bounds, Service,
    admission::addresses::{AddressRates, AddressRules},
    backups::Backups,
    ledger::{Budget, InFlight, Pool, Resource},
    metrics::Metrics,
};
use state::{
    databases::Layout,
    feature::FEATURE_LEVEL,
    limits::{Limits, Quotas},
};
use storage::fs::OsDisk;
use tokio::sync::Semaphore;

use super::open_files::ConnectionsMax;
use crate::{
    config::{Config, OnFollowerWrite},
    reload::Reloader,
    secret::InstanceSecret,
};

const SUBSCRIPTION_BYTES_MAX: usize = 128 << 20;

/// How many processors serve requests.
pub(crate) fn processors(config: &Config) -> usize {
    std::thread::available_parallelism().map_or(1, NonZero::get).min(config.threads_max() as usize)
}

/// Builds the connection limit, timeouts and TLS of a listener.
pub(crate) fn listen_options(
    config: &Config,
    connections_max: usize,
    tls: Option<Acceptor>,
    budget: &Budget,
) -> listen::Options {
    listen::Options {
        connections_max,
        buffers: budget.sockets.clone(),
        descriptors: Semaphore::new(connections_max).into(),
        surplus_max: 0,
        times: Times {
            head_max: Duration::from_millis(config.header_timeout_ms),
            idle_max: Duration::from_millis(config.idle_timeout_ms),
            write_stall_max: Duration::from_millis(config.write_timeout_ms),
        },
        tls,
        tls_handshake_time_max: Duration::from_millis(config.tls_handshake_timeout_ms),
        shutdown_time_max: Duration::from_millis(config.shutdown_timeout_ms),
    }
}

/// Builds the options of the Redis port.
pub(crate) fn redis_options(config: &Config) -> redis::Options {
    redis::Options { has_tls: config.public_tls_certificate.is_some(), has_sentinel: config.sentinel_address.is_some() }
}

/// The addresses at which clients reach these listeners.
pub(crate) fn endpoints(config: &Config, public: SocketAddr, Advertised { resp, sentinel }: Advertised) -> Endpoints {
    let mut endpoints = Endpoints::default();
    endpoints.url =
        Some(public_url(config, public)).filter(|url| !url.is_empty()).unwrap_or_else(|| url_of(config, public));
    (endpoints.redis, endpoints.sentinel) = (resp, sentinel);
    endpoints.sentinel_names.clone_from(&config.sentinel_names);
    endpoints.has_tls = config.public_tls_certificate.is_some();
    endpoints
}

/// Builds the state that all requests share.
pub(crate) fn app(
    config: &Config,
    node: &Node,
    secret: &InstanceSecret,
    env: Arc<dyn Env>,
    metrics: Metrics,
    reloader: Arc<Reloader>,
    (connections, mut endpoints, threads): (ConnectionsMax, Endpoints, fair::Threads),
) -> Arc<App> {
    let rates = AddressRates {
        values: config.address_rate_values,
        cache: config.address_rate_cache,
        system: config.address_rate_system,
    };
    let body = BodyBounds {
        bytes_max: BodyBounds::bytes_max(config.max_value_size.0),
        stall_max: Duration::from_millis(config.body_stall_timeout_ms),
        time_max: Duration::from_millis(config.body_timeout_ms),
    };
    let backups = Arc::new(Backups {
        failure: Default::default(),
        findings: Default::default(),
        env: env.clone(),
        turn: Arc::new(Semaphore::new(1)),
        time_max: Duration::from_millis(config.backup_time_max_ms),
        data_dir: config.data_dir.clone(),
        volume: node.volume().clone(),
        cluster_id: node.cluster_id(),
        counted: metrics.backups(),
        health: Default::default(),
        inventory: Default::default(),
    });
    let budget = Arc::new(Budget::new(config.budget_sizes(), env.clone(), node.values().scheduler().clone()));
    node.values().engine().gate_compaction(budget.clone());
    let bytes = |resource, ceiling, least| Pool::within(Some(budget.clone()), resource, ceiling, least);
    let in_flight = InFlight {
        budget: budget.clone(),
        slots: Pool::new(Resource::Slots, config.requests_in_flight_max, 1),
        operator_slots: Pool::new(Resource::Slots, config.requests_in_flight_max, 1),
        body_bytes: bytes(Resource::BodyBytes, config.body_bytes_in_flight_max.0, body.bytes_max),
        answer_bytes: bytes(
            Resource::AnswerBytes,
            config.answer_bytes_in_flight_max.0,
            BodyBounds::answer_bytes_max(config.max_value_size.0),
        ),
        commit_bytes: bytes(Resource::CommitBytes, usize::MAX, 0),
        work_bytes: bytes(Resource::WorkBytes, config.work_bytes_in_flight_max.0, 0),
        subscription_bytes: bytes(Resource::SubscriptionBytes, SUBSCRIPTION_BYTES_MAX, 0),
        scans: Pool::new(Resource::Scans, config.scans_max, 1),
        connections: Pool::new(Resource::Connections, usize::MAX, 0),
        reserve_connections: Pool::new(Resource::Connections, connections.reserve, 1),
        relayed_connections: Pool::new(Resource::RelayedConnections, usize::MAX, 0),
    };
    let options = service::Options {
        env: env.clone(),
        root_keys: secret.root_keys(),
        root_layout: root_layout(config, Founding::of(node.cluster_id())),
        addresses: AddressRules::new(reloader.networks(), rates),
        in_flight,
        bounds: Bounds {
            value_bytes_max: config.max_value_size.0,
            connections_max: connections.tenants,
            request_time_max: Duration::from_millis(config.request_timeout_ms),
        },
        metrics,
        processors: processors(config),
        slow_time: Duration::from_millis(config.slow_request_ms),
        on_follower: match config.on_follower_write {
            OnFollowerWrite::Forward => OnFollower::Forward,
            OnFollowerWrite::Redirect => OnFollower::Refuse,
        },
    };
    endpoints.node = node.values().member().node.to_string();
    let (request_ids, service) = (RequestIds::new(&*env), Arc::new(Service::new(node, options)));
    let app = Arc::new(App {
        request_ids,
        // A node without a Redis listener still executes the commands that other nodes forward to it.
        redis: redis::Redis::new(service.clone(), threads, redis_options(config)),
        service,
        body_bounds: body,
        new_api_key_limits: Limits::from(Quotas {
            bytes_on_disk: config.new_key_bytes_on_disk.0,
            bytes_in_memory: config.new_key_bytes_in_memory.0,
            rate_per_second: config.new_key_rate_per_second,
        })
        .with_layout(new_key_layout(config)),
        watches_max: config.watches_max,
        cors_origins: reloader.cors_origins(),
        has_public_console: config.public_console,
        metrics_tenants_max: config.metrics_tenants_max,
        backups,
        backup_every_ms: config.backup_every.map(|every| every.as_millis() as u64),
        doctor: Default::default(),
        settings: reloader,
        endpoints,
        is_draining: false.into(),
    });
    app.service.peer_service().report_with(Arc::<App>::downgrade(&app));
    app
}

/// The databases of a new API key. `None` stands for those of a key that has never chosen any, with database 1 in the Cache.
fn new_key_layout(config: &Config) -> Option<Layout> {
    let unchosen = Layout::default();
    Layout::new(unchosen.count(), config.new_key_cache_databases).filter(|layout| *layout != unchosen)
}

/// The databases of the root key, which has no record. An upgrade must not change them, or its nodes would disagree.
fn root_layout(config: &Config, founding: Founding) -> Option<Layout> {
    new_key_layout(config).filter(|layout| founding.has_durable_root || !layout.in_cache().is_empty())
}

/// Builds the options of the node.
pub(crate) fn node_options(
    config: &Config,
    env: Arc<dyn Env>,
    metrics: &Metrics,
    runtimes: node::runtimes::Runtimes,
    peer: PeerSide,
    public_url: String,
) -> node::options::Options {
    node::options::Options {
        data_dir: config.data_dir.clone(),
        log_segment_bytes: log_segment_bytes(config),
        log_tail_bytes: config.log_tail_bytes.0,
        unarchived_bytes_max: config.backup_history.map_or(0, |_| config.backup_backlog_bytes_max.0),
        page_cache_bytes: config.values_page_cache_bytes.0,
        checkpoints: consensus::CheckpointPolicy {
            applied_bytes: config.checkpoint_bytes.0,
            interval: Duration::from_millis(config.checkpoint_interval_ms),
            dirty_bytes_max: config.values_dirty_bytes_max.0,
        },
        disk: Arc::new(OsDisk),
        env,
        log_observer: metrics.log_observer(),
        is_preferred: host::address::is_named(&peer.address, &config.preferred_leader),
        runtimes,
        peer,
        public_url,
        cache_reset_after: Duration::from_millis(config.cache_reset_after_ms),
        declaration: config.declaration(),
        buffer_bytes: config.buffer_bytes(),
        backlog_bytes_max: config.backlog_bytes_max(),
        level_max: if config.feature_level_max == 0 { FEATURE_LEVEL } else { config.feature_level_max },
    }
}

/// The size of a log segment: as configured, but large enough for the largest command, which has a key and two values.
fn log_segment_bytes(config: &Config) -> u64 {
    consensus::log::disk::segment_bytes(config.log_segment_bytes.0, 3 * config.max_value_size.0 as u64 + 64 * 1024)
}

/// The base URL at which clients reach the node. Empty if the node listens on all interfaces and `public_url` is not
/// set.
pub(crate) fn public_url(config: &Config, public: SocketAddr) -> String {
    if !config.public_url.is_empty() {
        return config.public_url.trim_end_matches('/').to_owned();
    }
    if public.ip().is_unspecified() { String::new() } else { url_of(config, public) }
}

fn url_of(config: &Config, public: SocketAddr) -> String {
    let scheme = if config.public_tls_certificate.is_some() { "https" } else { "http" };
    format!("{scheme}://{public}")
}
