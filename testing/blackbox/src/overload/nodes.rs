//! The nodes under overload, and their resource usage as the operating system reports it.

use std::{
    fs,
    net::SocketAddr,
    panic,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, anyhow, ensure};
use insidb_client::{ApiKey, Client, account::LimitsPatch};
use insidb_harness::cluster::Cluster;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// How long an operator waits for an answer.
const OPERATOR_WAIT_MAX: Duration = Duration::from_secs(10);

/// One node.
pub(super) struct Node {
    pub(super) public: SocketAddr,
    pub(super) private: SocketAddr,
    pub(super) pid: u32,
}

/// The nodes of a cluster. Killed when dropped.
pub(super) struct Nodes {
    cluster: Cluster,
    pub(super) nodes: Vec<Node>,
}

impl Nodes {
    /// Starts so many nodes with these settings, and returns when all of them are ready.
    pub(super) fn start(insid: &Path, dir: &Path, count: usize, settings: &[(&str, u64)]) -> anyhow::Result<Self> {
        fs::create_dir_all(dir).with_context(|| format!("cannot make {}", dir.display()))?;
        // Logging every request would dominate the work of a busy node.
        let mut toml = "log_level = \"warn\"\n".to_owned();
        toml.extend(settings.iter().map(|(name, value)| format!("{name} = {value}\n")));
        let cluster = panic::catch_unwind(|| Cluster::plan(count).program(insid).dir(dir).settings(&toml).start());
        let cluster = cluster.map_err(|_| anyhow!("the nodes do not start"))?;
        let nodes = cluster.nodes.iter().enumerate();
        let nodes = nodes.map(|(number, it)| Node { public: it.public, private: it.private, pid: cluster.pid(number) });
        Ok(Self { nodes: nodes.collect(), cluster })
    }

    pub(super) fn public(&self) -> Vec<SocketAddr> {
        self.nodes.iter().map(|node| node.public).collect()
    }

    /// A client of the first node with the root key.
    pub(super) fn operator(&self) -> anyhow::Result<Client> {
        let Node { public, private, .. } = &self.nodes[0];
        Ok(Client::builder()
            .url(format!("http://{public}"))
            .admin_url(format!("http://{private}"))
            .key(&self.cluster.root_key)
            .timeout(OPERATOR_WAIT_MAX)
            .tries_max(1)
            .build()?)
    }

    /// A tenant's key with this rate limit and ample quotas.
    pub(super) async fn tenant(&self, name: &str, rate_per_second: i64) -> anyhow::Result<String> {
        let admin = self.operator()?;
        let made = admin.admin().create_key(name, None).await?;
        let mut limits = LimitsPatch::default();
        (limits.bytes_on_disk, limits.bytes_in_memory) = (Some(1 << 40), Some(1 << 40));
        limits.rate_per_second_data_limit = Some(rate_per_second);
        admin.admin().set_limits(ApiKey::Uuid(made.key_uuid), limits).await?;
        Ok(made.key)
    }

    /// Stops the nodes gracefully.
    pub(super) fn stop(mut self) -> anyhow::Result<()> {
        for number in 0..self.nodes.len() {
            let code = self.cluster.stop(number);
            ensure!(code == Some(0), "node {number} ended with {code:?}");
        }
        Ok(())
    }
}

impl Node {
    fn proc(&self) -> PathBuf {
        Path::new("/proc").join(self.pid.to_string())
    }

    /// Reads a memory field of `/proc/<pid>/status`, in bytes.
    fn memory(&self, name: &str) -> anyhow::Result<u64> {
        let status = fs::read_to_string(self.proc().join("status")).context("a node is gone")?;
        let line = status.lines().find_map(|line| line.strip_prefix(name)).context("the system tells no memory")?;
        let kib: u64 = line.trim_start_matches(':').trim().trim_end_matches(" kB").parse()?;
        Ok(kib * 1024)
    }

    /// The node's resident memory, in bytes.
    pub(super) fn resident_bytes(&self) -> anyhow::Result<u64> {
        self.memory("VmRSS")
    }

    /// The peak resident memory since [`Node::forget_peak`], in bytes.
    pub(super) fn peak_bytes(&self) -> anyhow::Result<u64> {
        self.memory("VmHWM")
    }

    pub(super) fn forget_peak(&self) -> anyhow::Result<()> {
        fs::write(self.proc().join("clear_refs"), "5").context("cannot reset the peak of a node's memory")
    }

    /// How many files and connections it has open.
    pub(super) fn open_files(&self) -> usize {
        fs::read_dir(self.proc().join("fd")).map_or(0, Iterator::count)
    }
}

/// Raises the open file limit of this process and its children to the maximum, and returns it.
pub(super) fn raise_file_limit() -> anyhow::Result<u64> {
    let limit = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit })
        .context("cannot raise the limit of files")?;
    Ok(limit.maximum.unwrap_or(u64::MAX))
}
