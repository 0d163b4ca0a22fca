//! The responses about reloads, backups and upgrades.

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
    }
}
