//! The responses about reloads, backups, upgrades and health.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{
    macros::{answer, response},
    response,
};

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
    } added {
        /// Its memory.
        memory: Option<NodeMemory>,
        /// Its volume.
        volume: Option<NodeVolume>,
    }
}

response! {
    /// The disk of one node's data directory. All sizes are in bytes.
    NodeVolume {
        /// What the node uses it for: `data`, `garbage`, `log`, `history`, `restore` and `ballast`.
        used: BTreeMap<String, u64>,
    }
}

response! {
    /// The memory of one node, and the limits that follow from the smallest `memory` in its cluster. All sizes are in bytes.
    NodeMemory {
        /// What its memory is used for: `cache`, `blocks`, `dirty_rows`, `requests`, `sockets` and `other`.
        used: BTreeMap<String, u64>,
        /// Those of these limits that it has: `budget`, `cache` (with overhead), `cache_data` (keys and values), `value` and `command`.
        limits: BTreeMap<String, u64>,
    }
}

response! {
    /// The addresses at which clients reach one node. The host is `0.0.0.0` or `[::]` if the node listens on all addresses and
    /// advertises none.
    Endpoints {
        /// The node's id.
        node: String,
        /// The URL of its public listener.
        url: String,
        /// Its Redis port as `host:port`; `null` if it has none.
        redis: Option<String>,
        /// Its Sentinel port as `host:port`; `null` if it has none.
        sentinel: Option<String>,
        /// The service names of its Sentinel.
        sentinel_names: Vec<String>,
        /// Whether the Redis and Sentinel ports use TLS.
        has_tls: bool,
        /// The host names and IP addresses for which the certificate of these listeners is valid. A name may begin with `*.`.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        certificate_hosts: Vec<String>,
        /// That certificate in PEM, if it is self-signed, so that clients must be told to trust it.
        certificate_pem?: String,
    }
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
        /// The problem.
        message: String,
        /// The id of the node, if it concerns one.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        node: Option<String>,
    } added {
        /// The stable name of its kind, such as `node_down`.
        name: String,
        /// `serious` if the cluster is not fit for production with it, or else `warning`.
        severity: String,
        /// What it leads to.
        consequence: String,
        /// The command or setting that mends it.
        remedy: String,
    }
}

answer! {
    /// The cluster as one node sees it.
    ClusterStatus {
        /// The cluster's nodes and leaders.
        #[serde(flatten)]
        cluster: response::Cluster,
        /// The nodes that need a restart or an upgrade: a different binary is installed on them, or another node runs a
        /// later release.
        #[serde(default)]
        outdated_nodes: Vec<String>,
        /// The time between scheduled backups, in milliseconds; `null` if the node that answers has no schedule.
        backup_every_ms: Option<u64>,
        /// The newest scheduled backup; `null` before the first.
        last_backup: Option<LastBackup>,
    } added {
        /// The health of each node that has reported it.
        health: Vec<NodeHealth>,
        /// The problems that need an operator, errors first.
        attention: Vec<Attention>,
        /// The addresses of each node that has reported them.
        endpoints: Vec<Endpoints>,
        /// The cluster's feature level.
        feature_level: u32,
        /// The archive; `null` if the node that answers keeps no history, or none has begun.
        history: Option<crate::history::HistoryStatus>,
    }
}
