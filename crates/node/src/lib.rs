//! One node: its data directory, its two Raft groups, and the tasks beside them.
//!
//! 1. [`start`] opens the data directory and the groups, joins or founds the cluster, and starts the tasks.
//! 2. [`peer_service`] answers what the other nodes ask.
//! 3. The tasks keep the node's [`lease`], the cluster's [`members`], the nodes' [`health`], the [`cache`] group and
//!    the node's share of the rate limits ([`rate_shares`]). The node serves once it has a lease, a share and both
//!    groups.
//! 4. [`Node::hand_over`] and [`Node::shutdown`] stop it. A last checkpoint leaves the next start nothing to re-apply.

pub mod cache_group;
pub mod data_dir;
mod expiry;
mod feature_level;
pub(crate) mod health;
pub mod lease;
pub mod members;
pub mod options;
mod peer_probe;
pub mod peer_service;
mod program;
pub mod rate_limit;
mod rate_shares;
pub mod recover;
pub mod restore;
pub mod runtimes;
mod scope_cleanup;
pub mod shutdown_reason;
mod start;
pub mod timing;

use std::sync::Arc;

use anyhow::{Context, bail};
use arc_swap::{ArcSwap, ArcSwapOption};
use consensus::{
    Group,
    env::{Env, boottime_ns},
    log::disk::DiskLog,
};
use storage::disk::DiskEngine;
use tokio::{
    runtime::Handle,
    sync::watch,
    task::{AbortHandle, JoinHandle},
    time::{Instant, sleep},
};

use self::{
    cache_group::Cache, data_dir::DataDir, lease::held::HeldLease, peer_service::PeerService, shutdown_reason::End,
};
use uuid::Uuid;

use crate::rate_limit::Buckets;

/// A running node.
pub struct Node {
    values: Group<DiskEngine>,
    cache: Arc<ArcSwapOption<Cache>>,
    peer_service: Arc<PeerService>,
    lease: Arc<HeldLease>,
    leader_url: Arc<ArcSwap<String>>,
    rates: Arc<Buckets>,
    env: Arc<dyn Env>,
    log: DiskLog,
    tasks: Vec<AbortHandle>,
    /// The peers' listener.
    serving: Option<JoinHandle<()>>,
    driver: AbortHandle,
    stop_peers: watch::Sender<bool>,
    end: watch::Receiver<Option<End>>,
    runtime: Handle,
    /// Held for as long as the node runs: it is the lock.
    _data_dir: DataDir,
}

impl Node {
    /// Returns when the node can serve linearizable reads and writes of both stores, however long the rest of the
    /// cluster takes. Logs now and then what is missing.
    ///
    /// # Errors
    /// When a group has stopped on a fault.
    pub async fn await_serving(&self) -> anyhow::Result<()> {
        let mut patience = Instant::now() + timing::PATIENCE;
        loop {
            let Some(missing) = self.missing().await? else {
                let applied_index = self.values.status().applied_index;
                let cache_generation = self.cache.load().as_ref().map(|cache| cache.generation);
                tracing::info!(applied_index, cache_generation, "node serves");
                return Ok(());
            };
            if Instant::now() >= patience {
                patience = Instant::now() + timing::PATIENCE;
                tracing::warn!(missing, "the node waits before it serves");
            }
            sleep(timing::WATCH).await;
        }
    }

    /// What keeps the node from serving; none when it serves.
    ///
    /// # Errors
    /// When the durable group has stopped on a fault.
    pub async fn missing(&self) -> anyhow::Result<Option<String>> {
        let soon = Instant::now() + timing::STEP_WAIT_MAX;
        match self.values.read(soon).await {
            Ok(_) => {}
            Err(consensus::Error::Stopped) => bail!("the values group has stopped: {}", self.values.fault().await),
            Err(error) => return Ok(Some(format!("the values group does not serve: {error}"))),
        }
        let Some(cache) = self.cache.load_full() else {
            return Ok(Some("this node has no member of the cache group yet".to_owned()));
        };
        if let Err(error) = cache.group.read(soon).await {
            return Ok(Some(format!("the cache group does not serve: {error}")));
        }
        if !self.rates.is_valid(boottime_ns(&*self.env)) {
            return Ok(Some("the leader has not given this node its share of the rate limits yet".to_owned()));
        }
        if !self.lease.is_valid(self.peer_service.now()) {
            return Ok(Some("the leader has not granted this node its lease yet".to_owned()));
        }
        Ok(None)
    }

    /// The cluster that the node belongs to.
    pub fn cluster_id(&self) -> Uuid {
        self._data_dir.identity().cluster_id
    }

    /// The durable group.
    pub fn values(&self) -> &Group<DiskEngine> {
        &self.values
    }

    /// The running generation of the cache group; empty while there is none.
    pub fn cache(&self) -> Arc<ArcSwapOption<Cache>> {
        self.cache.clone()
    }

    /// What the node asks of the cluster's leader.
    pub fn peer_service(&self) -> Arc<PeerService> {
        self.peer_service.clone()
    }

    /// The node's lease.
    pub fn lease(&self) -> Arc<HeldLease> {
        self.lease.clone()
    }

    /// The scopes' request rates.
    pub fn rates(&self) -> Arc<Buckets> {
        self.rates.clone()
    }

    /// Where clients reach the leader, as it says itself.
    pub fn leader_url(&self) -> Arc<ArcSwap<String>> {
        self.leader_url.clone()
    }

    /// Returns when the process must end, with the reason.
    pub async fn end(&self) -> End {
        let mut end = self.end.clone();
        let of_a_task = async {
            let found = end.wait_for(Option::is_some).await.ok().and_then(|end| end.clone());
            match found {
                Some(end) => end,
                // The tasks have ended, which only a stop does.
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            fault = self.values.fault() => End::Fault(format!("values: {fault}")),
            end = of_a_task => end,
        }
    }

    /// Hands over what the node leads, so that its end costs nobody anything.
    pub async fn hand_over(&self) {
        // From here on it takes no part in the cache group's changes either.
        self.driver.abort();
        let cache = self.cache.load_full();
        let cache = async {
            if let Some(cache) = cache {
                cache.group.hand_over(timing::HAND_OVER_WAIT_MAX).await;
            }
        };
        tokio::join!(self.values.hand_over(timing::HAND_OVER_WAIT_MAX), cache);
    }

    /// Stops the node: ends its tasks, makes a last checkpoint, closes the log.
    pub async fn shutdown(self) -> anyhow::Result<()> {
        let runtime = self.runtime.clone();
        runtime.spawn(self.shutdown_on_its_runtime()).await.context("the node's stop was cut off")?
    }

    async fn shutdown_on_its_runtime(self) -> anyhow::Result<()> {
        self.driver.abort();
        for task in &self.tasks {
            task.abort();
        }
        if let Some(cache) = self.cache.swap(None) {
            cache.group.shutdown().await;
        }
        match self.values.checkpoint().await {
            Ok(()) => {}
            // The log has it all: the next start re-applies it.
            Err(storage::Error::DiskFull { path }) => tracing::warn!(path, "disk full: stopping without a checkpoint"),
            Err(storage::Error::Cancelled) => tracing::info!("stopping without a checkpoint, which would take long"),
            Err(error) => return Err(error).context("the last checkpoint"),
        }
        self.values.shutdown().await;
        // Last, so that peers get their answers until here, also those to commands that they had forwarded.
        self.stop_peers.send_replace(true);
        if let Some(serving) = self.serving {
            // It ends within a second, and only a panic could make it fail.
            drop(serving.await);
        }
        self.log.close().context("closing the log")
    }
}
