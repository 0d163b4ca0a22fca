//! The command line of `insid`.

use std::{net::SocketAddr, path::PathBuf, time::Duration};

use clap::{Args, Parser, Subcommand};

use crate::config;

/// The server of InsiDB, a self-hosted multi-tenant key-value service
#[derive(Debug, Parser)]
#[command(name = "insid", version = state::VERSION, max_term_width = 100)]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub(crate) command: Command,
}

/// The subcommands. Doc comments on variants and fields are the text of `--help`.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run a node or a local cluster for development, without any setup
    Dev(DevArgs),
    /// Run a node from a configuration file
    Run(RunArgs),
    /// Create configuration files and an instance secret for a node or a cluster
    Init(InitArgs),
    /// Check a configuration file and the files that it names, and print the effective settings
    CheckConfig(CheckConfigArgs),
    /// Start a new cluster from one node's data directory, after the other nodes are lost or to clone a cluster
    Recover(RecoverArgs),
    /// Create the first node of a new cluster from a backup, or from an archive at any second
    Restore(RestoreArgs),
    /// Print the root key, which is derived from the instance secret
    RootKey(RootKeyArgs),
    /// Check whether the local node is ready, and exit with 0 or 1: a health check for containers
    Health(HealthArgs),
    /// Replace the outdated pods of a StatefulSet one at a time, from inside Kubernetes. The Helm chart runs this
    Rollout(RolloutArgs),
}

/// The arguments of `insid rollout`.
#[derive(Debug, Args)]
pub(crate) struct RolloutArgs {
    /// The name of the StatefulSet
    pub(crate) name: String,
    /// Fail if a pod is not back after this time
    #[arg(long, value_name = "TIME", default_value = "10m", value_parser = text::duration::parse)]
    pub(crate) wait: Duration,
}

/// The arguments of `insid dev`.
#[derive(Debug, Args)]
pub(crate) struct DevArgs {
    /// The data directory. With several nodes, each has a subdirectory
    #[arg(long, value_name = "DIR", default_value = "insidb-data")]
    pub(crate) data_dir: PathBuf,
    /// The number of nodes. Three survive one failure, five survive two, and seven survive three
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=NODES_MAX))]
    pub(crate) nodes: u16,
    /// The HTTP address for tenants. Port 0 picks a free port. Each further node adds 2 to the port [default: 127.0.0.1:8080]
    #[arg(long, value_name = "ADDR", value_parser = address)]
    pub(crate) public: Option<SocketAddr>,
    /// The HTTP address for operators and metrics. Ports are assigned as for --public [default: 127.0.0.1:8081]
    #[arg(long, value_name = "ADDR", value_parser = address)]
    pub(crate) private: Option<SocketAddr>,
    /// The address for Redis clients. Port 0 picks a free port. Each further node adds 1 to the port [default:
    /// 127.0.0.1:6380 if it is free; port 6379 with INSIDB_PASSWORD; none with several nodes]
    #[arg(long, value_name = "ADDR", value_parser = address)]
    pub(crate) resp: Option<SocketAddr>,
    /// Answer as a Redis Sentinel at this address, such as 127.0.0.1:26380. Ports are assigned as for --resp [default: no
    /// Sentinel]
    #[arg(long, value_name = "ADDR", value_parser = address)]
    pub(crate) sentinel: Option<SocketAddr>,
    /// Keep every second of this time restorable, such as 1d. The archive is DIR/archive, of at most 10 GiB
    #[arg(long, value_name = "TIME", value_parser = text::duration::parse)]
    pub(crate) history: Option<Duration>,
    /// The log level: error, warn, info, debug or trace
    #[arg(long, value_name = "LEVEL")]
    pub(crate) log_level: Option<String>,
}

/// Parses an address flag by the same rules as an address setting.
fn address(text: &str) -> Result<SocketAddr, String> {
    config::address(text).ok_or_else(|| format!("it must be {}", config::ADDRESS))
}

fn moment(text: &str) -> Result<text::moment::Moment, String> {
    text::moment::parse(text).map_err(|forms| format!("it must be {forms}"))
}

/// The most nodes that `insid dev` and `insid init` set up. A cluster has at most seven voters.
const NODES_MAX: i64 = 7;

/// The arguments of `insid run`. Flags override the environment, which overrides the file.
#[derive(Debug, Args)]
pub(crate) struct RunArgs {
    /// The configuration file (TOML)
    #[arg(long, value_name = "FILE")]
    pub(crate) config: PathBuf,
    /// The data directory. Overrides the setting data_dir
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: Option<String>,
    /// The HTTP address for tenants. Overrides the setting public_address
    #[arg(long, value_name = "ADDR")]
    pub(crate) public: Option<String>,
    /// The HTTP address for operators and metrics. Overrides the setting private_address
    #[arg(long, value_name = "ADDR")]
    pub(crate) private: Option<String>,
    /// The log level: error, warn, info, debug or trace. Overrides the setting log_level
    #[arg(long, value_name = "LEVEL")]
    pub(crate) log_level: Option<String>,
    /// Shut down as on SIGTERM when standard input is closed, so that the node does not outlive its parent process
    #[arg(long)]
    pub(crate) stop_with_stdin: bool,
}

/// The arguments of `insid init`.
#[derive(Debug, Args)]
pub(crate) struct InitArgs {
    /// The directory to create for the configuration, the instance secret and the data
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: PathBuf,
    /// Configure N nodes on this machine, each in a subdirectory of DIR. Ports are assigned as by `insid dev`
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=NODES_MAX), conflicts_with = "node")]
    pub(crate) nodes: Option<u16>,
    /// Configure a node for the machine with this host name or IP address. Repeat the option for each node
    #[arg(long, value_name = "HOST", value_delimiter = ',')]
    pub(crate) node: Vec<String>,
    /// The HTTP address for tenants. With --node, every machine uses it [default: 127.0.0.1:8080; with --node, port 8080
    /// at HOST's IP address, or at 0.0.0.0 if HOST is a name]
    #[arg(long, value_name = "ADDR", value_parser = address)]
    pub(crate) public: Option<SocketAddr>,
    /// The HTTP address for operators and metrics [default: 127.0.0.1:8081]
    #[arg(long, value_name = "ADDR", value_parser = address)]
    pub(crate) private: Option<SocketAddr>,
    /// Accept Redis clients at this address, such as 127.0.0.1:6380. With --node, every machine uses it [default: no
    /// Redis port]
    #[arg(long, value_name = "ADDR", value_parser = address)]
    pub(crate) resp: Option<SocketAddr>,
    /// Answer as a Redis Sentinel at this address, such as 127.0.0.1:26380. Ports are assigned as for --resp [default: no
    /// Sentinel]
    #[arg(long, value_name = "ADDR", value_parser = address)]
    pub(crate) sentinel: Option<SocketAddr>,
    /// Keep every second of this time restorable, such as 7d. Without --backup-directory, the archive is DIR/archive, of at
    /// most 10 GiB
    #[arg(long, value_name = "TIME", value_parser = text::duration::parse, conflicts_with = "from")]
    pub(crate) history: Option<Duration>,
    /// With --history: the directory of the archive, which all nodes must share. For a bucket, use --settings instead
    #[arg(long, value_name = "DIR", requires = "history")]
    pub(crate) backup_directory: Option<PathBuf>,
    /// A TOML file with further settings for all nodes, such as the table [backup]. Each node gets a copy of the files that it names
    #[arg(long, value_name = "FILE", conflicts_with = "from")]
    pub(crate) settings: Option<PathBuf>,
    /// Each node's memory, such as 512MiB, or auto for the limit of its container or machine. It sizes all pools and caches
    #[arg(long, value_name = "SIZE")]
    pub(crate) memory: Option<String>,
    /// The manual of 0.7.0 has this flag. Every directory is reusable.
    #[arg(long = "reusable", hide = true)]
    _reusable: bool,
    /// With --node: the port for connections between the nodes [default: 8082]
    #[arg(long, value_name = "PORT", requires = "node", conflicts_with = "nodes")]
    pub(crate) peer_port: Option<u16>,
    /// With several nodes: create a certificate authority and a certificate for each node, in place of those that
    /// the nodes derive from the instance secret
    #[arg(long)]
    pub(crate) peer_tls: bool,
    /// Create a self-signed certificate for these host names and IP addresses, and use TLS on the HTTP and Redis ports
    #[arg(long, value_name = "NAME", num_args = 1.., value_delimiter = ',')]
    pub(crate) certificate_for: Vec<String>,
    /// Configure a further node, for the machine in --node, from this configuration file of an existing node. The
    /// existing node's settings, ports and TLS replace the defaults
    #[arg(long, value_name = "FILE", requires = "node", conflicts_with_all = ["nodes", "peer_tls"])]
    pub(crate) from: Option<PathBuf>,
    /// With --from: the key of the certificate authority that --peer-tls created [default: peer-ca.key beside the
    /// existing node's directory]
    #[arg(long, value_name = "FILE", requires = "from")]
    pub(crate) peer_ca_key: Option<PathBuf>,
    /// With --from: the new node's peer certificate, if your own certificate authority issues it
    #[arg(long, value_name = "FILE", requires_all = ["from", "peer_key"], conflicts_with = "peer_ca_key")]
    pub(crate) peer_certificate: Option<PathBuf>,
    /// The private key of --peer-certificate
    #[arg(long, value_name = "FILE", requires = "peer_certificate")]
    pub(crate) peer_key: Option<PathBuf>,
}

/// The arguments of `insid check-config`.
#[derive(Debug, Args)]
pub(crate) struct CheckConfigArgs {
    /// The configuration file (TOML)
    #[arg(value_name = "FILE")]
    pub(crate) file: PathBuf,
}

/// The arguments of `insid root-key`.
#[derive(Debug, Args)]
pub(crate) struct RootKeyArgs {
    /// The configuration file (TOML) that names the instance secret's file. INSIDB_INSTANCE_SECRET overrides that file
    #[arg(long, value_name = "FILE")]
    pub(crate) config: PathBuf,
    /// Print the node's listeners and credentials as JSON, for an `insic` in the same container
    #[arg(long, hide = true, conflicts_with = "command")]
    pub(crate) for_insic: bool,
    /// Run this command with the key in INSIDB_API_KEY instead, as in `-- insic doctor`
    #[arg(last = true)]
    pub(crate) command: Vec<std::ffi::OsString>,
}

/// The arguments of `insid health`.
#[derive(Debug, Args)]
pub(crate) struct HealthArgs {
    /// The node's configuration file (TOML)
    #[arg(long, value_name = "FILE")]
    pub(crate) config: PathBuf,
    /// Check only that the process responds (/livez), not that it is ready (/readyz)
    #[arg(long)]
    pub(crate) live: bool,
}

/// The arguments of `insid restore`.
#[derive(Debug, Args)]
#[command(group = clap::ArgGroup::new("target").required(true).args(["data_dir", "check"]))]
pub(crate) struct RestoreArgs {
    /// A backup, or `-` for standard input. Or an archive: its directory, or its bucket as s3://name/folder
    #[arg(value_name = "FILE|DIRECTORY|BUCKET")]
    pub(crate) file: PathBuf,
    /// With an archive: a time such as "2026-03-01 14:02:59" (UTC, unless it ends in an offset), "10m ago", or a position
    /// [default: the last archived write]
    #[arg(long, value_name = "TIME|POSITION", value_parser = moment)]
    pub(crate) at: Option<text::moment::Moment>,
    /// With --at: restore even if a gap in the archive hides which API keys were revoked after that moment
    #[arg(long, requires = "at")]
    pub(crate) accept_gap: bool,
    /// With an archive that holds several clusters: the id of one, or its start
    #[arg(long, value_name = "ID")]
    pub(crate) cluster: Option<String>,
    /// With the archive of a cluster that was rolled back: the line of another history [default: the history that was written last]
    #[arg(long, value_name = "ID")]
    pub(crate) line: Option<state::history::LineId>,
    /// A configuration file whose table [backup] has the bucket's credentials and endpoint, and the identity
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// The file with the age secret key, if the backups are encrypted
    #[arg(long, value_name = "FILE")]
    pub(crate) identity: Option<PathBuf>,
    /// The data directory to restore into. It must be missing, empty, or created by `insid init` and never started
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: Option<PathBuf>,
    /// Only prove that the restore works: restore below TMPDIR, start a node there without ports, verify its data, and remove it
    #[arg(long)]
    pub(crate) check: bool,
}

/// The arguments of `insid recover`.
#[derive(Debug, Args)]
pub(crate) struct RecoverArgs {
    /// The data directory of a stopped node, or a copy of it
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: PathBuf,
    /// Do not ask for confirmation
    #[arg(long)]
    pub(crate) yes: bool,
}
