//! A running member of one Raft group: its log, its state machine, and the tasks between them. A node runs two groups.
//!
//! [`Group`] is the handle. `start` assembles its parts, `submit` writes, and `linearizable` reads. The modules
//! `archiving`, `scrub`, `settled_time`, `membership` and `inbound` add further operations.

mod archiving;
mod fault;
pub(crate) mod linearizable;
// The unit tests use `Group::start` directly, and compile faster without this module.
#[cfg(not(test))]
mod node_groups;
pub(crate) mod options;
mod rebuild;
mod scrub;
mod settled_time;
mod start;
pub(crate) mod startup_check;
pub(crate) mod submit;
mod wait;

use std::{
    collections::BTreeMap,
    pin::pin,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use fair::Wait;
use feed::Feed;
use openraft::{
    Raft,
    async_runtime::watch::WatchReceiver as _,
    errors::{InitializeError, RaftError},
};
use state::{apply::Shared, hash::StateHash, ids::ScopeId, query::Reader};
use storage::Engine;
use timing::{LAST_CHECKPOINT_MAX, PURGE_WAIT_MAX};
use tokio::{sync::watch, task::AbortHandle, time::timeout};

use self::fault::FirstFault;
use crate::{
    Error,
    apply::recent_flushes::RecentFlushes,
    apply::{
        recent_hashes::RecentHashes,
        state_machine::{Charge, Machine},
    },
    backpressure::Backpressure,
    checkpoint::{checkpointer::CheckpointStatus, source::CheckpointSource},
    clock::Clock,
    disk_space::DiskSpace,
    election::unreachable_leader::LastRequests,
    env::Env,
    group_time::GroupTime,
    leadership::Leadership,
    log::LocalLog,
    long_entry::LongEntry,
    propose::{memory_limit::MemoryLimit, queues::ProposalQueues},
    read::{follower::FollowerReads, lease_read::LeaseRead, quiet_period::QuietPeriod},
    rebuild::Rebuild,
    scheduler::Scheduler,
    stall::Stall,
    transport::{contact::Contact, peer_client::PeerClient, snapshot_streams::SnapshotStreams, wire::GroupId},
    types::{LogId, MemberId, Peer, TypeConfig, Vote},
};

/// A member's view of its group's Raft state.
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
    /// An index that this member has applied. It may lag behind writes that are already acknowledged.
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
    peers: PeerClient,
    last_requests: Arc<LastRequests>,
    lease_read: Arc<LeaseRead>,
    recent_hashes: Arc<RecentHashes>,
    feed: Arc<Feed>,
    leadership: Leadership,
    scheduler: Scheduler,
    quiet_period: QuietPeriod,
    snapshot_streams: SnapshotStreams,
    raft: Raft<TypeConfig, Machine<E>>,
    shared: Shared<E>,
    source: CheckpointSource<E>,
    /// The size of the appends that have arrived since applying fell behind.
    bytes_while_behind: AtomicU64,
    is_outgrown: AtomicBool,
    rebuild: Arc<Rebuild>,
    recent_flushes: Arc<RecentFlushes>,
    installs: Arc<AtomicU64>,
    charge: Arc<OnceLock<Charge>>,
    long_entry: LongEntry,
    stall: Stall,
    time: Arc<GroupTime>,
    proposals: ProposalQueues,
    follower_reads: FollowerReads,
    backpressure: Arc<Backpressure>,
    memory_limit: MemoryLimit,
    tasks: [AbortHandle; 5],
    checkpoints: watch::Receiver<CheckpointStatus>,
    /// The first fault outside openraft that requires the group to stop.
    fault: FirstFault,
}

impl<E: Engine> Clone for Group<E> {
    fn clone(&self) -> Self {
        Self { inner: self.inner.clone() }
    }
}

/// The interface that the node uses.
impl<E: Engine> Group<E> {
    /// Bootstraps the group with these voters, which must include this member. Every voter must pass the same set. An
    /// already bootstrapped group is unchanged. The membership is durable when this returns.
    ///
    /// # Errors
    /// [`Error::Stopped`].
    pub async fn found(&self, members: BTreeMap<MemberId, Peer>) -> Result<(), Error> {
        match self.inner.raft.initialize(members).await {
            // `NotAllowed` means that another voter has already started an election. Its log has the same membership.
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

    /// Identifies the group and its generation.
    pub fn id(&self) -> GroupId {
        self.inner.id
    }

    /// Returns this member's id.
    pub fn member(&self) -> MemberId {
        *self.inner.raft.node_id()
    }

    /// Returns this member's view of the group's Raft state.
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

    /// Whether this member leads, and has neither followers nor learners. Jobs that watch other nodes can rest then.
    pub fn is_solitary(&self) -> bool {
        self.inner.leadership.is_solitary()
    }

    /// The scheduler of this member's node.
    pub fn scheduler(&self) -> &Scheduler {
        &self.inner.scheduler
    }

    /// Returns a lower bound on the group's time, by which keys expire. After a linearizable read, it is at least the
    /// leader's time when the read began.
    pub fn now_ms(&self) -> u64 {
        self.inner.time.now_ms()
    }

    /// As [`Group::now_ms`], for a caller that has just read the [boot clock](Env::boottime).
    pub fn ms_at(&self, boottime: Duration) -> u64 {
        self.inner.time.ms_at(boottime)
    }

    /// Whether this member's state has reached [`BASE_LEVEL`](state::feature::BASE_LEVEL).
    pub fn has_base_level(&self) -> bool {
        self.local().applied().is_ok_and(|applied| applied.feature_level >= state::feature::BASE_LEVEL)
    }

    /// Returns the offset that converts the group's time into Unix time by this machine's wall clock. Call it after a
    /// linearizable read, because the member may not know the group's time before.
    pub fn unix_offset_ms(&self) -> i64 {
        self.inner.time.unix_offset_ms()
    }

    /// Returns a reader of this member's applied state, which may be stale.
    pub fn local(&self) -> Reader<E::View> {
        self.inner.shared.reader()
    }

    /// Returns the group's threads, clocks and randomness.
    pub fn env(&self) -> &Arc<dyn Env> {
        &self.inner.source.env
    }

    /// Returns the feed of the changes and messages that this member applies.
    pub fn feed(&self) -> &Arc<Feed> {
        &self.inner.feed
    }

    /// Moves a deadline past the long entry that this member is applying, or has just applied.
    pub fn extend(&self, deadline: tokio::time::Instant) -> tokio::time::Instant {
        self.inner.stall.extend(deadline, self.contact())
    }

    /// How long ago each of these causes has last kept commands waiting. That is zero while it does.
    pub fn hindrances(&self) -> [(Wait, Option<Duration>); 3] {
        [
            (Wait::LongEntry, self.inner.stall.age()),
            (Wait::Backpressure, self.backpressure().age()),
            (Wait::Leader, self.contact().outage_age()),
        ]
    }

    /// Returns the state's hash after the entry at `index`, if this member applied that entry recently.
    pub fn hash_at(&self, index: u64) -> Option<StateHash> {
        self.inner.recent_hashes.at(index)
    }

    /// The scope's last flush, if this process has applied it.
    pub fn last_flush(&self, scope: ScopeId) -> Option<state::history::Point> {
        self.inner.recent_flushes.of(scope)
    }

    /// Returns a counter that increases before any change of API keys, aliases or limits is acknowledged.
    pub fn control_version(&self) -> u64 {
        self.inner.shared.control_version()
    }

    /// Returns a counter that increases before the removal of any script is acknowledged.
    pub fn scripts_version(&self) -> u64 {
        self.inner.shared.scripts_version()
    }

    /// Returns how long ago this member last received an append or a heartbeat from the leader, or `None` if it never
    /// did. Stale reads report this value. It does not include any lag in replicating or applying entries. On the
    /// leader it is the age of its last quorum.
    pub fn staleness(&self) -> Option<Duration> {
        self.inner.contact.staleness()
    }

    /// Returns how long ago this member was last in touch with its group, or `None` if it never was. A follower is in
    /// touch while messages pass between it and the leader in both directions, and it applies the entries that it lacks.
    /// A leader is in touch while it has a quorum.
    pub fn touch_age(&self) -> Option<Duration> {
        self.inner.contact.touch_age()
    }

    /// Returns how long ago the leader last had a quorum, or `None` if unknown. The leader measures this itself. Other
    /// members take it from the leader's last message, and add the time since.
    pub fn quorum_age(&self) -> Option<Duration> {
        self.inner.contact.quorum_age()
    }

    /// Returns how long ago this leader last saw that `member` had lost entries that it had acknowledged. Such a member
    /// has broken Raft's durability assumption, and must not continue under its identity. `None` if that never
    /// happened, or if it has all entries again.
    pub fn log_regression_age(&self, member: MemberId) -> Option<Duration> {
        self.inner.contact.log_regression_age(member)
    }

    /// Whether the disk of this member's log or store is full, in which case it proposes only commands that free space.
    pub fn is_disk_full(&self) -> bool {
        self.disk_space().refuses_growth() || !self.inner.rebuild.is_whole()
    }

    /// Records whether no majority can commit new data, because too many voters have full disks, or are unreachable
    /// while another has a full disk. While this holds, a leader immediately refuses commands that need disk space.
    pub fn note_majority(&self, lacks_disk_space: bool) {
        if self.disk_space().note_majority(lacks_disk_space) {
            if lacks_disk_space {
                tracing::error!("no majority has room on its disks: writes are refused until there is room");
            } else {
                tracing::info!("a majority has room again: writes go on");
            }
        }
    }

    /// Returns the number of snapshots that this member has installed since startup.
    pub fn installs(&self) -> u64 {
        self.inner.installs.load(Ordering::Relaxed)
    }

    /// Reports to `charge` the processor time that the group takes for each tenant. Only the first call has an effect.
    pub fn charge_with(&self, charge: impl Fn(ScopeId, Duration) + Send + Sync + 'static) {
        self.inner.charge.get_or_init(|| Box::new(charge));
    }

    /// The engine, for its memory.
    pub fn engine(&self) -> &E {
        self.inner.shared.engine()
    }

    /// Whether this member needs a snapshot that memory cannot hold beside its state. Only an empty member can take its place.
    pub fn is_outgrown(&self) -> bool {
        self.outgrown().load(Ordering::Relaxed)
    }

    pub(crate) fn outgrown(&self) -> &AtomicBool {
        &self.inner.is_outgrown
    }

    /// Whether so much of a snapshot fits beside the state. It may use the memory that a leader would keep for this member.
    pub(crate) fn has_memory_for(&self, snapshot_bytes: u64) -> bool {
        let beyond_bytes = self.engine().memory_bytes().saturating_sub(self.inner.source.lag_bytes_max);
        beyond_bytes == 0 || beyond_bytes + snapshot_bytes <= self.memory_limit().memory_bytes_max()
    }

    /// Makes a checkpoint soon, to free the memory of the rows that wait for it.
    pub fn request_checkpoint(&self) {
        self.backpressure().request_checkpoint();
    }

    pub(crate) fn backpressure(&self) -> &Backpressure {
        &self.inner.backpressure
    }

    pub(crate) fn shared(&self) -> &Shared<E> {
        &self.inner.shared
    }

    /// Returns the checkpoint statistics since startup.
    pub fn checkpoints(&self) -> CheckpointStatus {
        *self.inner.checkpoints.borrow()
    }

    /// Waits until the group stops on a fault, and returns a message for the operator. The node must then stop.
    pub async fn fault(&self) -> String {
        tokio::select! {
            biased;
            fault = self.inner.fault.noted() => fault,
            fault = self.raft_fault() => fault,
        }
    }

    async fn raft_fault(&self) -> String {
        self.inner.leadership.until(|_| false).await;
        let metrics = self.inner.raft.metrics();
        match &metrics.borrow_watched().running_state {
            Err(fault) => fault.to_string(),
            Ok(()) => "Raft has ended without a reason: by a panic, of which the log tells above".to_owned(),
        }
    }

    /// Makes a final checkpoint for a graceful shutdown, and purges the log up to it. Compaction stops permanently. The
    /// checkpoint is cancelled if it takes longer than a second.
    ///
    /// # Errors
    /// The engine's errors. [`storage::Error::DiskFull`] and [`storage::Error::Cancelled`] lose nothing, because the
    /// next startup replays the log.
    pub async fn checkpoint(&self) -> Result<(), storage::Error> {
        self.inner.source.cancellation.cancel_compaction();
        let mut checkpoint = pin!(self.inner.source.checkpoint_at_once());
        if let Ok(checkpoint) = timeout(LAST_CHECKPOINT_MAX, &mut checkpoint).await {
            checkpoint?;
        } else {
            self.inner.source.cancellation.cancel_all();
            checkpoint.await?;
        }
        // If the purge times out, the log only keeps some entries that the next startup does not need.
        if let Some(upto) = self.inner.source.purge(&self.inner.raft, self.disk_space().is_full()).await? {
            let purged = |metrics: &openraft::RaftMetrics<TypeConfig>| {
                metrics.purged.as_ref().is_some_and(|purged| purged.index >= upto)
            };
            drop(self.inner.raft.wait(Some(PURGE_WAIT_MAX)).metrics(purged, "the log to be purged").await);
        }
        Ok(())
    }

    /// Stops the member: it takes no more proposals, and openraft ends its tasks.
    pub async fn shutdown(&self) {
        self.inner.source.cancellation.cancel_all();
        for task in &self.inner.tasks {
            task.abort();
        }
        // This fails only if the core task has panicked, and then there is nothing left to stop.
        drop(self.inner.raft.shutdown().await);
    }
}

/// Accessors for the other modules of this crate.
impl<E: Engine> Group<E> {
    pub(crate) fn raft(&self) -> &Raft<TypeConfig, Machine<E>> {
        &self.inner.raft
    }

    pub(crate) fn log(&self) -> &dyn LocalLog {
        &*self.inner.source.log
    }

    pub(crate) fn clock(&self) -> &Clock {
        &self.inner.clock
    }

    /// Returns how long a member refuses to elect another leader after it has acknowledged the current one.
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

    /// Returns the period during which a new leader serves nothing. See [`Options::quiet`](crate::Options::quiet).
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

    pub(crate) fn bytes_while_behind(&self) -> &AtomicU64 {
        &self.inner.bytes_while_behind
    }

    pub(crate) fn contact(&self) -> &Contact {
        &self.inner.contact
    }

    pub(crate) fn last_requests(&self) -> &LastRequests {
        &self.inner.last_requests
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

    /// Reports a fault, which makes [`Group::fault`] return `reason`.
    pub(crate) fn stop_with(&self, reason: String) {
        self.inner.fault.note(reason);
    }
}
