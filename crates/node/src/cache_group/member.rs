//! Starts a member of one generation of the cache group.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use consensus::{
    CheckpointPolicy, Group, Options, Scheduler,
    env::Env,
    log::memory::MemoryLog,
    transport::wire::{GroupId, Wire},
    types::{MemberId, Peer},
};
use state::{apply::StateMachine, feature::FIRST_LEVEL, ids::Store, settings::Capacity};
use storage::memory::MemoryEngine;

use super::Cache;
use crate::timing;

/// The cache's log is truncated after this many bytes of commands. A larger value slows a single node: the entries
/// would have left the CPU caches by the time they are freed (see the log's own cache in `consensus`). A smaller value
/// slows a cluster, where each truncation walks the retained tail.
const LOG_BYTES_MAX: u64 = 2 * 1_048_576;
/// The bytes of log that a truncation retains. A member that lags further needs a snapshot.
const LOG_TAIL_BYTES: u64 = 16 * 1_048_576;
/// The cache's log is also truncated at this interval, if anything was applied.
const LOG_INTERVAL: Duration = Duration::from_secs(5);

/// The parameters for starting a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Start {
    /// The generation.
    pub(super) generation: u64,
    /// The member.
    pub(super) member: MemberId,
    /// The generation's initial voters, if this member is one of them. Otherwise empty, and the leader adds this
    /// member.
    pub(super) founders: Vec<MemberId>,
    /// Whether a member of an older generation may still serve.
    pub(super) former_may_serve: bool,
}

/// The settings of a member's state machine.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    /// What it admits until it is told the cluster's capacity.
    pub(super) capacity: Capacity,
    /// Bounds the log's tail, and the histories for watchers.
    pub(super) buffer_bytes: usize,
    /// As [`Options::backlog_bytes_max`].
    pub(super) backlog_bytes_max: u64,
    /// The revision at which each scope starts in this generation.
    pub(super) first_revision: u64,
}

/// Starts a member with an empty log and an empty state.
pub(super) async fn start<W: Wire>(
    start: Start,
    peers: BTreeMap<state::ids::NodeId, Peer>,
    limits: Limits,
    wire: W,
    env: Arc<dyn Env>,
    scheduler: Scheduler,
) -> anyhow::Result<Cache> {
    let machine = StateMachine::open(Arc::new(MemoryEngine::new()), Store::Cache)?;
    let machine = machine.with_first_revision(limits.first_revision);
    let options = Options {
        group: GroupId::Cache { generation: start.generation },
        member: start.member,
        heartbeat: timing::HEARTBEAT,
        election_timeout: timing::ELECTION_TIMEOUT,
        checkpoints: CheckpointPolicy {
            applied_bytes: LOG_BYTES_MAX,
            interval: LOG_INTERVAL,
            dirty_bytes_max: u64::MAX,
        },
        log_disk_full: Arc::new(|| false),
        quiet: if start.former_may_serve { timing::RAFT_LEASE_AND_MARGIN } else { Duration::ZERO },
        state_bytes_max: limits.capacity.cache_bytes,
        overhead_bytes_max: limits.capacity.overhead_bytes,
        backlog_bytes_max: limits.backlog_bytes_max,
        time_file: None,
        unarchived_bytes_max: 0,
        scheduler,
    };
    let group = Group::start_in_memory(
        options,
        MemoryLog::new(LOG_TAIL_BYTES.min(limits.buffer_bytes as u64)),
        wire,
        machine,
        env,
    )
    .await
    .map_err(anyhow::Error::msg)?;
    group.feed().set_bytes_max(limits.buffer_bytes);
    if !start.founders.is_empty() {
        let at = |member: &MemberId| (*member, peers.get(&member.node).cloned().unwrap_or_default());
        if let Err(error) = group.found(start.founders.iter().map(at).collect()).await {
            group.shutdown().await;
            return Err(error.into());
        }
    }
    Ok(Cache { generation: start.generation, group, level: FIRST_LEVEL.into() })
}
