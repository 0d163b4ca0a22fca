//! The responses about reloads, backups, upgrades and health.

use serde::{Deserialize, Serialize};

use crate::{answer::answer, response};

answer! {
    /// The result of a reload on one node.
    Reloaded {
        /// The node's id.
        node: String,
        /// The settings and certificates that have changed and are in force.
        applied: Vec<String>,
        /// The settings that have changed and take effect at the next start.
        needs_restart: Vec<String>,
    }
}
answer! {
    /// The cluster's newest scheduled backup.
    LastBackup {
        /// The time of the backup's snapshot, as RFC 3339.
        created: String,
        /// The backup's age in milliseconds, by the clock of the responding node.
        age_ms: u64,
        /// The backup's size in bytes.
        bytes: u64,
        /// The node that made it.
        node: String,
    }
}
answer! {
    /// The expiry of a TLS certificate.
    Certificate {
        /// The listener that uses it: `public`, `private` or `peer`.
        listener: String,
        /// When it expires, as RFC 3339.
        expires_at: String,
    }
}
answer! {
    /// The operational state of one node.
    NodeHealth {
        /// The node's id.
        node: String,
        /// Whether the node serves both stores.
        is_ready: bool,
        /// Whether its last reload of settings and certificates has failed.
        has_reload_failed: bool,
        /// The free bytes on the disk of its data directory.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        disk_free_bytes: Option<u64>,
        /// The size of that disk, in bytes.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        disk_size_bytes: Option<u64>,
        /// Its TLS certificates.
        certificates: Vec<Certificate>,
    }
}

/// The addresses at which clients reach one node. The host is `0.0.0.0` or `[::]` if the node listens on all addresses and
/// advertises none.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct Endpoints {
    /// The node's id.
    pub node: String,
    /// The URL of its public listener.
    pub url: String,
    /// Its Redis port as `host:port`; `null` if it has none.
    pub redis: Option<String>,
    /// Its Sentinel port as `host:port`; `null` if it has none.
    pub sentinel: Option<String>,
    /// The service names of its Sentinel.
    pub sentinel_names: Vec<String>,
    /// Whether the Redis and Sentinel ports use TLS.
    pub has_tls: bool,
    /// The host names and IP addresses for which the certificate of these listeners is valid. A name may begin with `*.`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub certificate_hosts: Vec<String>,
    /// That certificate in PEM, if it is self-signed, so that clients must be told to trust it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate_pem: Option<String>,
}

/// How urgent a problem is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Level {
    /// Requests fail, or the cluster has lost redundancy.
    Error,
    /// The problem can become an error.
    Warning,
}

answer! {
    /// A problem that needs an operator.
    Attention {
        /// How urgent it is.
        level: Level,
        /// The problem, and the next step.
        message: String,
        /// The id of the node, if it concerns one.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        node: Option<String>,
    }
}

/// The cluster as one node sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct ClusterStatus {
    /// The cluster's nodes and leaders.
    #[serde(flatten)]
    pub cluster: response::Cluster,
    /// The nodes that need a restart or an upgrade: a different binary is installed on them, or another node runs a
    /// later release.
    #[serde(default)]
    pub outdated_nodes: Vec<String>,
    /// The time between scheduled backups, in milliseconds; `null` if the node that answers has no schedule.
    pub backup_every_ms: Option<u64>,
    /// The newest scheduled backup; `null` before the first.
    pub last_backup: Option<LastBackup>,
    /// The health of each node that has reported it.
    #[serde(default)]
    pub health: Vec<NodeHealth>,
    /// The problems that need an operator, errors first.
    #[serde(default)]
    pub attention: Vec<Attention>,
    /// The addresses of each node that has reported them.
    #[serde(default)]
    pub endpoints: Vec<Endpoints>,
}

impl ClusterStatus {
    /// Builds the response without `health`, `attention` and `endpoints`.
    #[must_use]
    pub fn new(
        cluster: response::Cluster,
        outdated_nodes: Vec<String>,
        backup_every_ms: Option<u64>,
        last_backup: Option<LastBackup>,
    ) -> Self {
        let (health, attention, endpoints) = Default::default();
        Self { cluster, outdated_nodes, backup_every_ms, last_backup, health, attention, endpoints }
    }
}
