//! Health checks that the leader runs on the data in lease renewals.
//!
//! 1. [`disk_full`]: a leader with a full disk transfers its leadership to a voter with free space. [`disk_full_watch`]
//!    is the task that does it.
//! 2. [`duplicate_identity`]: two processes run with the same node id. Both must shut down.
//! 3. [`divergence`]: two states differ at the same log index. The one that differs from the majority's must not be
//!    served.

pub(crate) mod disk_full;
pub(crate) mod disk_full_watch;
pub(crate) mod divergence;
pub(crate) mod duplicate_identity;

use std::{collections::BTreeMap, time::Duration};

use parking_lot::{Mutex, MutexGuard};
use peer::message::VolumeReport;
use state::ids::NodeId;

use self::{
    disk_full::DiskReports,
    duplicate_identity::{NewestProcesses, ProcessSeen},
};
use crate::lease::NodeProcess;

/// The health data that the leader has collected from lease renewals.
#[derive(Debug, Default)]
pub(crate) struct HealthReports {
    disks: Mutex<DiskReports>,
    /// Each node's last report of its volume.
    volumes: Mutex<BTreeMap<NodeId, VolumeReport>>,
    processes: Mutex<NewestProcesses>,
}

impl HealthReports {
    /// Records one renewal, and returns what the leader knows about the process that sent it.
    pub(crate) fn record(&self, process: NodeProcess, is_disk_full: bool, now: Duration) -> ProcessSeen {
        self.disks().report(process.node, is_disk_full, now);
        self.processes.lock().report(process, now)
    }

    pub(crate) fn volumes(&self) -> MutexGuard<'_, BTreeMap<NodeId, VolumeReport>> {
        self.volumes.lock()
    }

    pub(crate) fn disks(&self) -> MutexGuard<'_, DiskReports> {
        self.disks.lock()
    }
}
