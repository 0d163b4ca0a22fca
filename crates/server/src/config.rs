//! Settings: flags win over the environment, the environment over the file, the file over the defaults.
//!
//! 1. [`Config::default`] holds every default. `config/insid.toml` shows them all, and a test holds it equal.
//! 2. [`mod@file`] reads a TOML file, [`Config::apply_environment`] the `INSIDB_…` variables, [`Config::apply_flags`] the
//!    command line. Each setting has one name in all three.
//! 3. [`mod@check`] checks ranges and what must fit together. Every error names the setting and the place where it was
//!    set.

use std::{fmt, net::SocketAddr, path::PathBuf, time::Duration};

use ipnet::IpNet;
use state::bounds::{self, defaults};
use uuid::Uuid;

mod check;
mod environment;
pub(crate) mod file;
mod setting;

pub(crate) use environment::{ENVIRONMENT_PREFIX, Environment};
use setting::Setting;
pub(crate) use setting::{ADDRESS, BucketAddressing, Bytes, LogFormat, OnFollowerWrite, Raw, TimeOfDay, address};

macro_rules! settings {
    ($($(#[doc = $doc:expr])* $name:ident: $type:ty = $default:expr;)*) => {
        /// All settings of a node.
        #[derive(Clone, Debug, PartialEq)]
        pub(crate) struct Config { $($(#[doc = $doc])* pub(crate) $name: $type,)* }

        impl Default for Config {
            fn default() -> Self {
                Self { $($name: $default,)* }
            }
        }

        impl Config {
            /// Every setting's name.
            pub(crate) const NAMES: &[&str] = &[$(stringify!($name),)*];

            /// Sets one setting; none when there is no such setting.
            fn set(&mut self, name: &str, raw: &Raw<'_>) -> Option<Result<(), String>> {
                match name {
                    $(stringify!($name) => Some(setting::parse(raw).map(|value| self.$name = value)),)*
                    _ => None,
                }
            }

            /// The names of the settings in which the two differ.
            pub(crate) fn differences(&self, other: &Self) -> Vec<&'static str> {
                [$((self.$name != other.$name).then_some(stringify!($name)),)*].into_iter().flatten().collect()
            }

            /// The settings as a TOML file, each below its description.
            pub(crate) fn to_toml(&self) -> String {
                let mut toml = String::new();
                $(
                    $(toml += &format!("#{}\n", $doc);)*
                    toml += &format!("{} = {}\n\n", stringify!($name), self.$name.to_toml());
                )*
                toml.truncate(toml.trim_end().len());
                toml + "\n"
            }
        }
    };
}

settings! {
    /// Where the node keeps everything. Locked against a second process.
    data_dir: PathBuf = "insidb-data".into();
    /// Where tenants' requests are taken. Port 0 picks a free one.
    public_address: SocketAddr = SocketAddr::from(([127, 0, 0, 1], 8080));
    /// Where operators' requests and monitors are taken.
    private_address: SocketAddr = SocketAddr::from(([127, 0, 0, 1], 8081));
    /// Where Redis clients are taken, with the public listener's certificate if there is one. Empty: nowhere.
    resp_address: Option<SocketAddr> = None;
    /// PEM files of the public listener's certificate chain and key. Both empty: plain HTTP.
    public_tls_certificate: Option<PathBuf> = None;
    /// See public_tls_certificate.
    public_tls_key: Option<PathBuf> = None;
    /// PEM files of the private listener's certificate chain and key. Both empty: plain HTTP.
    private_tls_certificate: Option<PathBuf> = None;
    /// See private_tls_certificate.
    private_tls_key: Option<PathBuf> = None;
    /// File that holds the instance secret, from which the root key is derived. The environment variable
    /// INSIDB_INSTANCE_SECRET wins over it.
    instance_secret_file: Option<PathBuf> = None;
    /// File that holds the former instance secret, while the nodes change to a new one. Its root key stays valid too.
    instance_secret_previous_file: Option<PathBuf> = None;

    /// Where the other nodes of the cluster are taken. Empty: a single node, which takes none.
    peer_address: Option<SocketAddr> = None;
    /// What the other nodes call that address, as host:port. Empty: peer_address itself.
    peer_advertise: String = String::new();
    /// Peer addresses of the cluster that this node belongs to or joins, as in ["node1:8082", "node2:8082"]. With an
    /// empty list a node without a data directory founds a cluster of its own; otherwise it never does, unless `insid
    /// init` gave its directory the permission to, once, or `founder` names it.
    join: Vec<String> = Vec::new();
    /// For nodes that share one configuration: the address in `join` of the node that founds the cluster. It does so only
    /// when all the others answer that they have no data directory either, so the setting may stay.
    founder: String = String::new();
    /// Id of the cluster that this node joins, where `insid recover` made it: the command prints this line. Such a cluster
    /// has a peers' token of its own. Empty: the cluster that answers at `join`.
    cluster_id: Option<Uuid> = None;
    /// PEM files of this node's certificate and key among the nodes, and of the authority that signed all of theirs. All
    /// empty: plain connections, for a network that is yours alone.
    peer_tls_certificate: Option<PathBuf> = None;
    /// See peer_tls_certificate.
    peer_tls_key: Option<PathBuf> = None;
    /// See peer_tls_certificate.
    peer_tls_ca: Option<PathBuf> = None;
    /// What a node that does not lead does with a write: forward passes it on, redirect answers 307 with the leader's URL.
    /// Many clients, curl and Python's requests among them, drop the API key when they follow that. The same on every node.
    on_follower_write: OnFollowerWrite = OnFollowerWrite::Forward;
    /// Where clients reach this node, as in "https://db1.example:8080". What the others redirect to. Empty: made from
    /// public_address.
    public_url: String = String::new();
    /// How long the cache may be without a leader that has a majority before it is given up and begins anew, empty.
    cache_reset_after_ms: u64 = 3_000;

    /// Most bytes of a key, and of a value: up to 16777216. The same on every node.
    max_value_size: Bytes<usize> = Bytes(bounds::VALUE_BYTES_MAX_DEFAULT);
    /// Most bytes of keys and values in the Cache. At the bound, API keys that allow eviction lose keys.
    /// If that cannot free enough, the Cache takes no new data (503 memory_full).
    cache_bytes_max: Bytes<u64> = Bytes(1 << 30);
    /// Most bytes of the Value Store that are in memory and not yet in the store file. Past it writes slow down.
    values_dirty_bytes_max: Bytes<u64> = Bytes(256 << 20);
    /// Bytes of the store file that are cached in memory.
    values_page_cache_bytes: Bytes<usize> = Bytes(256 << 20);
    /// A checkpoint of the Value Store begins this long after the last one at the latest.
    checkpoint_interval_ms: u64 = 60_000;
    /// A checkpoint begins when it has this many bytes to write. After a crash, about half as many more may have to be applied.
    checkpoint_bytes: Bytes<u64> = Bytes(48 << 20);
    /// Least bytes of one segment of the log; more where what is written together needs it: 4.3 MiB, or
    /// 12 times max_value_size. One more is always filled ahead.
    log_segment_bytes: Bytes<u64> = Bytes(16 << 20);
    /// Bytes of the log that are kept behind a checkpoint in a cluster: a node that was away while no more was written
    /// catches up from them; past it, it takes a copy of the whole store.
    log_tail_bytes: Bytes<u64> = Bytes(consensus::log::disk::TAIL_BYTES_DEFAULT);

    /// Most requests in flight, on each of the two listeners. Past it they are answered 503. No API key holds more of
    /// them than it leaves free, nor of the two bounds on bytes below.
    requests_in_flight_max: usize = 4_096;
    /// Most bytes of request bodies in flight. Past it they are answered 503.
    body_bytes_in_flight_max: Bytes<usize> = Bytes(256 << 20);
    /// Most bytes of answers that their clients have not taken yet. Past it what has a long answer is answered 503.
    answer_bytes_in_flight_max: Bytes<usize> = Bytes(256 << 20);
    /// Most connections on each listener. Past it they are answered 503 and closed.
    connections_max: usize = 8_192;
    /// Most pages of keys being read at a time. Others wait for their turn, for a second at most.
    scans_max: usize = 64;

    /// A backup must be taken within this time: see `insic backup`.
    backup_time_max_ms: u64 = 14_400_000;
    /// Time between the backups that the cluster makes by itself, as in "6h" or "1d". Empty: it makes none. Give all nodes the
    /// same. The settings that begin with backup_ may also stand without that word in a table [backup] at the file's end.
    backup_every: Option<Duration> = None;
    /// Time of day, in UTC, from which backup_every counts.
    backup_at: TimeOfDay = TimeOfDay::default();
    /// How many of these backups are kept. Older ones are deleted once a new one is whole.
    backup_keep: usize = 7;
    /// Directory that they go to, on the node that leads. Set this or backup_bucket.
    backup_directory: Option<PathBuf> = None;
    /// S3-compatible bucket that they go to, as in "s3://name/folder".
    backup_bucket: String = String::new();
    /// URL of the bucket's service, as in "https://s3.example:9000". Empty: Amazon S3.
    backup_endpoint: String = String::new();
    /// Where requests name the bucket: "path" (s3.example/name) or "virtual-host" (name.s3.example).
    backup_addressing: BucketAddressing = BucketAddressing::Path;
    /// The bucket's region.
    backup_region: String = "us-east-1".to_owned();
    /// File that sets aws_access_key_id and aws_secret_access_key, as for the AWS tools. It is read for each backup.
    backup_credentials_file: Option<PathBuf> = None;
    /// PEM file of the authorities that vouch for the bucket's service. Empty: the system's.
    backup_ca_file: Option<PathBuf> = None;

    /// A request's head must arrive within this time from its first byte.
    header_timeout_ms: u64 = 10_000;
    /// A connection without a request is closed after this time.
    idle_timeout_ms: u64 = 75_000;
    /// A request's body must not pause for longer than this.
    body_stall_timeout_ms: u64 = 10_000;
    /// A request's body must arrive within this time.
    body_timeout_ms: u64 = 60_000;
    /// The store must have answered within this time, counted from the request's last byte.
    request_timeout_ms: u64 = 10_000;
    /// A client that takes nothing of its answer for this long is cut off.
    write_timeout_ms: u64 = 30_000;
    /// A TLS handshake must be done within this time.
    tls_handshake_timeout_ms: u64 = 10_000;
    /// What is in flight at a shutdown has this long to finish.
    shutdown_timeout_ms: u64 = 10_000;
    /// At a stop, /readyz fails for this long while the node still serves, so that load balancers turn to other nodes.
    drain_ms: u64 = 0;
    /// Exit code of the ends that no restart mends: removed, a copy, damaged, a failed sync or checkpoint.
    attention_exit_code: u32 = 1;

    /// Data operations per second of a new API key. This and the two quotas below are those of the node that makes the
    /// key: give all nodes the same. `insic limits set` changes them for one key.
    new_key_rate_per_second: u64 = defaults::RATE_PER_SECOND;
    /// Most bytes of keys and values that a new API key may hold in the Value Store.
    new_key_bytes_on_disk: Bytes<u64> = Bytes(defaults::BYTES_ON_DISK);
    /// Most bytes of keys and values that a new API key may hold in the Cache.
    new_key_bytes_in_memory: Bytes<u64> = Bytes(defaults::BYTES_IN_MEMORY);

    /// Requests per second and client address to the Value Store's data; 0 is no limit.
    address_rate_values: u32 = 0;
    /// Requests per second and client address to the Cache's data; 0 is no limit.
    address_rate_cache: u32 = 0;
    /// Requests per second and client address to all other routes; 0 is no limit.
    address_rate_system: u32 = 0;
    /// Networks whose addresses may use this node, as in ["10.0.0.0/8", "127.0.0.1/32"]. Empty: all.
    permitted_ips: Vec<IpNet> = Vec::new();
    /// Networks of proxies whose X-Forwarded-For is believed.
    trusted_proxies: Vec<IpNet> = Vec::new();

    /// What is logged: error, warn, info, debug, trace or off, and levels for parts of the program, as in
    /// "info,server::http=debug". The environment variable RUST_LOG wins over it.
    log_level: String = "info".to_owned();
    /// How: text for people, json for machines, auto for text on a terminal and json elsewhere.
    log_format: LogFormat = LogFormat::Auto;
}

/// What is wrong with a setting, and where it was set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ConfigError {
    /// `insid.toml:3`, `INSIDB_DATA_DIR`, `--data-dir`; empty when it is the settings together.
    pub(crate) origin: String,
    /// What is wrong, in a line.
    pub(crate) message: String,
}

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.origin.is_empty() { f.write_str(&self.message) } else { write!(f, "{}: {}", self.origin, self.message) }
    }
}

impl std::error::Error for ConfigError {}

impl ConfigError {
    /// A fault of a file that a setting names.
    pub(crate) fn of_file(error: &anyhow::Error) -> Self {
        Self { origin: String::new(), message: format!("{error:#}") }
    }
}

/// Flags of the command line: each with the setting that it sets, and its value where it was given.
pub(crate) type Flags<'a> = [(&'a str, &'a str, Option<String>)];

impl Config {
    /// Sets one setting by its name.
    fn apply(&mut self, name: &str, raw: &Raw<'_>, origin: impl FnOnce() -> String) -> Result<(), ConfigError> {
        match self.set(name, raw) {
            Some(Ok(())) => Ok(()),
            Some(Err(expected)) => {
                Err(ConfigError { origin: origin(), message: format!("`{name}` must be {expected}") })
            }
            None => Err(ConfigError { origin: origin(), message: unknown(name) }),
        }
    }

    /// Lays environment variables over the settings. Variables of other names are other programs' matter, unless they
    /// are a slip of the pen away from a setting's.
    pub(crate) fn apply_environment(&mut self, environment: &Environment) -> Result<(), ConfigError> {
        for (variable, name, value) in environment.settings() {
            let known = Self::NAMES.contains(&name.as_str());
            let is_typo = || Self::NAMES.iter().any(|known| strsim::osa_distance(known, &name) <= 2);
            if known || is_typo() {
                self.apply(&name, &Raw::Text(value), || variable.to_owned())?;
            }
        }
        if let Some(directives) = environment.log_directives() {
            directives.clone_into(&mut self.log_level);
        }
        Ok(())
    }

    /// Lays flags over the settings.
    pub(crate) fn apply_flags(&mut self, flags: &Flags<'_>) -> Result<(), ConfigError> {
        for (flag, name, value) in flags {
            if let Some(value) = value {
                self.apply(name, &Raw::Text(value), || (*flag).to_owned())?;
            }
        }
        Ok(())
    }

    /// Looks at the whole, once everything is laid.
    ///
    /// # Errors
    /// The first thing that is wrong, with the variable or the flag that set it. What a file sets has been looked at with it.
    pub(crate) fn check_all(&self, environment: &Environment, flags: &Flags<'_>) -> Result<(), ConfigError> {
        self.check().map_err(|(name, fault)| {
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
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn environment(variables: &[(&str, &str)]) -> Environment {
        Environment::new(variables.iter().map(|(name, value)| (name.into(), value.into()))).unwrap()
    }

    const SHIPPED: &str = include_str!("../../../config/insid.toml");

    #[test]
    fn the_shipped_file_shows_every_default() {
        let head = SHIPPED.split_inclusive("\n\n").next().unwrap();
        let expected = format!("{head}{}", Config::default().to_toml());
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
    fn a_variable_that_is_nearly_a_setting_is_an_error() {
        let mut config = Config::default();
        let error = config.apply_environment(&environment(&[("INSIDB_SCAN_MAX", "4")])).unwrap_err();
        assert_eq!(error.to_string(), "INSIDB_SCAN_MAX: there is no setting `scan_max`; the nearest is `scans_max`");
        config.apply_environment(&environment(&[("INSIDB_URL", "x"), ("INSIDB_INSTANCE_SECRET", "y")])).unwrap();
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
