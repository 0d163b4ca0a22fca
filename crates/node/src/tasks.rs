//! Wires the parts of a node together, and runs its peer listener and its background tasks.

use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwap;
use peer::{ServeOptions, starts::Starts};
use tokio::{
    sync::watch,
    task::{AbortHandle, JoinHandle},
};

use crate::{
    cache_group::{
        driver::Driver,
        relay::Relay,
        suspicion::{OwnSuspicion, SuspicionExchange},
    },
    cluster::Cluster,
    data_dir::format::Format,
    expiry::Expiry,
    feature_level,
    health::{HealthReports, disk_full_watch},
    key_use::{self, KeyUse},
    lease::{held::HeldLease, leadership::Leadership},
    members::{
        admin::Admin,
        founding,
        handshake::{accept::Handshakes, introduce::Introducer},
        join,
        preferred::{self, Preference},
        reconcile,
    },
    migration::{hasher::Hasher, ranker::Ranker},
    options::Options,
    peer_probe,
    peer_service::PeerService,
    rate_limit::{Buckets, NodeShares},
    rate_shares::{holder::ShareHolder, leader::ShareAllocator},
    reaper::Reaper,
    renewal::{holder::Renewer, leader::Renewals},
    restores::Restores,
    scope_cleanup::ScopeCleanup,
    settings,
    shutdown_reason::{End, ShutdownSender},
    stepper::{self, Job},
    watched,
};

/// The state that a node's tasks share with each other and with the crates above.
pub(crate) struct Shared {
    pub(crate) peer_service: Arc<PeerService>,
    pub(crate) lease: Arc<HeldLease>,
    pub(crate) leader_url: Arc<ArcSwap<String>>,
    health: Arc<HealthReports>,
}

impl Shared {
    pub(crate) fn new(options: &Options, cluster: Arc<Cluster>, format: Format) -> Self {
        let (lease, health) = (Arc::<HeldLease>::default(), Arc::<HealthReports>::default());
        let leadership = Leadership::new(cluster.clone());
        let peer_service = PeerService {
            renewals: Renewals::new(leadership.clone(), lease.clone(), health.clone(), options.public_url.clone()),
            admin: Admin::new(leadership.clone(), health.clone()),
            health: health.clone(),
            handshakes: Handshakes::new(cluster.clone(), leadership.clone(), options.data_dir.clone()),
            preference: Preference::new(options.is_preferred),
            shares: ShareAllocator::default(),
            relay: Relay::new(cluster.values.clone(), cluster.peers.clone(), &cluster.cache),
            format: Arc::new(format),
            has_highest_level: Default::default(),
            inbox: Default::default(),
            reporter: Default::default(),
            key_use: Arc::new(KeyUse::new(cluster.declaration.capacity.cache_bytes)),
            turned_away: Default::default(),
            leadership,
            cluster,
        };
        Self { peer_service: Arc::new(peer_service), lease, leader_url: Arc::default(), health }
    }
}

/// The running tasks of a node.
pub(crate) struct Tasks {
    /// The cache group's driver, which is stopped before the other tasks.
    driver: Option<AbortHandle>,
    background: Vec<AbortHandle>,
    /// The peer listener. A node without peers has none.
    listener: Option<JoinHandle<()>>,
    stop_listener: watch::Sender<bool>,
    shutdown: ShutdownSender,
}

impl Tasks {
    /// Starts no task yet. A task that requires the node to shut down sends the reason to `shutdown`.
    pub(crate) fn new(shutdown: ShutdownSender) -> Self {
        Self {
            driver: None,
            background: Vec::new(),
            listener: None,
            stop_listener: watch::Sender::new(false),
            shutdown,
        }
    }

    pub(crate) fn spawn(&mut self, task: impl Future<Output = ()> + Send + 'static) {
        self.background.push(tokio::spawn(task).abort_handle());
    }

    fn step_values<J: Job>(&mut self, cluster: &Cluster, job: J) {
        let values = cluster.values.clone();
        self.spawn(stepper::run(job, cluster.timer(J::POLL_INTERVAL), move || Some((0, values.clone()))));
    }

    fn step_both<J: Job>(&mut self, cluster: &Cluster, job: J) {
        self.step_values(cluster, job.clone());
        let cache = cluster.cache.clone();
        let running = move || cache.load_full().map(|cache| (cache.generation, cache.group.clone()));
        self.spawn(stepper::run(job, cluster.timer(J::POLL_INTERVAL), running));
    }

    /// On a node that has just founded its cluster, keeps checking that the cluster did not exist before.
    pub(crate) fn watch_founding(&mut self, options: &Options, shared: &Shared) {
        let (cluster, join) = (shared.peer_service.cluster.clone(), options.peer.join.clone());
        self.spawn(founding::watch_for_first_founding(cluster, shared.lease.clone(), join, self.shutdown.clone()));
    }

    /// Starts the peer listener, and introduces this process to the other nodes.
    pub(crate) fn serve_peers(&mut self, options: &Options, shared: &Shared, starts: Starts) {
        let (side, cluster) = (&options.peer, shared.peer_service.cluster.clone());
        let cluster_id = Arc::new(OnceLock::from(cluster.id));
        let turned_away = shared.peer_service.turned_away.clone();
        let options = ServeOptions { token: side.token.clone(), cluster_id, tls: side.tls.clone(), turned_away };
        let serving = side.network.serve(options, shared.peer_service.clone(), self.stop_listener.subscribe());
        let shutdown = self.shutdown.clone();
        self.listener = Some(tokio::spawn(async move {
            if let Err(error) = serving.await {
                shutdown.send_replace(Some(End::Fault(format!("{error:#}"))));
            }
        }));
        let (lease, shutdown) = (shared.lease.clone(), self.shutdown.clone());
        self.spawn(
            Introducer { cluster, lease, starts, join: side.join.clone(), shutdown, refused: Default::default() }.run(),
        );
    }

    /// Starts the tasks that every node runs, with or without peers.
    pub(crate) fn maintain_groups(&mut self, options: &Options, shared: &Shared) {
        let Shared { peer_service, lease, leader_url, health } = shared;
        let cluster = &peer_service.cluster;
        let suspicion_exchange = Arc::<SuspicionExchange>::default();
        let driver = Driver {
            values: cluster.values.clone(),
            address: cluster.address.clone(),
            cache: cluster.cache.clone(),
            wire: peer_service.relay.clone(),
            env: options.env.clone(),
            runtime: options.runtimes.cache.clone(),
            suspicion_exchange: suspicion_exchange.clone(),
            reset_after: options.cache_reset_after,
            capacity: options.declaration.capacity,
            buffer_bytes: options.buffer_bytes,
            backlog_bytes_max: options.backlog_bytes_max,
            shutdown: self.shutdown.clone(),
            incarnation: None,
            own_suspicion: OwnSuspicion::default(),
            informed: None,
            handed_over: None,
        };
        self.driver = Some(tokio::spawn(driver.run()).abort_handle());
        let renewer = Renewer {
            cluster: cluster.clone(),
            dispatch: peer_service.clone(),
            lease: lease.clone(),
            health: health.clone(),
            suspicion_exchange,
            leader_url: leader_url.clone(),
            format: peer_service.format.clone(),
            shutdown: self.shutdown.clone(),
        };
        self.spawn(renewer.run());
        self.spawn(reconcile::run(peer_service.leadership.clone()));
        self.spawn(peer_probe::run(cluster.values.clone(), cluster.peers.clone()));
        self.step_values(cluster, ScopeCleanup { cache: cluster.cache.clone(), is_failing: false });
        let is_archived = options.unarchived_bytes_max > 0;
        self.step_values(cluster, Restores { cache: cluster.cache.clone(), is_archived, opened: Default::default() });
        self.spawn(feature_level::raise(cluster.clone(), peer_service.format.clone()));
        self.spawn(watched::run(cluster.clone()));
        self.spawn(key_use::run(cluster.clone(), peer_service.key_use.clone()));
        self.spawn(settings::declare(cluster.clone()));
        if options.is_preferred {
            self.spawn(preferred::claim(cluster.clone(), peer_service.clone(), lease.clone()));
        }
        self.step_both(cluster, Ranker::default());
        self.step_values(cluster, Hasher::default());
        self.step_both(cluster, Reaper::default());
        self.step_both(cluster, Expiry::default());
        let joining = join::join(cluster.clone(), peer_service.clone(), options.peer.join.clone());
        let (lease, shutdown) = (lease.clone(), self.shutdown.clone());
        self.spawn(async move {
            let Err(condemned) = joining.await;
            lease.give_up();
            shutdown.send_replace(Some(condemned.into()));
        });
        self.spawn(disk_full_watch::run(cluster.clone(), health.clone()));
    }

    /// Starts exchanging rate limit shares with the leader. Returns the token buckets that the shares fill.
    pub(crate) fn share_rate_limits(&mut self, shared: &Shared) -> Arc<Buckets> {
        let (buckets, notifications) = Buckets::shared();
        let (buckets, cluster) = (Arc::new(buckets), shared.peer_service.cluster.clone());
        let shares = NodeShares::new(cluster.node, buckets.clone());
        self.spawn(ShareHolder { cluster, dispatch: shared.peer_service.clone(), shares, notifications }.run());
        buckets
    }

    /// Stops this node from taking part in changes of the cache group.
    pub(crate) fn stop_driver(&self) {
        self.driver.iter().for_each(AbortHandle::abort);
    }

    /// Stops all tasks except the peer listener.
    pub(crate) fn stop_background(&self) {
        self.stop_driver();
        self.background.iter().for_each(AbortHandle::abort);
    }

    /// Stops the peer listener and waits for it, which takes at most a second.
    pub(crate) async fn stop_listener(self) {
        self.stop_listener.send_replace(true);
        if let Some(listener) = self.listener {
            // Joining fails only if the task panicked.
            drop(listener.await);
        }
    }
}
