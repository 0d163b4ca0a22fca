//! The options for starting a node.

use std::{path::PathBuf, sync::Arc, time::Duration};

use consensus::{CheckpointPolicy, env::Env, log::disk::Observer};
use peer::{Network, PeerTls, head::Token};
use state::settings::Declaration;
use storage::fs::Disk;

use super::runtimes::Runtimes;

/// How this node communicates with the other nodes.
pub struct PeerSide {
    /// The transport for peer messages.
    pub network: Box<dyn Network>,
    /// The address that this node advertises to its peers, as `host:port`. Empty on a single node.
    pub address: String,
    /// Peer addresses of the cluster.
    pub join: Vec<String>,
    /// The cluster's token.
    pub token: Token,
    /// The certificates for mutual TLS.
    pub tls: PeerTls,
}

/// The options for starting a node.
pub struct Options {
    /// The data directory.
    pub data_dir: PathBuf,
    /// Bytes of one segment of the log.
    pub log_segment_bytes: u64,
    /// Bytes of the log that are kept after a checkpoint, so that lagging members can catch up without a snapshot.
    pub log_tail_bytes: u64,
    /// The most bytes of log that are kept because the archive does not have them yet. 0 on a node without history.
    pub unarchived_bytes_max: u64,
    /// Bytes of the disk engine's page cache.
    pub page_cache_bytes: usize,
    /// When to write a checkpoint, and how much unsaved state is allowed.
    pub checkpoints: CheckpointPolicy,
    /// The disk.
    pub disk: Arc<dyn Disk>,
    /// Is notified of every sync of the log.
    pub log_observer: Arc<dyn Observer>,
    /// The clock, randomness and threads.
    pub env: Arc<dyn Env>,
    /// The runtimes for the node's tasks.
    pub runtimes: Runtimes,
    /// How the others reach the node.
    pub peer: PeerSide,
    /// The base URL at which clients reach this node.
    pub public_url: String,
    /// How long the cache group may lack a majority before it is reset to an empty generation.
    pub cache_reset_after: Duration,
    /// The settings that bind the other nodes too.
    pub declaration: Declaration,
    /// The size of the log's cache, and of each store's histories for watchers.
    pub buffer_bytes: usize,
    /// As [`consensus::Options::backlog_bytes_max`].
    pub backlog_bytes_max: u64,
    /// The highest feature level to which the cluster may be raised.
    pub level_max: u32,
    /// Whether this node should lead both groups.
    pub is_preferred: bool,
}
