//! How a node starts.
//!
//! 1. It locks the data directory, and notes the start in it before it says anything to a peer.
//! 2. It opens the store at its last checkpoint, opens the log, and re-applies the entries that the checkpoint lacks.
//! 3. It founds the cluster, or prepares to be taken in. This is settled before it answers any peer, since a node that
//!    must not come back as itself may answer nobody in that name.
//! 4. It listens to its peers, introduces this process to them, and starts its tasks.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use anyhow::{Context, bail};
use arc_swap::ArcSwapOption;
use consensus::{
    Group, TimeFile,
    log::disk::{CACHE_BYTES_DEFAULT, DiskLog, Setup},
    transport::wire::GroupId,
    types::{MemberId, Peer},
};
use peer::{PeerOptions, Peers, ServeOptions, fence::Fence};
use state::{apply::StateMachine, ids::Keyspace};
use storage::disk::DiskEngine;
use tokio::sync::watch;
use uuid::Uuid;

use super::{
    Node,
    cache_group::{
        Cache,
        driver::Driver,
        suspicion::{OwnSuspicion, SuspicionExchange},
    },
    data_dir::{DataDir, damage},
    expiry, feature_level,
    health::disk_full_watch,
    lease::{held::HeldLease, holder::Renewer},
    members::{
        founding,
        handshake::{Handshakes, introduce::Introducer},
        join, reconcile,
    },
    options::{Options, PeerSide},
    peer_probe,
    peer_service::{Parts, PeerService},
    rate_shares::holder::ShareHolder,
    runtimes::run_on,
    scope_cleanup,
    shutdown_reason::{End, Ending},
    timing,
};
use crate::rate_limit::{Buckets, NodeShares};

impl Node {
    /// Starts the node. It refuses requests until [`Node::await_serving`] returns.
    pub async fn start(options: Options) -> anyhow::Result<Self> {
        let runtime = options.runtimes.rest.clone();
        runtime.spawn(Self::start_on_its_runtime(options)).await.context("the node's start was cut off")?
    }

    async fn start_on_its_runtime(options: Options) -> anyhow::Result<Self> {
        let data_dir = DataDir::open(&options.data_dir)?;
        let identity = data_dir.identity();
        let cluster_id = Arc::new(OnceLock::from(identity.cluster_id));
        // Before the process says anything to a peer.
        let process = options.env.random_u64();
        let starts = data_dir.begin_start(process)?;
        let fence = Arc::new(Fence::new(data_dir.accepted()));
        let way = options.peer.network.way(PeerOptions {
            node: identity.node_id,
            process: Some(process),
            cluster_id: cluster_id.clone(),
            token: options.peer.token.clone(),
            tls: options.peer.tls.clone(),
        });
        let peers = Peers::new(way, fence.clone());
        let (values, log) = start_values(&options, &data_dir, peers.clone()).await?;
        let cache = Arc::<ArcSwapOption<Cache>>::default();
        let lease = Arc::<HeldLease>::default();
        let peer_service = Arc::new(PeerService::new(Parts {
            process,
            format: data_dir.format(),
            handshakes: Handshakes::new(fence, options.data_dir.clone()),
            cluster_id: cluster_id.clone(),
            address: options.peer.address.clone(),
            public_url: options.public_url.clone(),
            env: options.env.clone(),
            values: values.clone(),
            cache: cache.clone(),
            peers: peers.clone(),
            lease: lease.clone(),
        }));
        let (ending, end) = watch::channel(None);
        let (stop_peers, stopping) = watch::channel(false);
        let (rates, called) = if options.peer.network.serves() {
            let (buckets, called) = Buckets::shared();
            (buckets, Some(called))
        } else {
            (Buckets::alone(), None)
        };
        let rates = Arc::new(rates);
        let mut node = Self {
            values,
            cache,
            peer_service,
            lease,
            leader_url: Arc::default(),
            rates: rates.clone(),
            env: options.env.clone(),
            log,
            tasks: Vec::new(),
            serving: None,
            driver: tokio::spawn(async {}).abort_handle(),
            stop_peers,
            end,
            runtime: options.runtimes.rest.clone(),
            _data_dir: data_dir,
        };
        // All of it before a peer is served: a node that must not come back as itself answers nobody in that name.
        let founds = node._data_dir.may_found() && !node.values.is_founded().await?;
        if founds && let Some(address) = founding::founded_before(&node.peer_service, &options.peer.join).await {
            bail!(founding::second_founding(&address));
        }
        node.found_or_join(&options).await?;
        if founds {
            let watch = founding::watch_for_first_founding(
                node.peer_service.clone(),
                options.peer.join.clone(),
                ending.clone(),
            );
            node.tasks.push(tokio::spawn(watch).abort_handle());
        }
        if options.peer.network.serves() {
            node.serve_peers(&options.peer, cluster_id, stopping, ending.clone());
            let join = options.peer.join.clone();
            let caller = Introducer { peer_service: node.peer_service.clone(), starts, join, ending: ending.clone() };
            node.tasks.push(tokio::spawn(caller.run()).abort_handle());
        }
        node.spawn_tasks(&options, peers, ending);
        if let Some(called) = called {
            let share_holder = ShareHolder {
                peer_service: node.peer_service.clone(),
                values: node.values.clone(),
                env: options.env.clone(),
                shares: NodeShares::new(identity.node_id, rates),
                called,
            };
            node.tasks.push(tokio::spawn(share_holder.run()).abort_handle());
        }
        tracing::info!(cluster = %identity.cluster_id, node = %identity.node_id, "node started");
        Ok(node)
    }

    fn serve_peers(
        &mut self,
        side: &PeerSide,
        cluster_id: Arc<OnceLock<Uuid>>,
        stopping: watch::Receiver<bool>,
        ending: Ending,
    ) {
        let options = ServeOptions { token: side.token.clone(), cluster_id, tls: side.tls.clone() };
        let serving = side.network.serve(options, self.peer_service.clone(), stopping);
        let serving = tokio::spawn(async move {
            if let Err(error) = serving.await {
                ending.send_replace(Some(End::Fault(format!("{error:#}"))));
            }
        });
        self.serving = Some(serving);
    }

    /// Founds the cluster when the directory's one-time marker allows it. A directory without marker and log waits to
    /// be taken in when there are peers to ask. Without peers it has lost its log, and the start fails.
    async fn found_or_join(&self, options: &Options) -> anyhow::Result<()> {
        let own = Peer { address: self.peer_service.address().to_owned() };
        let is_founded = self.values.is_founded().await?;
        let (may_found, may_join) = (self._data_dir.may_found(), self._data_dir.may_join());
        if !is_founded && may_found {
            self.values.found([(self.values.member(), own)].into()).await?;
        } else if !is_founded && (!may_join || options.peer.join.is_empty()) {
            // It may have voted under this identity, and has forgotten for whom.
            bail!(
                "the data directory has an identity, but its log is empty: it was lost. This node cannot come back as \
                 itself; start it with an empty data directory, and it joins its cluster as a new node"
            );
        }
        if may_join {
            self._data_dir.consume_joining()?;
        }
        if may_found {
            self._data_dir.consume_marker()?;
        }
        Ok(())
    }

    fn spawn_tasks(&mut self, options: &Options, peers: Peers, ending: Ending) {
        let suspicion_exchange = Arc::<SuspicionExchange>::default();
        let renewer = Renewer {
            peer_service: self.peer_service.clone(),
            process: self.peer_service.process().id,
            lease: self.lease.clone(),
            values: self.values.clone(),
            cache: self.cache.clone(),
            suspicion_exchange: suspicion_exchange.clone(),
            env: options.env.clone(),
            leader_url: self.leader_url.clone(),
            ending: ending.clone(),
        };
        let driver = Driver {
            values: self.values.clone(),
            address: self.peer_service.address().to_owned(),
            cache: self.cache.clone(),
            wire: peers,
            env: options.env.clone(),
            runtime: options.runtimes.cache.clone(),
            suspicion_exchange,
            reset_after: options.cache_reset_after,
            bytes_max: options.cache_bytes_max,
            ending: ending.clone(),
            incarnation: None,
            own_suspicion: OwnSuspicion::default(),
            informed: None,
            handed_over: None,
        };
        self.driver = tokio::spawn(driver.run()).abort_handle();
        let joining = join::join(self.peer_service.clone(), self.values.clone(), options.peer.join.clone());
        let lease = self.lease.clone();
        let joining = async move {
            let Err(condemned) = joining.await;
            lease.give_up();
            ending.send_replace(Some(condemned.into()));
        };
        let tasks = [
            tokio::spawn(renewer.run()),
            tokio::spawn(reconcile::run(self.values.clone(), self.peer_service.leadership())),
            tokio::spawn(peer_probe::run(self.values.clone(), self.peer_service.peers().clone())),
            tokio::spawn(scope_cleanup::run(self.values.clone(), self.cache.clone())),
            tokio::spawn(feature_level::raise(self.peer_service.clone())),
            tokio::spawn(expiry::of_values(self.values.clone())),
            tokio::spawn(expiry::of_cache(self.cache.clone())),
            tokio::spawn(joining),
            tokio::spawn(disk_full_watch::run(self.values.clone(), self.peer_service.clone())),
        ];
        self.tasks.extend(tasks.iter().map(|task| task.abort_handle()));
    }
}

async fn start_values(
    options: &Options,
    data_dir: &DataDir,
    peers: Peers,
) -> anyhow::Result<(Group<DiskEngine>, DiskLog)> {
    let identity = data_dir.identity();
    let page_cache = storage::disk::Options { cache_bytes: options.page_cache_bytes };
    let engine = DiskEngine::open(options.disk.clone(), &data_dir.store(), page_cache).map_err(damage::of_store)?;
    let machine = StateMachine::open(Arc::new(engine), Keyspace::Values)?;
    let log = DiskLog::open(Setup {
        disk: options.disk.clone(),
        env: options.env.clone(),
        observer: options.log_observer.clone(),
        dir: data_dir.log(),
        identity: identity.of_log(),
        segment_bytes: options.log_segment_bytes,
        cache_bytes_max: CACHE_BYTES_DEFAULT,
        tail_bytes: options.log_tail_bytes,
    })
    .map_err(damage::of_log)?;
    let asked = log.clone();
    let group_options = consensus::Options {
        group: GroupId::Values,
        member: MemberId { node: identity.node_id, incarnation: 0 },
        heartbeat: timing::HEARTBEAT,
        election_timeout: timing::ELECTION_TIMEOUT,
        checkpoints: options.checkpoints,
        log_disk_full: Arc::new(move || asked.disk_full()),
        quiet: Duration::ZERO,
        spool: Some(data_dir.spool()),
        state_bytes_max: u64::MAX,
        time_file: Some(TimeFile::new(options.disk.clone(), data_dir.time())),
    };
    let (its_log, env) = (log.clone(), options.env.clone());
    let starting = async move {
        Group::start_on_disk(group_options, its_log, peers, machine, env).await.map_err(anyhow::Error::msg)
    };
    Ok((run_on(&options.runtimes.values, starting).await?, log))
}
