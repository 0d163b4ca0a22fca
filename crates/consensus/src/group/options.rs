//! The settings of a group.

use std::{path::PathBuf, time::Duration};

use crate::{
    checkpoint::policy::CheckpointPolicy, disk_space::DiskFull, group_time::TimeFile, transport::wire::GroupId,
    types::MemberId,
};

/// What a group is started with.
#[derive(Clone)]
pub struct Options {
    /// Which group, and which generation of it.
    pub group: GroupId,
    /// Which member this process is.
    pub member: MemberId,
    /// How often the leader sends heartbeats.
    pub heartbeat: Duration,
    /// The least time without a leader before an election. The greatest is twice that, and is the leader's lease.
    pub election_timeout: Duration,
    /// When checkpoints are made.
    pub checkpoints: CheckpointPolicy,
    /// Whether the log has no room to grow.
    pub log_disk_full: DiskFull,
    /// How long after its start this member, when it leads, serves nothing: while a member of an older generation may
    /// still serve (`ARCHITECTURE.md`, the volatile group, rule 4).
    pub quiet: Duration,
    /// The directory in which a snapshot on its way in is kept until it is whole; `None` keeps it in memory.
    pub spool: Option<PathBuf>,
    /// The most bytes of keys and values that the leader lets the state hold: past it, writes that need room are
    /// refused. `u64::MAX` is no bound.
    pub state_bytes_max: u64,
    /// Where the group's time is saved across restarts; `None` for a member that does not survive one.
    pub time_file: Option<TimeFile>,
}

impl Options {
    /// Options for a test: a member of the `values` group with short timeouts, no bounds, and no checkpoint due for an hour.
    #[cfg(any(test, feature = "testing"))]
    pub fn for_tests(member: u64) -> Self {
        Self {
            group: GroupId::Values,
            member: MemberId::from(member),
            heartbeat: Duration::from_millis(50),
            election_timeout: Duration::from_millis(150),
            checkpoints: CheckpointPolicy {
                applied_bytes: u64::MAX,
                interval: Duration::from_secs(3_600),
                dirty_bytes_max: u64::MAX,
            },
            log_disk_full: std::sync::Arc::new(|| false),
            quiet: Duration::ZERO,
            spool: None,
            state_bytes_max: u64::MAX,
            time_file: None,
        }
    }

    /// The group's name in logs.
    pub(crate) fn name(&self) -> &'static str {
        match self.group {
            GroupId::Values => "values",
            GroupId::Cache { .. } => "cache",
        }
    }

    /// The leader's lease: openraft takes the greatest election timeout for it.
    pub(crate) fn lease(&self) -> Duration {
        self.election_timeout * 2
    }
}
