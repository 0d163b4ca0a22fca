//! What a node is started with.

use std::{path::PathBuf, sync::Arc, time::Duration};

use consensus::{CheckpointPolicy, env::Env, log::disk::Observer};
use peer::{Network, PeerTls, head::Token};
use storage::fs::Disk;

use super::runtimes::Runtimes;

/// How a node is reached by the others.
pub struct PeerSide {
    /// What carries messages.
    pub network: Box<dyn Network>,
    /// What the others call it, as `host:port`; empty on a single node.
    pub address: String,
    /// Peer addresses of the cluster.
    pub join: Vec<String>,
    /// The cluster's token.
    pub token: Token,
    /// Mutual TLS, when configured.
    pub tls: Option<PeerTls>,
}

/// What a node is started with.
pub struct Options {
    /// The data directory.
    pub data_dir: PathBuf,
    /// Bytes of one segment of the log.
    pub log_segment_bytes: u64,
    /// Bytes of the log that are kept for members that lag.
    pub log_tail_bytes: u64,
    /// Bytes of the disk engine's page cache.
    pub page_cache_bytes: usize,
    /// When checkpoints are made, and how much may wait for one.
    pub checkpoints: CheckpointPolicy,
    /// The disk.
    pub disk: Arc<dyn Disk>,
    /// Who is told of every sync of the log.
    pub log_observer: Arc<dyn Observer>,
    /// The clock, randomness and threads.
    pub env: Arc<dyn Env>,
    /// Where its tasks run.
    pub runtimes: Runtimes,
    /// How the others reach the node.
    pub peer: PeerSide,
    /// The base of the URLs at which clients reach it.
    pub public_url: String,
    /// How long the cache may be without a majority before it is given up.
    pub cache_reset_after: Duration,
    /// The most bytes of keys and values that the cache may hold while this node leads the cache group.
    pub cache_bytes_max: u64,
}
