//! Creates the data directory at a node's first start. The node either founds a cluster or asks its peers for their
//! cluster's id.

use std::{
    future::ready,
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::{Arc, OnceLock},
};

use bytes::Bytes;
use consensus::{
    env::{Env, random_bytes},
    transport::wire::{Frames, Refusal, Route},
};
use futures_util::{FutureExt, future::BoxFuture, stream::BoxStream};
use node::{
    data_dir::{DataDir, Role, identity::Founding, restore_target::founder_marker},
    members::join::find_cluster,
};
use peer::{
    Grpc, Inbound, Network as _, PeerOptions, PeerTls, Peers, Sender, ServeOptions,
    head::Token,
    message::{Ask, Identity, Told},
};
use state::{feature::Feature, ids::NodeId};
use tokio::sync::watch;

use super::{addresses::bind, attention::needs_attention};
use crate::config::Config;

/// `insid init` writes this file beside the future data directory of each node but the first, and that node's first start removes
/// it. A backup that was restored there would lose against the empty cluster that the first node founds.
pub(crate) fn joiner_marker(data_dir: &Path) -> PathBuf {
    data_dir.with_added_extension("joins")
}

/// Makes the data directory of the first node of a new cluster.
pub(crate) fn create_data_dir(path: &Path, env: &dyn Env) -> anyhow::Result<()> {
    let cluster_id = uuid::Builder::from_random_bytes(random_bytes(env)).into_uuid();
    let cluster_id = Founding { has_durable_root: true }.mark(cluster_id);
    DataDir::create(path, cluster_id, NodeId(env.random_u64()), Role::Founder)
}

/// Creates the data directory of a node that joins a cluster. It asks the peers for the cluster's id until one reports
/// it. The node that `founder` names or `insid init` has marked founds a new cluster only if every other peer responds that it belongs to none.
pub(crate) async fn create_joining_data_dir(
    config: &Config,
    token: &Token,
    tls: PeerTls,
    env: &dyn Env,
) -> anyhow::Result<()> {
    // Nothing proves that a plain answer comes from the cluster, so only the operator can allow it.
    tls.plaintext().set_allowed((1..Feature::PeerEncryption.level()).contains(&config.feature_level_max));
    let node = NodeId(env.random_u64());
    // If `cluster_id` is set, requests carry it, and nodes of any other cluster refuse them.
    let cluster_id = Arc::new(config.cluster_id.map_or_else(OnceLock::new, OnceLock::from));
    let serve = ServeOptions {
        token: token.clone(),
        cluster_id: cluster_id.clone(),
        tls: tls.clone(),
        turned_away: Arc::default(),
    };
    let peers = Grpc::new(None).way(PeerOptions { node, process: None, cluster_id, token: token.clone(), tls });
    let peers = Peers::new(peers, Arc::default());
    let found = match config.peer_address.filter(|_| config.cluster_id.is_none()) {
        None => find_cluster(&peers, &config.join, false).await,
        Some(bound) => {
            let address = config.peer().unwrap_or_default();
            let others: Vec<_> = config.join.iter().filter(|other| **other != address).cloned().collect();
            let is_founder = address == config.founder || founder_marker(&config.data_dir).exists();
            let finding = find_cluster(&peers, &others, is_founder);
            Unjoined(Identity { cluster_id: None, node, address }).answer_during(finding, bound, serve).await?
        }
    };
    if found.is_some() {
        node::migration::refuse_older_peers(&peers, &config.join)
            .await
            .map_err(|reason| needs_attention(config, reason))?;
    }
    let made = match found {
        Some(cluster_id) => DataDir::create(&config.data_dir, cluster_id, node, Role::Joiner),
        None => create_data_dir(&config.data_dir, env),
    };
    made.map_err(|reason| needs_attention(config, reason))?;
    // The markers may be missing or read-only. One that stays does no harm.
    for marker in [joiner_marker(&config.data_dir), founder_marker(&config.data_dir)] {
        drop(std::fs::remove_file(marker));
    }
    Ok(())
}

/// Responds to peers while the node has no data directory. It reports that it has no cluster, so that the founder can
/// tell a new cluster from one whose nodes are down.
struct Unjoined(Identity);

impl Unjoined {
    async fn answer_during<T>(
        self,
        work: impl Future<Output = T>,
        address: SocketAddr,
        options: ServeOptions,
    ) -> anyhow::Result<T> {
        let (stop, stopping) = watch::channel(false);
        let serving = Grpc::new(Some(bind("peer_address", address)?)).serve(options, Arc::new(self), stopping);
        let (served, done) = tokio::join!(serving, work.inspect(|_| stop.send_modify(|stop| *stop = true)));
        served.map(|()| done)
    }
}

impl Inbound for Unjoined {
    fn group_call(&self, _: Sender, _: Route, _: Bytes) -> BoxFuture<'_, Result<Bytes, Refusal>> {
        refuse()
    }

    fn group_stream(
        &self,
        _: Sender,
        _: Route,
        _: Frames,
    ) -> BoxFuture<'_, Result<BoxStream<'static, Bytes>, Refusal>> {
        refuse()
    }

    fn ask(&self, _: Sender, ask: Ask) -> BoxFuture<'_, Result<Told, Refusal>> {
        if matches!(ask, Ask::Identify) { ready(Ok(Told::Identity(self.0.clone()))).boxed() } else { refuse() }
    }
}

fn refuse<T: Send + 'static>() -> BoxFuture<'static, Result<T, Refusal>> {
    ready(Err(Refusal("this node has no data directory yet".to_owned()))).boxed()
}
