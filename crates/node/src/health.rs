//! What the leader learns of the nodes' health from their lease renewals, and what it does about it.
//!
//! 1. [`disk_full`]: a leader whose disk is full hands over to a voter that has room. [`disk_full_watch`] is its task.
//! 2. [`duplicate_identity`]: two processes run under one identity. Both have to end.
//! 3. [`divergence`]: two states differ at the same index. The one that a majority does not have must not be served.

pub(crate) mod disk_full;
pub(crate) mod disk_full_watch;
pub(crate) mod divergence;
pub(crate) mod duplicate_identity;

use self::{disk_full::DiskReports, duplicate_identity::NewestProcesses};

/// What the nodes' lease renewals have told.
#[derive(Debug, Default)]
pub(crate) struct HealthReports {
    /// Whose disk is full.
    pub(crate) disks: DiskReports,
    /// Which process of each node is the newest.
    pub(crate) processes: NewestProcesses,
}
