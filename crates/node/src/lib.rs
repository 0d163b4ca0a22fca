//! One node: its data directory, its two Raft groups, and its background tasks.
//!
//! 1. [`Node::start`] opens the [`data_dir`] and the `values` group, founds or joins the cluster, and starts the tasks.
//! 2. [`peer_service`] dispatches the requests of other nodes.
//! 3. The tasks maintain the node's [`lease`], the cluster's [`members`], the [`cache_group`] and the node's shares of
//!    the [`rate_limit`]s. The node serves clients once it has a lease and its shares, and both groups are available.
//! 4. [`Node::hand_over`] and [`Node::shutdown`] stop the node. A final checkpoint saves the next start from replaying
//!    the log.
//!
//! Modules import only from their own layer and the layers below it, without cycles. From the bottom:
//!
//! | layer | modules |
//! | --- | --- |
//! | building blocks | `timing`, `stepper`, `migration`, `data_dir`, `scratch`, `volume`, `rate_limit`, `cache_group` |
//! | the shared view | `cluster` |
//! | protocols among the nodes | `lease`, `feature_level`, `settings`, `health`, then `key_use`, `renewal`, `members`, `rate_shares` |
//! | the dispatcher | `peer_service` |
//! | wiring | `start`, `tasks` |

pub mod cache_group;
mod cluster;
pub mod data_dir;
mod expiry;
mod feature_level;
mod health;
pub mod key_use;
pub mod lease;
pub mod members;
pub mod migration;
pub mod options;
mod peer_probe;
pub mod peer_service;
mod program;
pub mod rate_limit;
mod rate_shares;
mod reaper;
pub mod recover;
mod renewal;
pub mod restore;
mod restores;
pub mod runtimes;
mod scope_cleanup;
pub mod scratch;
mod scrub;
mod settings;
pub mod shutdown_reason;
mod start;
mod stepper;
mod tasks;
pub mod timing;
mod volume;
mod watched;

use std::sync::{Arc, atomic::Ordering};

use anyhow::{Context, bail};
use arc_swap::{ArcSwap, ArcSwapOption};
use consensus::{Group, env::boottime_ns, log::disk::DiskLog};
use storage::disk::DiskEngine;
use tokio::{
    runtime::Handle,
    sync::watch,
    time::{Instant, sleep},
};
use uuid::Uuid;

use self::{
    cache_group::Cache,
    cluster::Cluster,
    data_dir::DataDir,
    lease::held::HeldLease,
    options::Options,
    peer_service::PeerService,
    rate_limit::Buckets,
    scratch::Scratch,
    scrub::Scrubber,
    shutdown_reason::End,
    tasks::{Shared, Tasks},
};

/// A running node.
pub struct Node {
    cluster: Arc<Cluster>,
    shared: Shared,
    rates: Arc<Buckets>,
    log: DiskLog,
    scratch: Scratch,
    tasks: Tasks,
    end: watch::Receiver<Option<End>>,
    runtime: Handle,
    /// Keeps the data directory locked while the node runs. Declared last so that it is dropped last.
    _data_dir: DataDir,
}

impl Node {
    /// Starts the node. It cannot serve clients yet: [`Node::await_serving`] waits until it can.
    ///
    /// # Errors
    /// When the data directory is in use or damaged, has lost its log, or would found its cluster a second time.
    pub async fn start(options: Options) -> anyhow::Result<Self> {
        let runtime = options.runtimes.rest.clone();
        runtime.spawn(Self::start_on_its_runtime(options)).await.context("the node's start was cut off")?
    }

    async fn start_on_its_runtime(options: Options) -> anyhow::Result<Self> {
        start::check_peers(&options).await?;
        let data_dir = DataDir::open(&options.data_dir)?;
        let volume = start::open_volume(&options);
        let scratch = Scratch::new(volume.clone(), &options.data_dir, options.buffer_bytes / 2);
        scratch.clear().context("cannot remove the scratch files of an interrupted restore")?;
        let (format, is_new) = (data_dir.format(options.peer.tls.plaintext()), data_dir.is_new());
        let (cluster, log, starts) = start::open(&options, &data_dir, volume).await?;
        // A node that could not join without `feature_level_max` still has an empty log when it gets the setting.
        if is_new || !cluster.values.is_founded().await? {
            format.begin_at(options.level_max.max(feature_level::current(&cluster)))?;
        }
        format.govern(&cluster.values);
        let has_founded = start::found_or_join(&cluster, &log, &data_dir, &options.peer.join).await?;
        let shared = Shared::new(&options, cluster.clone(), format);
        let (shutdown, end) = watch::channel(None);
        let mut tasks = Tasks::new(shutdown);
        if has_founded {
            tasks.watch_founding(&options, &shared);
        }
        let has_peers = options.peer.network.serves();
        if has_peers {
            tasks.serve_peers(&options, &shared, starts);
        }
        tasks.maintain_groups(&options, &shared);
        let (values, is_archived) = (cluster.values.clone(), options.unarchived_bytes_max > 0);
        tasks.spawn(Scrubber { values, log: log.clone(), scratch: scratch.clone(), is_archived }.run());
        let rates = if has_peers { tasks.share_rate_limits(&shared) } else { Arc::new(Buckets::alone()) };
        tracing::info!(cluster = %cluster.id, node = %cluster.node, "node started");
        let runtime = options.runtimes.rest.clone();
        Ok(Self { cluster, shared, rates, log, scratch, tasks, end, runtime, _data_dir: data_dir })
    }

    /// Waits, without a timeout, until the node can serve linearizable reads and writes of both stores. Periodically
    /// logs what it is waiting for.
    ///
    /// # Errors
    /// When the `values` group has stopped on a fault.
    pub async fn await_serving(&self) -> anyhow::Result<()> {
        let mut next_log_at = Instant::now() + timing::WAIT_LOG_INTERVAL;
        loop {
            let Some(missing) = self.missing().await? else {
                let applied_index = self.cluster.values.status().applied_index;
                let cache_generation = self.cluster.cache.load().as_ref().map(|cache| cache.generation);
                tracing::info!(applied_index, cache_generation, "node serves");
                return Ok(());
            };
            if Instant::now() >= next_log_at {
                next_log_at = Instant::now() + timing::WAIT_LOG_INTERVAL;
                tracing::warn!(missing, "the node waits before it serves");
            }
            sleep(timing::READY_POLL_INTERVAL).await;
        }
    }

    /// The reason why the node cannot serve, or `None` if it can.
    ///
    /// # Errors
    /// When the durable group has stopped on a fault.
    pub async fn missing(&self) -> anyhow::Result<Option<String>> {
        let soon = Instant::now() + timing::STEP_WAIT_MAX;
        match self.cluster.values.read(soon).await {
            Ok(_) => {}
            Err(consensus::Error::Stopped) => {
                bail!("the values group has stopped: {}", self.cluster.values.fault().await)
            }
            Err(error) => return Ok(Some(format!("the values group does not serve: {error}"))),
        }
        if self.cluster.may_be_copy.load(Ordering::Acquire) {
            return Ok(Some(
                "this node has a new address, and asks whether its original runs at the former one".to_owned(),
            ));
        }
        if !self.cluster.values.has_base_level() {
            return Ok(Some(format!(
                "the cluster has not reached the feature level of 0.7.0 yet. {}",
                migration::ADVICE
            )));
        }
        let Some(cache) = self.cluster.cache.load_full() else {
            return Ok(Some("this node has no member of the cache group yet".to_owned()));
        };
        if let Err(error) = cache.group.read(soon).await {
            return Ok(Some(format!("the cache group does not serve: {error}")));
        }
        if !self.rates.is_valid(boottime_ns(&*self.cluster.env)) {
            return Ok(Some("the leader has not given this node its share of the rate limits yet".to_owned()));
        }
        if !self.shared.lease.is_valid(self.cluster.now()) {
            return Ok(Some("the leader has not granted this node its lease yet".to_owned()));
        }
        Ok(None)
    }

    /// The cluster that the node belongs to.
    pub fn cluster_id(&self) -> Uuid {
        self.cluster.id
    }

    /// The durable group.
    pub fn values(&self) -> &Group<DiskEngine> {
        &self.cluster.values
    }

    /// The log of that group.
    pub fn log(&self) -> &DiskLog {
        &self.log
    }

    /// The ledger of the volume that holds the data directory.
    pub fn volume(&self) -> &Arc<storage::volume::Volume> {
        &self.cluster.volume
    }

    /// The scratch space of restores.
    pub fn scratch(&self) -> &Scratch {
        &self.scratch
    }

    /// This node's member of the cache group. Empty while it has none.
    pub fn cache(&self) -> Arc<ArcSwapOption<Cache>> {
        self.cluster.cache.clone()
    }

    /// The node's interface to the rest of the cluster.
    pub fn peer_service(&self) -> Arc<PeerService> {
        self.shared.peer_service.clone()
    }

    /// The node's lease.
    pub fn lease(&self) -> Arc<HeldLease> {
        self.shared.lease.clone()
    }

    /// The token buckets that enforce the scopes' rate limits.
    pub fn rates(&self) -> Arc<Buckets> {
        self.rates.clone()
    }

    /// The leader's public URL, from the latest reply to a lease renewal. Empty before the first reply.
    pub fn leader_url(&self) -> Arc<ArcSwap<String>> {
        self.shared.leader_url.clone()
    }

    /// Waits until the node must shut down, and returns the reason.
    pub async fn end(&self) -> End {
        let mut end = self.end.clone();
        let of_a_task = async {
            let found = end.wait_for(Option::is_some).await.ok().and_then(|end| end.clone());
            match found {
                Some(end) => end,
                // The channel closes only when the node shuts down.
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            fault = self.cluster.values.fault() => End::Fault(format!("values: {fault}")),
            end = of_a_task => end,
        }
    }

    /// Tries to transfer any leadership that this node holds, so that its shutdown causes no election timeout. It also
    /// stops the cache group's driver for good, so call it only before a shutdown.
    pub async fn hand_over(&self) {
        self.tasks.stop_driver();
        let cache = self.cluster.cache.load_full();
        let cache = async {
            if let Some(cache) = cache {
                cache.group.hand_over(timing::HAND_OVER_WAIT_MAX).await;
            }
        };
        tokio::join!(self.cluster.values.hand_over(timing::HAND_OVER_WAIT_MAX), cache);
    }

    /// Stops the node: ends its tasks, writes a last checkpoint, and closes the log. The checkpoint is skipped if the
    /// disk is full or if it would take long.
    pub async fn shutdown(self) -> anyhow::Result<()> {
        let runtime = self.runtime.clone();
        runtime.spawn(self.shutdown_on_its_runtime()).await.context("the node's stop was cut off")?
    }

    async fn shutdown_on_its_runtime(self) -> anyhow::Result<()> {
        self.tasks.stop_background();
        if let Some(cache) = self.cluster.cache.swap(None) {
            cache.group.shutdown().await;
        }
        match self.cluster.values.checkpoint().await {
            Ok(()) => {}
            // Nothing is lost: the next start replays the log.
            Err(storage::Error::DiskFull { path }) => tracing::warn!(path, "disk full: stopping without a checkpoint"),
            Err(storage::Error::Cancelled) => tracing::info!("stopping without a checkpoint, which would take long"),
            Err(error) => return Err(error).context("the last checkpoint"),
        }
        self.cluster.values.shutdown().await;
        // Stop the listener last, so that peers still get the replies to the commands that they forwarded.
        self.tasks.stop_listener().await;
        self.log.close().context("closing the log")
    }
}
