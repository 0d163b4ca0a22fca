//! The nodes: real processes, each in its own network namespace if namespaces are available.

use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
    process::ExitStatus,
    time::{Duration, Instant},
};

use anyhow::Context as _;
use insidb_harness::{cluster::Cluster as Nodes, network::Network};

use crate::{clock::FakeClock, disk::SmallDisk};

/// How many nodes there are.
pub(crate) const NODES: usize = 3;
/// Checkpoints and segments are as small as possible, so that logs are purged and snapshots are made constantly.
/// Requests are not logged, since the clients record them.
const SETTINGS: &str = "checkpoint_bytes = 65536\nlog_segment_bytes = 1048576\nlog_tail_bytes = 262144\n\
                        max_value_size = 262144\nlog_format = \"json\"\nlog_level = \"info,server::http::layers=warn\"\n";
/// How long a process may take to exit after SIGTERM. This exceeds its grace period for requests in flight.
const END_WAIT_MAX: Duration = Duration::from_secs(30);

/// Where a node is reached.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Addresses {
    pub(crate) public: SocketAddr,
    pub(crate) private: SocketAddr,
    pub(crate) peer: SocketAddr,
    /// For Redis clients.
    pub(crate) resp: SocketAddr,
}

/// The tools for injecting faults that this machine provides.
#[derive(Default)]
pub(crate) struct Means {
    pub(crate) network: Option<Network>,
    /// The small disk, with the number of the node that uses it.
    pub(crate) disk: Option<(usize, SmallDisk)>,
    pub(crate) clock: Option<FakeClock>,
}

/// The nodes. Faults overlap, so a node that does not run is passed over. On drop, running nodes are killed before their
/// disks and namespaces are removed.
pub(crate) struct Cluster {
    pub(crate) nodes: Nodes,
    pub(crate) means: Means,
}

/// Where a node's disk is mounted.
pub(crate) fn data_dir(dir: &Path, number: usize) -> PathBuf {
    dir.join(format!("node{number}"))
}

impl Cluster {
    /// Configures the nodes without starting them.
    pub(crate) fn new(insid: &Path, dir: &Path, means: Means) -> anyhow::Result<Self> {
        let mut plan = Nodes::plan(NODES).program(insid).dir(dir).settings(SETTINGS);
        if let Some(network) = &means.network {
            plan = plan.network(network);
        }
        let mut nodes = plan.configure();
        for number in 0..NODES {
            std::fs::create_dir_all(data_dir(dir, number)).context("cannot make a data directory")?;
            // A mount point cannot be renamed or removed, so the data goes in a subdirectory.
            nodes.nodes[number].dir = data_dir(dir, number).join("data");
            nodes.nodes[number].environment.extend(means.clock.iter().flat_map(|clock| clock.environment(number)));
            nodes.configure(number);
        }
        Ok(Self { nodes, means })
    }

    pub(crate) fn addresses(&self) -> Vec<Addresses> {
        let nodes = self.nodes.nodes.iter();
        nodes.map(|it| Addresses { public: it.public, private: it.private, peer: it.peer, resp: it.resp }).collect()
    }

    pub(crate) fn spawn(&mut self, number: usize) {
        self.nodes.configure(number);
        self.nodes.spawn(number);
    }

    /// Starts every node that does not run.
    pub(crate) fn spawn_missing(&mut self) {
        for number in 0..NODES {
            if !self.nodes.is_running(number) {
                self.spawn(number);
            }
        }
    }

    pub(crate) fn kill(&mut self, number: usize) {
        if self.nodes.is_running(number) {
            self.nodes.kill(number);
        }
    }

    pub(crate) fn signal(&self, number: usize, name: &str) {
        if self.nodes.is_running(number) {
            self.nodes.signal(number, name);
        }
    }

    /// Stops a node gracefully, and returns its exit status. `None` if it was not running or had to be killed.
    pub(crate) fn stop(&mut self, number: usize) -> Option<ExitStatus> {
        self.signal(number, "TERM");
        let deadline = Instant::now() + END_WAIT_MAX;
        while self.nodes.is_running(number) && Instant::now() < deadline {
            if let Some(status) = self.nodes.ended(number) {
                return Some(status);
            }
            std::thread::park_timeout(Duration::from_millis(5));
        }
        self.kill(number);
        None
    }

    /// Returns a node that has exited by itself, with its exit status, and marks it as not running.
    pub(crate) fn ended(&mut self) -> Option<(usize, ExitStatus)> {
        (0..NODES).find_map(|number| Some((number, self.nodes.ended(number)?)))
    }
}
