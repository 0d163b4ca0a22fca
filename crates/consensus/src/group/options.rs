//! The settings of a group.

use std::time::Duration;

use crate::{
    backpressure::policy::CheckpointPolicy, disk_space::DiskFull, group_time::TimeFile, scheduler::Scheduler,
    transport::wire::GroupId, types::MemberId,
};

/// The settings of one member of a group.
#[derive(Clone)]
pub struct Options {
    /// Identifies the group and its generation.
    pub group: GroupId,
    /// This member's id.
    pub member: MemberId,
    /// How often the leader sends heartbeats.
    pub heartbeat: Duration,
    /// The minimum election timeout. The maximum is twice as long, and is also the length of the leader's lease.
    pub election_timeout: Duration,
    /// When checkpoints are made.
    pub checkpoints: CheckpointPolicy,
    /// Returns true while the log has no disk space to grow.
    pub log_disk_full: DiskFull,
    /// How long after startup this member serves nothing as the leader, because a member of an older generation may
    /// still be serving (`ARCHITECTURE.md`, "The volatile group", rule 4).
    pub quiet: Duration,
    /// The most bytes of keys and values in the state. Beyond that, the leader refuses writes that need more memory.
    /// `u64::MAX` means no limit.
    pub state_bytes_max: u64,
    /// How much more than that the state's rows may really take.
    pub overhead_bytes_max: Option<u64>,
    /// The most memory of the forwarded commands that wait to be proposed. A group without a disk keeps as much for a member that lags. `u64::MAX`
    /// on a node without a budget of memory.
    pub backlog_bytes_max: u64,
    /// The file that keeps the group's time across restarts. `None` for a member that does not survive a restart.
    pub time_file: Option<TimeFile>,
    /// The most bytes of log that are kept because the archive does not have them yet.
    pub unarchived_bytes_max: u64,
    /// The node's scheduler, which is told of applied entries and of changes of leader or members.
    pub scheduler: Scheduler,
}

impl Options {
    /// Options for a test: a member of the `values` group with short timeouts, no limits, and no checkpoint due for an
    /// hour.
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
            state_bytes_max: u64::MAX,
            overhead_bytes_max: None,
            backlog_bytes_max: u64::MAX,
            time_file: None,
            unarchived_bytes_max: 0,
            scheduler: Scheduler::default(),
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
