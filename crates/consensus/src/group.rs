//! A running member of one Raft group: its log, its state machine, and all that works between them. A node runs two
//! groups.
//!
//! [`Group`] is a handle. What one does with a group is in the folders of those names: `propose`, `read`, `membership`,
//! `checkpoint`. `start` puts the parts together.

mod fault;
// The unit tests start their groups with `Group::start`, and are built sooner without.
#[cfg(not(test))]
mod node_groups;
pub(crate) mod options;
mod start;
pub(crate) mod startup_check;
mod wait;

use std::{
    collections::BTreeMap,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use openraft::{
    Raft,
    async_runtime::watch::WatchReceiver as _,
    errors::{InitializeError, RaftError},
};
use state::{apply::Shared, hash::StateHash, query::Reader};
use storage::Engine;
use tokio::{sync::watch, task::AbortHandle, time::timeout};

use self::fault::FirstFault;
use crate::{
    Error,
    apply::{recent_hashes::RecentHashes, state_machine::Machine},
    checkpoint::{checkpointer::CheckpointStatus, source::CheckpointSource},
    clock::Clock,
    disk_space::DiskSpace,
    election::vote_hold::VoteHold,
    env::Env,
    group_time::GroupTime,
    log::LocalLog,
    propose::{backpressure::Backpressure, memory_limit::MemoryLimit, queues::ProposalQueues},
    read::{follower::FollowerReads, lease_read::LeaseRead, quiet_period::QuietPeriod},
    transport::{contact::Contact, snapshot_streams::SnapshotStreams, wire::GroupId},
    types::{LogId, MemberId, Peer, TypeConfig, Vote},
};

/// How long the last checkpoint of an orderly stop may take.
const LAST_CHECKPOINT_MAX: Duration = Duration::from_secs(1);

/// How long an orderly stop waits for the log to be purged.
const PURGE_WAIT_MAX: Duration = Duration::from_secs(2);

/// What a member knows of its group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Status {
    /// This member.
    pub member: MemberId,
    /// The leader, when one is known.
    pub leader: Option<MemberId>,
    /// Whether this member leads.
    pub is_leader: bool,
    /// The current term.
    pub term: u64,
    /// The last index in this member's log.
    pub last_index: u64,
    /// The last index that this member has applied.
    pub applied_index: u64,
}

/// A handle on a running group; clones share it.
pub struct Group<E: Engine> {
    inner: Arc<Inner<E>>,
}

struct Inner<E: Engine> {
    id: GroupId,
    lease: Duration,
    clock: Arc<Clock>,
    contact: Arc<Contact>,
    lease_read: Arc<LeaseRead>,
    recent_hashes: Arc<RecentHashes>,
    vote_hold: VoteHold,
    quiet_period: QuietPeriod,
    snapshot_streams: SnapshotStreams,
    raft: Raft<TypeConfig, Machine<E>>,
    shared: Shared<E>,
    source: CheckpointSource<E>,
    installs: Arc<AtomicU64>,
    time: Arc<GroupTime>,
    proposals: ProposalQueues,
    follower_reads: FollowerReads,
    backpressure: Arc<Backpressure>,
    memory_limit: MemoryLimit,
    tasks: [AbortHandle; 4],
    checkpoints: watch::Receiver<CheckpointStatus>,
    /// Why the group must stop, when that is not for openraft to say.
    fault: FirstFault,
}

impl<E: Engine> Clone for Group<E> {
    fn clone(&self) -> Self {
        Self { inner: self.inner.clone() }
    }
}

/// What a group offers to the node.
impl<E: Engine> Group<E> {
    /// Founds the group with these voters, this member among them. Where there are several, each founds it with the
    /// same ones; a group that is founded already stays as it is. Durable when it returns.
    ///
    /// # Errors
    /// [`Error::Stopped`].
    pub async fn found(&self, members: BTreeMap<MemberId, Peer>) -> Result<(), Error> {
        match self.inner.raft.initialize(members).await {
            // Another voter was quicker, and its election has begun: its log brings the same membership.
            Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(()),
            Err(_) => Err(Error::Stopped),
        }
    }

    /// Whether the group has ever had a membership.
    ///
    /// # Errors
    /// [`Error::Stopped`].
    pub async fn is_founded(&self) -> Result<bool, Error> {
        self.inner.raft.is_initialized().await.map_err(|_| Error::Stopped)
    }

    /// Which group, and which generation of it.
    pub fn id(&self) -> GroupId {
        self.inner.id
    }

    /// Which member this is.
    pub fn member(&self) -> MemberId {
        *self.inner.raft.node_id()
    }

    /// What this member knows of its group.
    pub fn status(&self) -> Status {
        let metrics = self.inner.raft.metrics();
        let metrics = metrics.borrow_watched();
        Status {
            member: metrics.id,
            leader: metrics.current_leader,
            is_leader: metrics.state.is_leader(),
            term: metrics.current_term,
            last_index: metrics.last_log_index.unwrap_or(0),
            applied_index: metrics.last_applied.map_or(0, |log_id| log_id.index()),
        }
    }

    /// What time it is for the group at least, in milliseconds: keys expire by it. After a linearizable read it is as late
    /// as it was for the leader when the read began.
    pub fn now_ms(&self) -> u64 {
        self.inner.time.now_ms()
    }

    /// The same; none until this member has heard the time from a leader, in this process or before a restart.
    pub fn measured_time_ms(&self) -> Option<u64> {
        self.inner.time.measured_ms()
    }

    /// What to add to a time of the group to get the time of day by this machine's wall clock, in milliseconds since the
    /// Unix epoch. Call it after a linearizable read: the member may not know the time before.
    pub fn unix_offset_ms(&self) -> i64 {
        self.inner.time.unix_offset_ms()
    }

    /// The state as far as this member has applied it.
    pub fn local(&self) -> Reader<E::View> {
        self.inner.shared.reader()
    }

    /// The state's hash after the entry at `index`, if that is among the newest that this member has applied.
    pub fn hash_at(&self, index: u64) -> Option<StateHash> {
        self.inner.recent_hashes.at(index)
    }

    /// A number that has grown by the time that a change of keys, aliases or limits is acknowledged.
    pub fn control_version(&self) -> u64 {
        self.inner.shared.control_version()
    }

    /// How long ago this member last heard that its state was the leader's: what a stale read says of itself. None
    /// when it never did. The leader's own is the age of its last quorum.
    pub fn staleness(&self) -> Option<Duration> {
        self.inner.contact.staleness()
    }

    /// How long ago the group's leader last had a quorum, as far as this member has heard. A leader knows it by its own
    /// clock, any other member by the leader's messages, aged since. None when it never heard.
    pub fn quorum_age(&self) -> Option<Duration> {
        self.inner.contact.quorum_age()
    }

    /// How long ago a member last showed that it has lost entries which it had acknowledged to this one as its leader:
    /// it has forgotten what it promised, and must not go on as itself. None when it never did, or has everything
    /// again.
    pub fn gone_back_age(&self, member: MemberId) -> Option<Duration> {
        self.inner.contact.gone_back_age(member)
    }

    /// Whether writes are refused for want of disk space.
    pub fn is_disk_full(&self) -> bool {
        self.disk_space().is_full()
    }

    /// Notes whether so many voters have full disks, or are silent beside one that has, that nothing which needs room
    /// can be committed. Until that is taken back, this member refuses at once what needs room, if it leads.
    pub fn note_majority(&self, lacks_room: bool) {
        if self.disk_space().note_majority(lacks_room) {
            if lacks_room {
                tracing::error!("no majority has room on its disks: writes are refused until there is room");
            } else {
                tracing::info!("a majority has room again: writes go on");
            }
        }
    }

    /// How many snapshots of other members this one has installed since its start.
    pub fn installs(&self) -> u64 {
        self.inner.installs.load(Ordering::Relaxed)
    }

    /// What the checkpointer has done since the start.
    pub fn checkpoints(&self) -> CheckpointStatus {
        *self.inner.checkpoints.borrow()
    }

    /// Returns when the group has stopped on a fault, with a sentence for people: the node must stop then.
    pub async fn fault(&self) -> String {
        tokio::select! {
            biased;
            fault = self.inner.fault.noted() => fault,
            fault = self.raft_fault() => fault,
        }
    }

    async fn raft_fault(&self) -> String {
        // These metrics change seldom, and end with the group; the others change with each entry and read.
        let mut news = self.inner.raft.server_metrics();
        while news.changed().await.is_ok() {}
        let metrics = self.inner.raft.metrics();
        match &metrics.borrow_watched().running_state {
            Err(fault) => fault.to_string(),
            Ok(()) => "Raft has ended without a reason: by a panic, of which the log tells above".to_owned(),
        }
    }

    /// Makes a last checkpoint and lets the log be purged up to it, for an orderly stop. A checkpoint that takes longer
    /// than a second is given up.
    ///
    /// # Errors
    /// The engine's. After [`storage::Error::DiskFull`] and [`storage::Error::GivenUp`] nothing is lost: the next start
    /// re-applies the log.
    pub async fn checkpoint(&self) -> Result<(), storage::Error> {
        self.inner.source.stop.compaction();
        let mut checkpoint = pin!(self.inner.source.checkpoint_at_once());
        if let Ok(checkpoint) = timeout(LAST_CHECKPOINT_MAX, &mut checkpoint).await {
            checkpoint?;
        } else {
            self.inner.source.stop.all();
            checkpoint.await?;
        }
        // A log that cannot be purged now keeps entries that the next start does not need. That harms only its length.
        if let Some(upto) = self.inner.source.purge(&self.inner.raft, self.is_disk_full()).await? {
            let purged = |metrics: &openraft::RaftMetrics<TypeConfig>| {
                metrics.purged.as_ref().is_some_and(|purged| purged.index >= upto)
            };
            drop(self.inner.raft.wait(Some(PURGE_WAIT_MAX)).metrics(purged, "the log to be purged").await);
        }
        Ok(())
    }

    /// Stops the member: it takes no more proposals, and openraft ends its tasks.
    pub async fn shutdown(&self) {
        self.inner.source.stop.all();
        for task in &self.inner.tasks {
            task.abort();
        }
        // It fails only when the core task has panicked: there is nothing left to stop then.
        drop(self.inner.raft.shutdown().await);
    }
}

/// The parts, for the modules that work with them.
impl<E: Engine> Group<E> {
    pub(crate) fn raft(&self) -> &Raft<TypeConfig, Machine<E>> {
        &self.inner.raft
    }

    /// The world around the group.
    pub(crate) fn env(&self) -> &dyn Env {
        &*self.inner.source.env
    }

    pub(crate) fn log(&self) -> &dyn LocalLog {
        &*self.inner.source.log
    }

    pub(crate) fn clock(&self) -> &Clock {
        &self.inner.clock
    }

    /// How long a member that has answered the leader elects no other.
    pub(crate) fn lease(&self) -> Duration {
        self.inner.lease
    }

    pub(crate) fn lease_read(&self) -> &LeaseRead {
        &self.inner.lease_read
    }

    pub(crate) fn time(&self) -> &GroupTime {
        &self.inner.time
    }

    pub(crate) fn follower_reads(&self) -> &FollowerReads {
        &self.inner.follower_reads
    }

    /// When a leader may serve: see [`Options::quiet`](crate::Options::quiet).
    pub(crate) fn quiet_period(&self) -> &QuietPeriod {
        &self.inner.quiet_period
    }

    pub(crate) fn proposals(&self) -> &ProposalQueues {
        &self.inner.proposals
    }

    pub(crate) fn memory_limit(&self) -> &MemoryLimit {
        &self.inner.memory_limit
    }

    pub(crate) fn disk_space(&self) -> &DiskSpace {
        self.inner.backpressure.disk_space()
    }

    pub(crate) fn vote_hold(&self) -> &VoteHold {
        &self.inner.vote_hold
    }

    pub(crate) fn contact(&self) -> &Contact {
        &self.inner.contact
    }

    pub(crate) fn snapshot_streams(&self) -> &SnapshotStreams {
        &self.inner.snapshot_streams
    }

    /// Whether a message under this vote comes from the present leader, or from a newer one.
    pub(crate) fn knows_as_leader(&self, vote: &Vote) -> bool {
        *vote >= self.inner.raft.metrics().borrow_watched().vote
    }

    /// This member's vote, when it is newer than the one of a message.
    pub(crate) fn newer_vote(&self, vote: &Vote) -> Option<Vote> {
        let own = self.inner.raft.metrics().borrow_watched().vote;
        (own > *vote).then_some(own)
    }

    /// Whether this member has applied the entry, which is committed.
    pub(crate) fn has_applied(&self, log_id: Option<LogId>) -> bool {
        self.inner.raft.metrics().borrow_watched().last_applied >= log_id
    }

    /// Stops the group for a reason: [`Group::fault`] returns with it.
    pub(crate) fn stop_with(&self, reason: String) {
        self.inner.fault.note(reason);
    }
}
