//! A node embedded in another program, without sockets, signal handlers or logging. The simulator and `insid restore --check` use it.
//!
//! [`World`] replaces the operating system: the disk, time, threads, randomness, and the network between nodes.
//! HTTP requests and Redis connections pass the same layers and handlers as in a real server. Sockets, TLS, gRPC and
//! configuration sources are left out.

use std::{
    net::{IpAddr, Ipv4Addr},
    path::Path,
    sync::Arc,
};

use axum::{body::Body, http::Request, response::Response};
use consensus::env::Env;
use fair::Threads;
use host::listen::{Connection, Protocol, Stream, Times};
use http::{dispatch::Router, routes::Listener};
use node::{
    Node,
    data_dir::{DataDir, Role},
    options::PeerSide,
    runtimes::Runtimes,
};
use peer::Network;
use prometheus_client::metrics::counter::Counter;
use redis::Redis;
use service::{
    Service,
    admission::callers,
    ledger::{InFlight, Reservation},
    metrics::Metrics,
};
use state::{
    hash::StateHash,
    ids::{NodeId, Position, ScopeId},
    query::Reader,
};
use storage::{View, fs::Disk, memory::MemoryView};
use tokio::{runtime::Handle, sync::watch, task::AbortHandle};
use uuid::Uuid;

use crate::{certificates::Certificates, config, reload::Reloader, secret::InstanceSecret, server};

/// The replacements for the operating system that an embedded node runs on.
pub struct World {
    /// The disk for the Raft log and the store.
    pub disk: Arc<dyn Disk>,
    /// Time, threads, randomness.
    pub env: Arc<dyn Env>,
    /// The transport to the other nodes.
    pub network: Box<dyn Network>,
    /// This node's peer address.
    pub address: String,
}

/// A running node. Its tasks run on the tokio runtime that started it, and end when that runtime does.
pub struct Embedded {
    node: Node,
    public: Router,
    private: Router,
    redis: Arc<Redis>,
    service: Arc<Service>,
    /// The timeouts of Redis connections.
    times: Times,
    /// The task that proposes the Cache's access counts, ends streams and dismisses connections.
    _telling: Task,
}

/// A task that is aborted when this handle is dropped.
struct Task(AbortHandle);

impl Drop for Task {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// A node's status in one Raft group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupState {
    /// Whether the node is the leader in `term`.
    pub is_leader: bool,
    /// The node's current term.
    pub term: u64,
    /// The cache's generation; 0 for the `values` group.
    pub generation: u64,
    /// The last applied log index, and the hash of the state at that index.
    pub applied: Option<(u64, StateHash)>,
}

/// A tenant's usage of one store, as of a log position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Usage {
    /// The cache's generation; 0 for the Value Store.
    pub generation: u64,
    /// The term of the last entry that was applied.
    pub term: u64,
    /// The index of that entry.
    pub index: u64,
    /// The bytes of the tenant's live keys and values.
    pub bytes: u64,
}

fn usage<V: View>(state: &Reader<V>, scope: ScopeId, generation: u64) -> Option<Usage> {
    let Position { term, index, .. } = state.applied().ok()?.position?;
    Some(Usage { generation, term, index, bytes: state.usage(scope).ok()?.bytes })
}

/// Makes the data directory of a node: the founder of a cluster, or one that joins.
///
/// # Errors
/// When it cannot be made.
pub fn create_data_dir(path: &Path, cluster_id: Uuid, node: u64, founds: bool) -> anyhow::Result<()> {
    DataDir::create(path, cluster_id, NodeId(node), if founds { Role::Founder } else { Role::Joiner })
}

/// Derives the root key from an instance secret.
///
/// # Panics
/// When the secret is empty.
pub fn root_key(secret: &str) -> String {
    InstanceSecret::new(secret, "the secret").expect("a secret that is not empty").root_key()
}

impl Embedded {
    /// Starts a node with the settings of a configuration file and the instance secret. It refuses requests until it
    /// serves.
    ///
    /// # Errors
    /// When the settings are invalid, or the node cannot start from the contents of its disk.
    pub async fn start(settings: &str, secret: &str, world: World) -> anyhow::Result<Self> {
        Self::start_with(settings, secret, world, None).await
    }

    /// As [`Embedded::start`], and keeps its backups and its archive at `destination`, whichever one the settings name.
    ///
    /// # Errors
    /// As [`Embedded::start`].
    pub async fn start_with(
        settings: &str,
        secret: &str,
        world: World,
        destination: Option<Arc<dyn archive::Destination>>,
    ) -> anyhow::Result<Self> {
        let World { disk, env, network, address } = world;
        let mut config = config::file::parse(settings, "the settings", Path::new("/"))?;
        if !config.is_named("memory") {
            // The node shares its process, and must behave alike on every machine.
            config.memory = config::Memory::Bytes(4 << 30);
        }
        config.settle(&Default::default(), &[])?;
        let secret = InstanceSecret::new(secret, "the secret")?;
        let metrics = Metrics::new(env.clone(), Counter::default());
        let token = secret.peer_token(DataDir::cluster_id(&config.data_dir)?);
        let side = PeerSide { network, address, join: config.join.clone(), token, tls: secret.peer_tls(None)? };
        let public_url = format!("http://{}", side.address);
        let here = Handle::current();
        let runtimes = Runtimes { values: here.clone(), cache: here.clone(), rest: here };
        let mut options = server::options::node_options(&config, env.clone(), &metrics, runtimes, side, public_url);
        options.disk = disk;
        // Use the configured segment size without the usual minimum, so that even a short simulation has many segments.
        options.log_segment_bytes = config.log_segment_bytes.0;
        let node = Node::start(options).await?;
        let reloader = Arc::new(Reloader::new(&config, &secret, None, Certificates::default(), None));
        let app = server::options::app(
            &config,
            &node,
            &secret,
            env,
            metrics,
            reloader,
            (
                server::open_files::ConnectionsMax { tenants: config.connections_max, ..Default::default() },
                Default::default(),
                Threads::new([Handle::current()]),
            ),
        );
        let (public, private) =
            (Router::new(app.clone(), Listener::Public), Router::new(app.clone(), Listener::Private));
        let redis = app.redis.clone();
        let times = server::options::listen_options(&config, 0, None, &app.service.in_flight.budget).times;
        let service = app.service.clone();
        let of_redis = redis.clone();
        let settings =
            destination.map(|destination| crate::backups::settings_with(&config, destination)).transpose()?;
        let keeper = settings.map(|settings| archive::Keeper::new(settings, &node, app.backups.clone()));
        let periodic = async move {
            tokio::join!(
                futures_util::future::OptionFuture::from(keeper.map(archive::run)),
                app.service.report_accesses(),
                app.service.report_quotas(),
                app.service.keep_quotas_fitted(),
                app.service.signal_streams(),
                of_redis.dismiss_connections(),
                of_redis.manage_memory()
            )
        };
        let telling = Task(tokio::spawn(periodic).abort_handle());
        Ok(Self { node, public, private, redis, service, times, _telling: telling })
    }

    /// Handles a request as the private or the public listener would.
    pub async fn request(&self, is_private: bool, request: Request<Body>) -> Response {
        let router = if is_private { &self.private } else { &self.public };
        router.serve(IpAddr::V4(Ipv4Addr::LOCALHOST), request).await
    }

    /// What connections and requests have reserved.
    pub fn ledger(&self) -> &InFlight {
        &self.service.in_flight
    }

    /// The figures of the volume's ledger.
    pub fn volume(&self) -> storage::volume::Balance {
        self.node.volume().balance()
    }

    /// Serves a connection as the Redis listener would, until either side closes it.
    pub async fn serve_redis(&self, stream: impl Stream) {
        // The connection borrows the node, so it ends before any shutdown.
        let (_stop, shutdown) = watch::channel(false);
        let (peer, slots) = ((Ipv4Addr::LOCALHOST, 0).into(), Default::default());
        self.redis
            .listener()
            .serve(
                stream,
                Connection { peer, dialed: Default::default(), surplus: None, slots, times: self.times, shutdown },
            )
            .await;
    }

    /// The generation of the cache group that the node is a member of, if any.
    pub fn cache_generation(&self) -> Option<u64> {
        self.node.cache().load().as_ref().map(|cache| cache.generation)
    }

    /// The number of the cache group's voters, if this node is one of them and no change of members is in progress.
    pub fn settled_cache_voters(&self) -> Option<usize> {
        let cache = self.node.cache().load_full()?;
        let members = cache.group.members();
        (members.is_settled && members.voters.contains(&cache.group.member())).then_some(members.voters.len())
    }

    /// The node's status in the `values` group, and in the cache group if it is a member.
    pub fn group_states(&self) -> (GroupState, Option<GroupState>) {
        let status = self.node.peer_service().status();
        let node = status.node;
        let of = |group: &peer::message::GroupStatus| GroupState {
            is_leader: group.leader.is_some_and(|leader| leader.node == node),
            term: group.term,
            generation: group.generation,
            applied: group.state_hash.map(|hash| (group.applied_index, hash)),
        };
        (of(&status.values), status.cache.as_ref().map(of))
    }

    /// An API key's usage of the Value Store, and of the Cache if the node is a member of its group. Returns `None` if
    /// the node does not know the key or cannot read its state.
    pub fn usages(&self, key: &str) -> Option<(Usage, Option<Usage>)> {
        let values = self.node.values().local();
        let scope = values.caller(&callers::hash_api_key(key)).ok()??.entity.scope;
        let in_values = usage(&values, scope, 0)?;
        let cache = self.node.cache().load_full();
        Some((in_values, cache.and_then(|cache| usage(&cache.group.local(), scope, cache.generation))))
    }

    /// Takes all free slots for tenants' requests, until the result is dropped.
    pub fn crowd(&self) -> Reservation {
        let mut slots = Reservation::new(&self.service.in_flight.slots, None);
        while slots.add(1).is_ok() {}
        slots
    }

    /// A view of the node's Value Store.
    pub fn values_view(&self) -> Reader<impl View + use<>> {
        self.node.values().local()
    }

    /// A view of the node's Cache, if it is a member of that group.
    pub fn cache_view(&self) -> Option<Reader<MemoryView>> {
        self.node.cache().load().as_ref().map(|cache| cache.group.local())
    }

    /// Describes the cache group's registry and membership as this node sees them, for debugging.
    pub fn describe_cache(&self) -> String {
        let registry = self.node.values().local().registry();
        let members = self.node.cache().load_full().map(|cache| cache.group.members());
        format!("{registry:?}\n{members:?}")
    }

    /// Explains why the node does not serve both stores yet. Returns `None` once it does.
    pub async fn missing(&self) -> Option<String> {
        self.node.missing().await.unwrap_or_else(|fault| Some(format!("{fault:#}")))
    }

    /// Waits until the node must stop because of a fault or its removal, and returns the reason.
    pub async fn fault(&self) -> String {
        self.node.end().await.to_string()
    }

    /// Shuts the node down cleanly: transfers its leaderships, writes a last checkpoint, and closes the log.
    ///
    /// # Errors
    /// When the disk fails.
    pub async fn stop(self) -> anyhow::Result<()> {
        self.node.hand_over().await;
        self.node.shutdown().await
    }
}
