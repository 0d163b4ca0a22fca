//! What operators are told of reloads, backups and upgrades.

use serde::{Deserialize, Serialize};

use crate::{answer::answer, response};

answer! {
    /// What a reload has done on one node.
    Reloaded {
        /// The node.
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
        /// The moment that it shows, as RFC 3339.
        created: String,
        /// How long ago that is, by the clock of the node that answers, in milliseconds.
        age_ms: u64,
        /// Its size.
        bytes: u64,
        /// The node that made it.
        node: String,
    }
}
answer! {
    /// The cluster as one node sees it.
    ClusterStatus {
        /// Its nodes and leaders.
        #[serde(flatten)]
        cluster: response::Cluster,
        /// The nodes that run an old program: another one is installed there, or another node runs a later release.
        #[serde(default)]
        outdated_nodes: Vec<String>,
        /// The time between scheduled backups, in milliseconds; `null` if the node that answers has no schedule.
        backup_every_ms: Option<u64>,
        /// The newest scheduled backup; `null` before the first.
        last_backup: Option<LastBackup>,
    }
}
