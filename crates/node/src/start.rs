//! The steps by which a node starts, up to the point where it may answer its peers.
//!
//! 1. The node records this start in its data directory before it sends anything to a peer.
//! 2. It opens the store at its last checkpoint, opens the log, and replays the entries after the checkpoint.
//! 3. It founds the cluster or prepares to join it. A node that has lost its log fails here, so it never answers a peer
//!    under an identity whose votes it has forgotten. A joining node claims its log at its first start, so that its
//!    log differs from a lost one while it waits to be admitted.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use anyhow::{Context, bail};
use consensus::{
    Group, Scheduler, TimeFile,
    log::disk::{DiskLog, Setup, segment_bytes},
    transport::wire::GroupId,
    types::{MemberId, Peer},
};
use peer::{PeerOptions, Peers, Way, fence::Fence, starts::Starts};
use state::{apply::StateMachine, ids::Store};
use storage::{
    disk::DiskEngine,
    volume::{Purpose, Volume},
};

use crate::{
    cluster::Cluster,
    data_dir::{DataDir, SMALL_FILES_BYTES, damage, identity::Identity},
    members::founding,
    migration,
    options::Options,
    runtimes::run_on,
    timing,
};

/// Refuses to open the directory of an older release while a peer still runs that release.
pub(crate) async fn check_peers(options: &Options) -> anyhow::Result<()> {
    let Some((identity, mut addresses)) = DataDir::of_older_release(&options.data_dir) else { return Ok(()) };
    addresses.extend_from_slice(&options.peer.join);
    addresses.retain(|address| *address != options.peer.address);
    options.peer.tls.plaintext().set_allowed(true);
    migration::refuse_older_peers(&Peers::new(way(options, identity, None), Arc::default()), &addresses).await
}

fn way(options: &Options, identity: Identity, process: Option<u64>) -> Arc<dyn Way> {
    options.peer.network.way(PeerOptions {
        node: identity.node_id,
        process,
        cluster_id: Arc::new(OnceLock::from(identity.cluster_id)),
        token: options.peer.token.clone(),
        tls: options.peer.tls.clone(),
    })
}

/// Opens the volume's ledger, and makes sure of the space for the files that a start writes.
pub(crate) fn open_volume(options: &Options) -> Arc<Volume> {
    // Only a simulated disk lacks the directory. If the disk fails, opening the store says so.
    let created = options.disk.create_dir(&options.data_dir);
    let volume = Volume::new(options.disk.clone(), &options.data_dir);
    if let Err(error) = created.and_then(|()| volume.open_ballast()) {
        tracing::warn!(%error, "there is no ballast until the next start: deletes may fail if another program fills the volume");
    }
    volume.uncover(SMALL_FILES_BYTES);
    volume
}

/// Records this start and opens the `values` group. Also returns the group's log and the directory's start history.
pub(crate) async fn open(
    options: &Options,
    data_dir: &DataDir,
    volume: Arc<Volume>,
) -> anyhow::Result<(Arc<Cluster>, DiskLog, Starts)> {
    let identity = data_dir.identity();
    let process = options.env.random_u64();
    let starts = data_dir.begin_start(process)?;
    let fence = Arc::new(Fence::new(data_dir.accepted()));
    let peers = Peers::new(way(options, identity, Some(process)), fence.clone());
    let (values, log) = start_values(options, data_dir, &volume, peers.clone()).await?;
    values.feed().set_bytes_max(options.buffer_bytes);
    let cluster = Cluster {
        id: identity.cluster_id,
        node: identity.node_id,
        process,
        address: options.peer.address.clone(),
        may_be_copy: options.peer.network.serves().into(),
        values,
        cache: Arc::default(),
        peers,
        fence,
        env: options.env.clone(),
        declaration: options.declaration.clone(),
        level_max: options.level_max,
        volume,
    };
    Ok((Arc::new(cluster), log, starts))
}

/// Founds the cluster if the directory has the bootstrap marker and an empty log. Returns whether it did. On success
/// the bootstrap and joining markers are removed.
///
/// # Errors
/// When a peer in `join` shows that the cluster exists already. When the log is empty and unclaimed, which means
/// that it was lost. When the node still has to join, and `join` names no peer.
pub(crate) async fn found_or_join(
    cluster: &Cluster,
    log: &DiskLog,
    data_dir: &DataDir,
    join: &[String],
) -> anyhow::Result<bool> {
    let values = &cluster.values;
    let is_founded = values.is_founded().await?;
    let (may_found, may_join) = (data_dir.may_found(), data_dir.may_join());
    let founds = may_found && !is_founded;
    if founds {
        if let Some(address) = founding::founded_before(cluster, join).await {
            bail!(founding::second_founding(&address));
        }
        values.found([(values.member(), Peer { address: cluster.address.clone() })].into()).await?;
    } else if !is_founded && !log.is_claimed() {
        // The node may have voted under this identity, and no longer knows for whom.
        bail!(
            "the data directory has an identity, but its log is empty: it was lost. This node cannot come back as \
             itself; start it with an empty data directory, and it joins its cluster as a new node"
        );
    } else if !is_founded && join.is_empty() {
        bail!(
            "this node has not joined its cluster yet, and `join` is empty: set `join` to the peer addresses of the \
             cluster's nodes. The data directory holds no data, and can stay as it is"
        );
    }
    if may_join {
        data_dir.consume_joining()?;
    }
    if may_found {
        data_dir.consume_marker()?;
    }
    Ok(founds)
}

async fn start_values(
    options: &Options,
    data_dir: &DataDir,
    volume: &Arc<Volume>,
    peers: Peers,
) -> anyhow::Result<(Group<DiskEngine>, DiskLog)> {
    let identity = data_dir.identity();
    let page_cache = storage::disk::Options { cache_bytes: options.page_cache_bytes };
    let engine = DiskEngine::open_on(volume.clone(), &data_dir.store(), page_cache).map_err(damage::of_store)?;
    // Until the directory's format is settled.
    engine.keep_format_14(true);
    let segment_bytes_min = segment_bytes(0, 0).min(options.log_segment_bytes);
    let segment_bytes = volume.fit_segments(segment_bytes_min..=options.log_segment_bytes);
    let machine = StateMachine::open(Arc::new(engine), Store::Values)?;
    let log = DiskLog::open(Setup {
        disk: volume.disk(Purpose::Log),
        env: options.env.clone(),
        observer: options.log_observer.clone(),
        dir: data_dir.log(),
        identity: identity.of_log(),
        segment_bytes,
        cache_bytes_max: options.buffer_bytes,
        tail_bytes: options.log_tail_bytes,
    })
    .map_err(damage::of_log)?;
    let member = MemberId { node: identity.node_id, incarnation: 0 };
    if data_dir.may_join() {
        log.claim(member).await.context("cannot write the first record of the log")?;
    }
    let watched_log = log.clone();
    let group_options = consensus::Options {
        group: GroupId::Values,
        member,
        heartbeat: timing::HEARTBEAT,
        election_timeout: timing::ELECTION_TIMEOUT,
        checkpoints: options.checkpoints,
        log_disk_full: Arc::new(move || watched_log.disk_full()),
        quiet: Duration::ZERO,
        state_bytes_max: u64::MAX,
        backlog_bytes_max: options.backlog_bytes_max,
        overhead_bytes_max: None,
        time_file: Some(TimeFile::new(options.disk.clone(), data_dir.time())),
        unarchived_bytes_max: options.unarchived_bytes_max,
        scheduler: Scheduler::default(),
    };
    let (group_log, env) = (log.clone(), options.env.clone());
    let starting = async move {
        Group::start_on_disk(group_options, group_log, peers, machine, env).await.map_err(anyhow::Error::msg)
    };
    Ok((run_on(&options.runtimes.values, starting).await?, log))
}
