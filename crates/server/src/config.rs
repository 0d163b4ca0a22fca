//! The node's settings. Flags override the environment, which overrides the file, which overrides the defaults.
//!
//! 1. [`Config::default`] holds every default. `config/insid.toml` lists them all, and a test compares the two.
//! 2. [`mod@file`] reads a TOML file, [`Config::apply_environment`] the `INSIDB_…` variables, and
//!    [`Config::apply_flags`] the command line.
//! 3. [`mod@check`] checks ranges and dependencies between settings. Every error names the setting and where it was
//!    set.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    path::PathBuf,
    time::Duration,
};

use ipnet::IpNet;
use state::{
    bounds::{self, defaults},
    databases::Numbers,
};
use uuid::Uuid;

mod advertised;
mod check;
mod declaration;
mod environment;
pub(crate) mod file;
pub(crate) mod log_filter;
pub(crate) mod memory;
mod setting;

pub(crate) use environment::{ENVIRONMENT_PREFIX, Environment};
use setting::Setting;
pub(crate) use setting::{
    ADDRESS, BucketAddressing, Bytes, LogFormat, Memory, OnFollowerWrite, Raw, TimeOfDay, address,
};

/// Former settings, which the configurations of earlier releases have. They are accepted, and choose nothing.
pub(crate) const RETIRED: [&str; 2] = ["resp_strict_select", "safeguards"];

/// Whether the nodes of a cluster may differ in a setting.
#[derive(PartialEq)]
enum Reach {
    Own,
    /// The status names each difference.
    Agreed,
}

/// The settings that a file, a variable or a flag has named. They make no difference between two configurations.
#[derive(Clone, Debug, Default)]
pub(crate) struct Named {
    all: BTreeSet<String>,
    /// The named values of those that `memory` has changed.
    ceilings: BTreeMap<&'static str, String>,
}

impl PartialEq for Named {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

/// One setting, with its value as TOML.
struct Line {
    name: &'static str,
    reach: Reach,
    comment: &'static str,
    value: String,
}

macro_rules! settings {
    ($($(#[doc = $doc:expr])* $reach:ident $name:ident: $type:ty = $default:expr;)*) => {
        /// All settings of a node.
        #[derive(Clone, Debug, PartialEq)]
        pub(crate) struct Config { $($(#[doc = $doc])* pub(crate) $name: $type,)*
            pub(crate) named: Named, }

        impl Default for Config {
            fn default() -> Self {
                Self { $($name: $default,)* named: Named::default() }
            }
        }

        impl Config {
            /// Every setting's name.
            pub(crate) const NAMES: &[&str] = &[$(stringify!($name),)*];

            /// Sets one setting. Returns `None` if the name is unknown.
            fn set(&mut self, name: &str, raw: &Raw<'_>) -> Option<Result<(), String>> {
                match name {
                    $(stringify!($name) => Some(setting::parse(raw).map(|value| self.$name = value)),)*
                    _ => None,
                }
            }

            /// The names of the settings whose values differ in `other`.
            pub(crate) fn differences(&self, other: &Self) -> Vec<&'static str> {
                [$((self.$name != other.$name).then_some(stringify!($name)),)*].into_iter().flatten().collect()
            }

            fn lines(&self) -> Vec<Line> {
                vec![$(Line {
                    name: stringify!($name),
                    reach: Reach::$reach,
                    comment: concat!($("#", $doc, "\n",)*),
                    value: self.$name.to_toml(),
                },)*]
            }
        }
    };
}

settings! {
    /// The node's data directory. Only one process can use it at a time.
    Own data_dir: PathBuf = "insidb-data".into();
    /// The HTTP address for tenants. Port 0 picks a free port.
    Own public_address: SocketAddr = SocketAddr::from(([127, 0, 0, 1], 8080));
    /// The HTTP address for operators and metrics.
    Own private_address: SocketAddr = SocketAddr::from(([127, 0, 0, 1], 8081));
    /// The address for Redis clients. It uses TLS if public_tls_certificate is set. Empty: no Redis port.
    Own resp_address: Option<SocketAddr> = None;
    /// Whether a node with INSIDB_PASSWORD takes IPv6 too, if this file's public_address is 0.0.0.0 and the host has IPv6.
    Own ipv6_with_password: bool = false;
    /// The host:port at which clients reach resp_address, which Sentinels tell them. Set it behind NAT, in a container,
    /// or if resp_address is a wildcard. Empty: the same as resp_address.
    Own resp_advertise: String = String::new();
    /// The address at which the node answers as a Redis Sentinel. It needs no password, and has the TLS and the permitted
    /// addresses of the Redis port. Empty: no Sentinel.
    Own sentinel_address: Option<SocketAddr> = None;
    /// The host:port at which clients reach sentinel_address. Empty: the same as sentinel_address.
    Own sentinel_advertise: String = String::new();
    /// The service names under which Sentinel lists the master.
    Agreed sentinel_names: Vec<String> = vec!["mymaster".to_owned()];
    /// PEM files of the public listener's certificate chain and key. Both empty: plain HTTP.
    Own public_tls_certificate: Option<PathBuf> = None;
    /// See public_tls_certificate.
    Own public_tls_key: Option<PathBuf> = None;
    /// PEM files of the private listener's certificate chain and key. Both empty: plain HTTP.
    Own private_tls_certificate: Option<PathBuf> = None;
    /// See private_tls_certificate.
    Own private_tls_key: Option<PathBuf> = None;
    /// The file with the instance secret, from which the root key is derived. The environment variable
    /// INSIDB_INSTANCE_SECRET overrides it.
    Own instance_secret_file: Option<PathBuf> = None;
    /// The file with the previous instance secret, while you rotate the secret. Its root key stays valid too.
    Own instance_secret_previous_file: Option<PathBuf> = None;

    /// The address on which this node listens for the other nodes. Empty: a single node.
    Own peer_address: Option<SocketAddr> = None;
    /// The host:port at which the other nodes connect to this one. Empty: the same as peer_address.
    Own peer_advertise: String = String::new();
    /// The peer addresses of this node's cluster, as in ["node1:8082", "node2:8082"]. If the list is empty, a node
    /// without a data directory founds a new cluster. Otherwise it joins, unless `insid init` or `founder` has made it
    /// the founder.
    Own join: Vec<String> = Vec::new();
    /// For nodes that share one configuration: the address in `join` of the node that founds the cluster. That node
    /// founds it only if all others report that they have no data directory either, so the setting is safe to keep.
    Own founder: String = String::new();
    /// The id of the cluster to join. Set it for a cluster made by `insid recover` or `insid restore`, which print this
    /// line. Empty: whichever cluster responds at `join`.
    Own cluster_id: Option<Uuid> = None;
    /// The host, or the peer address, of the node that should lead both stores while it is healthy. Choose the one next to your
    /// applications. Empty: any node.
    Agreed preferred_leader: String = String::new();
    /// Holds the feature level and all formats, so that an upgrade can be taken back: 10 for release 0.7.0. 0: no hold.
    Agreed feature_level_max: u32 = 0;
    /// PEM files for mutual TLS between the nodes: this node's certificate, its key, and the authority that signed all
    /// nodes' certificates. All empty: the nodes derive their certificates from the instance secret.
    Own peer_tls_certificate: Option<PathBuf> = None;
    /// See peer_tls_certificate.
    Own peer_tls_key: Option<PathBuf> = None;
    /// See peer_tls_certificate.
    Own peer_tls_ca: Option<PathBuf> = None;
    /// How a follower handles a write: "forward" passes it to the leader, and "redirect" responds 307 with the leader's
    /// URL. Many clients, including curl and Python's requests, drop the API key on a redirect.
    Agreed on_follower_write: OnFollowerWrite = OnFollowerWrite::Forward;
    /// The URL at which clients reach this node, as in "https://db1.example:8080". Followers redirect to it. Empty:
    /// derived from public_address.
    Own public_url: String = String::new();
    /// How long the Cache may lack a leader with a majority before it is discarded and restarts empty.
    Agreed cache_reset_after_ms: u64 = 3_000;

    /// The node's memory, as in "512MiB", or "auto" for the limit of its container or else the machine's. It is one pool, and sizes
    /// the settings that are commented out here. One that you set is a ceiling within it. In a file that sets them all, as
    /// earlier releases wrote it, those at their defaults count as not set.
    Own memory: Memory = Memory::Auto;
    /// The maximum size of a key, and of a value: up to 16777216. To give only some API keys
    /// larger values, leave it, and run `insic limits set NAME --max-value-size 16MiB`.
    Agreed max_value_size: Bytes<usize> = Bytes(bounds::VALUE_BYTES_MAX_DEFAULT);
    /// The maximum bytes of keys and values in the Cache. At the limit, keys are evicted from tenants that allow
    /// eviction. If that frees too little, the Cache refuses new data (503 memory_full).
    Agreed cache_bytes_max: Bytes<u64> = Bytes(1 << 30);
    /// How much memory the Cache may take beyond cache_bytes_max, for the overhead of its rows and indexes. Near that
    /// bound, the largest tenants lose keys or are refused first.
    Agreed cache_overhead_bytes_max: Bytes<u64> = Bytes(0);
    /// The maximum bytes of Value Store writes that wait in memory for a checkpoint. Above it, writes slow down.
    Own values_dirty_bytes_max: Bytes<u64> = Bytes(256 << 20);
    /// The size of the read cache for the Value Store's files.
    Own values_page_cache_bytes: Bytes<usize> = Bytes(256 << 20);
    /// The maximum time between two checkpoints of the Value Store.
    Own checkpoint_interval_ms: u64 = 60_000;
    /// A checkpoint starts when this many bytes wait to be written. After a crash, a node may have to replay about 1.5
    /// times as much from the log.
    Own checkpoint_bytes: Bytes<u64> = Bytes(48 << 20);
    /// The minimum size of a Raft log segment. It is raised to fit the largest batch of writes: 4.3 MiB, or 12 times
    /// max_value_size, and grows for an API key with larger values. One more segment is always preallocated.
    Own log_segment_bytes: Bytes<u64> = Bytes(16 << 20);
    /// How much of the Raft log a cluster keeps from before the last checkpoint. A node that has missed less than this
    /// catches up from the log. Otherwise it receives a snapshot of the whole store.
    Own log_tail_bytes: Bytes<u64> = Bytes(consensus::log::disk::TAIL_BYTES_DEFAULT);

    /// The maximum requests in flight, counted separately for tenants and operators. Further requests get 503. One API
    /// key may hold no more of this limit, or of the next two, than it leaves free for others.
    Own requests_in_flight_max: usize = 4_096;
    /// The maximum bytes of request bodies in flight. Further requests get 503.
    Own body_bytes_in_flight_max: Bytes<usize> = Bytes(256 << 20);
    /// The maximum bytes of responses that clients have not read yet. Above it, requests with a large response get 503.
    Own answer_bytes_in_flight_max: Bytes<usize> = Bytes(256 << 20);
    /// The maximum bytes that running requests need to compute: members that they read, scripts, parsed JSON.
    Own work_bytes_in_flight_max: Bytes<usize> = Bytes(2 << 30);
    /// The maximum connections on each listener. A reserve of an eighth more is kept for tenants that have few.
    Own connections_max: usize = 8_192;
    /// The maximum pages of keys that are sent at once. A further iterate request waits for up to a second.
    Own scans_max: usize = 64;
    /// The maximum open watches of one API key on this node. Each also counts against connections_max.
    Own watches_max: usize = 1_000;

    /// The time limit for one backup, whether scheduled or made by `insic backup`.
    Own backup_time_max_ms: u64 = 14_400_000;
    /// The interval of scheduled backups, as in "6h" or "1d". Empty: no scheduled backups.
    /// Settings that begin with backup_ may also go, without that prefix, into a table [backup] at the end of the
    /// file.
    Agreed backup_every: Option<Duration> = None;
    /// The time of day, in UTC, from which backup_every is counted.
    Agreed backup_at: TimeOfDay = TimeOfDay::default();
    /// The number of scheduled backups to keep. Older ones are deleted once a new one is complete.
    Agreed backup_keep: usize = 7;
    /// For how long every second stays restorable, as in "7d". The log is then archived beside the backups, and all nodes must
    /// share their destination. Empty: no history.
    Agreed backup_history: Option<Duration> = None;
    /// The size of the history's backups and log at which its oldest part is deleted early. 0: no bound.
    Agreed backup_history_bytes_max: Bytes<u64> = Bytes(0);
    /// How much log a node keeps while the destination is away: at most half of its free disk space. Beyond that, the history
    /// has a gap.
    Own backup_backlog_bytes_max: Bytes<u64> = Bytes(4 << 30);
    /// The age public keys for which scheduled backups and the archive are encrypted, as in ["age1…"]. Empty: no encryption.
    Agreed backup_recipients: Vec<String> = Vec::new();
    /// The file with the age secret key of a recipient. Without it, the nodes cannot restore a tenant from an encrypted archive.
    Own backup_identity_file: Option<PathBuf> = None;
    /// The directory for scheduled backups, on whichever node is the leader. Set this or backup_bucket.
    Own backup_directory: Option<PathBuf> = None;
    /// The S3-compatible bucket for scheduled backups, as in "s3://name/folder".
    Agreed backup_bucket: String = String::new();
    /// URL of the bucket's service, as in "https://s3.example:9000". Empty: Amazon S3.
    Agreed backup_endpoint: String = String::new();
    /// How requests address the bucket: "path" (s3.example/name) or "virtual-host" (name.s3.example).
    Own backup_addressing: BucketAddressing = BucketAddressing::Path;
    /// The bucket's region.
    Own backup_region: String = "us-east-1".to_owned();
    /// File that sets aws_access_key_id and aws_secret_access_key, as for the AWS tools. It is read for each backup.
    Own backup_credentials_file: Option<PathBuf> = None;
    /// PEM file of the certificate authorities to trust for backup_endpoint. Empty: those of the system.
    Own backup_ca_file: Option<PathBuf> = None;

    /// The request line and headers must arrive within this time from their first byte.
    Own header_timeout_ms: u64 = 10_000;
    /// An idle connection is closed after this time, unless it is an authenticated Redis connection.
    Own idle_timeout_ms: u64 = 75_000;
    /// A request's body must not pause for longer than this.
    Own body_stall_timeout_ms: u64 = 10_000;
    /// A request's body must arrive within this time.
    Own body_timeout_ms: u64 = 60_000;
    /// The time limit for executing a request, counted from its last byte.
    Own request_timeout_ms: u64 = 10_000;
    /// A client that reads nothing of its response for this long is disconnected.
    Own write_timeout_ms: u64 = 30_000;
    /// The time limit for a TLS handshake.
    Own tls_handshake_timeout_ms: u64 = 10_000;
    /// At a shutdown, requests in flight have this long to finish.
    Own shutdown_timeout_ms: u64 = timing::SHUTDOWN_TIMEOUT_DEFAULT.as_millis() as u64;
    /// At a shutdown, /readyz fails for this long while the node still serves, so that load balancers switch to other
    /// nodes.
    Own drain_ms: u64 = 0;
    /// The exit code for failures that a restart cannot fix: a removed node, a copied or damaged data directory, or a
    /// failed sync or checkpoint.
    Own attention_exit_code: u32 = 1;

    /// The rate limit of a new API key, in data operations per second. The node that creates a key applies its own
    /// new_key_ settings. `insic limits set` changes the limits of one key.
    Agreed new_key_rate_per_second: u64 = defaults::RATE_PER_SECOND;
    /// The Value Store quota of a new API key, in bytes of keys and values.
    Agreed new_key_bytes_on_disk: Bytes<u64> = Bytes(defaults::BYTES_ON_DISK);
    /// The Cache quota of a new API key, in bytes of keys and values.
    Agreed new_key_bytes_in_memory: Bytes<u64> = Bytes(defaults::BYTES_IN_MEMORY);
    /// Which of a new API key's two Redis databases are in the volatile Cache: [1] or [0, 1]. Empty: both are durable. It also
    /// applies to the root key, whose keys in a database that changes its store are hidden until you change it back.
    Agreed new_key_cache_databases: Numbers = Numbers::default();

    /// The rate limit for each client address, in Value Store requests per second. 0: no limit.
    Agreed address_rate_values: u32 = 0;
    /// The rate limit for each client address, in Cache requests per second. 0: no limit.
    Agreed address_rate_cache: u32 = 0;
    /// The rate limit for each client address, in requests per second to all other routes. 0: no limit.
    Agreed address_rate_system: u32 = 0;
    /// The networks from which clients may connect, as in ["10.0.0.0/8", "127.0.0.1/32"]. Empty: all.
    Agreed permitted_ips: Vec<IpNet> = Vec::new();
    /// The networks of proxies whose X-Forwarded-For header is trusted.
    Agreed trusted_proxies: Vec<IpNet> = Vec::new();
    /// The origins whose web pages may call the public listener, as in ["https://app.example"]. Empty: none.
    Agreed cors_origins: Vec<String> = Vec::new();
    /// Whether the public listener serves the web console too, without the operators' screens. The private listener
    /// always serves it.
    Agreed public_console: bool = false;

    /// The log level: error, warn, info, debug, trace or off. Modules can have their own, as in
    /// "info,server::http=debug". The environment variable RUST_LOG overrides it.
    Own log_level: String = "info".to_owned();
    /// The log format: "text", "json", or "auto" for text on a terminal and JSON elsewhere.
    Own log_format: LogFormat = LogFormat::Auto;
    /// The number of tenants that have Prometheus metrics of their own: those with the most requests and processor time at
    /// this node in the last hour. /metrics shows them only to an operator's key. 0: none.
    Own metrics_tenants_max: usize = 20;
    /// A request that takes this long enters its tenant's slow log. 0: every request.
    Own slow_request_ms: u64 = 10;
}

/// An invalid setting, and where it was set.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{origin}{}{message}", if origin.is_empty() { "" } else { ": " })]
pub(crate) struct ConfigError {
    /// Where the setting was set: `insid.toml:3`, `INSIDB_DATA_DIR` or `--data-dir`. Empty if no single source is at
    /// fault.
    pub(crate) origin: String,
    /// A one-line description of the error.
    pub(crate) message: String,
}

impl ConfigError {
    /// Wraps an error in a file that a setting names, such as a certificate.
    pub(crate) fn of_file(error: &anyhow::Error) -> Self {
        Self { origin: String::new(), message: format!("{error:#}") }
    }
}

/// Command-line flags, each as its name, the setting that it overrides, and its value if it was given.
pub(crate) type Flags<'a> = [(&'a str, &'a str, Option<String>)];

impl Config {
    /// Formats the settings in effect as TOML, with each description as a comment.
    pub(crate) fn to_toml(&self) -> String {
        Self::format(self.lines(), |_| false)
    }

    /// The same for a node's file, which must not name the settings that follow from others.
    pub(crate) fn to_file(&self) -> String {
        Self::format(self.named_lines(), |name| self.is_sized(name))
    }

    fn format(lines: Vec<Line>, is_derived: impl Fn(&str) -> bool) -> String {
        let format = |Line { name, reach, comment, value }| {
            let note = if reach == Reach::Agreed { "# All nodes must agree.\n" } else { "" };
            format!("{comment}{note}{}{name} = {value}\n", if is_derived(name) { "# " } else { "" })
        };
        Vec::from_iter(lines.into_iter().map(format)).join("\n")
    }

    pub(crate) fn is_named(&self, name: &str) -> bool {
        self.named.all.contains(name)
    }

    /// Treats a setting as if nothing had named it.
    pub(crate) fn forget(&mut self, name: &str) {
        self.named.all.remove(name);
    }

    /// Sets one setting by its name.
    fn apply(&mut self, name: &str, raw: &Raw<'_>, origin: impl FnOnce() -> String) -> Result<(), ConfigError> {
        self.named.all.insert(name.to_owned());
        match self.set(name, raw) {
            Some(Ok(())) => Ok(()),
            Some(Err(expected)) => {
                Err(ConfigError { origin: origin(), message: format!("`{name}` must be {expected}") })
            }
            None if RETIRED.contains(&name) => Ok(()),
            None => Err(ConfigError { origin: origin(), message: unknown(name) }),
        }
    }

    /// Overrides settings with `INSIDB_…` variables. It leaves the unknown ones to [`crate::variables`].
    pub(crate) fn apply_environment(&mut self, environment: &Environment) -> Result<(), ConfigError> {
        for (variable, name, value) in environment.settings() {
            if Self::NAMES.contains(&name.as_str()) {
                self.apply(&name, &Raw::Text(value), || variable.to_owned())?;
            }
        }
        if let Some(directives) = environment.log_directives() {
            directives.clone_into(&mut self.log_level);
        }
        Ok(())
    }

    /// Overrides settings with command-line flags.
    pub(crate) fn apply_flags(&mut self, flags: &Flags<'_>) -> Result<(), ConfigError> {
        for (flag, name, value) in flags {
            if let Some(value) = value {
                self.apply(name, &Raw::Text(value), || (*flag).to_owned())?;
            }
        }
        Ok(())
    }

    /// Sizes the pools by `memory` and checks the final settings, after all overrides.
    ///
    /// # Errors
    /// The first invalid setting, with the variable or flag that set it. The file's own settings were checked when it
    /// was read.
    pub(crate) fn settle(&mut self, environment: &Environment, flags: &Flags<'_>) -> Result<(), ConfigError> {
        self.size_pools().and_then(|()| self.check()).map_err(|(name, fault)| {
            let flag = flags.iter().find(|(_, setting, value)| *setting == name && value.is_some());
            let origin = match flag {
                Some((flag, ..)) => (*flag).to_owned(),
                None => environment.variable_of(name).unwrap_or_default().to_owned(),
            };
            ConfigError { origin, message: format!("`{name}`: {fault}") }
        })
    }
}

fn unknown(name: &str) -> String {
    let nearest = Config::NAMES.iter().min_by_key(|known| strsim::osa_distance(known, name));
    match nearest {
        Some(nearest) => format!("there is no setting `{name}`; the nearest is `{nearest}`"),
        None => format!("there is no setting `{name}`"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn environment(variables: &[(&str, &str)]) -> Environment {
        Environment::new(variables.iter().map(|(name, value)| (name.into(), value.into()))).unwrap()
    }

    const SHIPPED: &str = include_str!("../../../config/insid.toml");

    #[test]
    fn the_shipped_file_shows_every_default() {
        let head = SHIPPED.split_inclusive("\n\n").next().unwrap();
        let expected = format!("{head}{}", Config::default().to_file());
        if std::env::var_os("INSIDB_UPDATE_DOCS").is_some() {
            return std::fs::write(concat!(env!("CARGO_MANIFEST_DIR"), "/../../config/insid.toml"), expected).unwrap();
        }
        assert_eq!(SHIPPED, expected, "config/insid.toml is not what Config::default() says");
        assert_eq!(file::parse(SHIPPED, "insid.toml", "".as_ref()).unwrap(), Config::default());
        assert_eq!(Config::default().check(), Ok(()));
    }

    #[test]
    fn flags_win_over_environment_over_file_over_defaults() {
        let mut config =
            file::parse("scans_max = 2\nlog_level = \"warn\"\nconnections_max = 3\n", "f", "".as_ref()).unwrap();
        let variables = [("INSIDB_SCANS_MAX", "4"), ("INSIDB_CONNECTIONS_MAX", "5"), ("PATH", "x")];
        config.apply_environment(&environment(&variables)).unwrap();
        config
            .apply_flags(&[("--scans", "scans_max", Some("6".to_owned())), ("--data-dir", "data_dir", None)])
            .unwrap();
        assert_eq!((config.scans_max, config.connections_max, config.log_level.as_str()), (6, 5, "warn"));
        assert_eq!(config.data_dir, Config::default().data_dir);
    }

    #[test]
    fn lists_and_addresses_come_from_text_too() {
        let mut config = Config::default();
        let variables = [("INSIDB_PERMITTED_IPS", "10.0.0.0/8, ::1"), ("INSIDB_PUBLIC_ADDRESS", "[::]:1")];
        config.apply_environment(&environment(&variables)).unwrap();
        assert_eq!(config.permitted_ips, ["10.0.0.0/8".parse::<IpNet>().unwrap(), "::1/128".parse().unwrap()]);
        assert_eq!(config.public_address, "[::]:1".parse().unwrap());
    }
}
