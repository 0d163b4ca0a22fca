//! Delays proposals while writes arrive faster than checkpoints flush them to disk.
//!
//! 1. After each transaction of applied entries, their size and the engine's memory use are reported. Past a threshold,
//!    a checkpoint is due.
//! 2. Before the engine exceeds its memory limit, proposals are made to wait. None is dropped. The last part of the
//!    memory is a reserve, of which each scope gets a ration (`propose/fair_queue.rs`). So the tenant that has filled the engine
//!    waits, and the others go on. If one large value has filled the engine, the reserve comes on top of that value.
//! 3. Proposals resume gradually as the checkpoint progresses (`policy`).
//! 4. On a full disk no checkpoint can finish, so waiting does not help. Waiting proposals then get
//!    [`EngineCapacity::DiskFull`]: commands that free space (`disk_space.rs`) proceed, and all others are refused.
//! 5. A follower accepts no entries while its engine is at the limit, and so falls behind.
//! 6. Proposals are rationed in the same way while a snapshot is sent from memory (`transfers`).

use std::{
    future::Future,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use parking_lot::Mutex;
use storage::{Backlog, volume::Volume};
use tokio::{
    sync::{Notify, watch},
    time::Instant,
};

use self::{policy::CheckpointPolicy, transfers::Transfers};
use crate::{
    disk_space::{DiskFull, DiskSpace, StoreError},
    log::LocalLog,
};

pub(crate) mod policy;
pub(crate) mod transfers;

/// The result of waiting for free memory in the engine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EngineCapacity {
    /// The engine can take more writes.
    Free,
    /// The engine is at its memory limit, and a full disk prevents the checkpoint that would free memory.
    DiskFull,
}

/// How much memory the engine has for more writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Memory {
    Ample,
    /// Only the reserve is left.
    Scarce,
    Exhausted,
}

/// Tracks the applied data that is not yet checkpointed, and delays proposals when there is too much.
pub(crate) struct Backpressure {
    /// The size of the commands that were applied but are not yet in a checkpoint.
    applied_bytes: AtomicU64,
    policy: CheckpointPolicy,
    due: Notify,
    memory: watch::Sender<Memory>,
    /// The lowest number of dirty bytes since memory was last ample. The use of the reserve is measured from that number.
    reserve_from: AtomicU64,
    /// When `memory` has last changed.
    changed_at: Mutex<Option<Instant>>,
    disk_space: DiskSpace,
    pub(crate) transfers: Transfers,
}

impl Backpressure {
    pub(crate) fn new(policy: CheckpointPolicy, log_disk_full: DiskFull) -> Self {
        Self {
            applied_bytes: AtomicU64::new(0),
            policy,
            due: Notify::new(),
            memory: watch::Sender::new(Memory::Ample),
            reserve_from: AtomicU64::new(u64::MAX),
            changed_at: Mutex::default(),
            disk_space: DiskSpace::new(log_disk_full),
            transfers: Transfers::new(u64::MAX),
        }
    }

    /// The same, with a bound on the memory that is kept for a snapshot.
    pub(crate) fn with_lag(self, bytes_max: u64) -> Self {
        Self { transfers: Transfers::new(bytes_max), ..self }
    }

    /// The same for an engine on this volume.
    pub(crate) fn on(mut self, volume: Option<&Arc<Volume>>) -> Self {
        self.disk_space.volume = volume.cloned();
        self
    }

    /// The thresholds that trigger a checkpoint and that delay proposals.
    pub(crate) fn policy(&self) -> &CheckpointPolicy {
        &self.policy
    }

    /// The tracker of full disks.
    pub(crate) fn disk_space(&self) -> &DiskSpace {
        &self.disk_space
    }

    /// Calls [`DiskSpace::retry_while_full`], and wakes the proposals that wait for memory when the disk is found full.
    ///
    /// # Errors
    /// Any error of an attempt other than a full disk.
    pub(crate) async fn retry_while_disk_full<T, E: StoreError, F: Future<Output = Result<T, E>>>(
        &self,
        what: &str,
        log: &dyn LocalLog,
        attempt: impl FnMut() -> F,
    ) -> Result<T, E> {
        self.disk_space.retry_while_full(what, log, || self.memory.send_modify(|_| ()), attempt).await
    }

    /// Waits until the engine may take more writes. Returns early if the store's disk is full.
    pub(crate) async fn await_capacity(&self) -> EngineCapacity {
        let memory = self.until(|memory| memory != Memory::Exhausted || self.disk_space.is_store_full()).await;
        if memory == Memory::Exhausted { EngineCapacity::DiskFull } else { EngineCapacity::Free }
    }

    /// Whether a follower must wait for a checkpoint. It waits later than a leader, because that stops the writes of all tenants.
    pub(crate) fn is_over_limit_with(&self, backlog: &Backlog) -> bool {
        backlog.active_bytes > self.policy.dirty_bytes_max && self.is_due(backlog)
    }

    /// Whether the engine's memory has no room even for deletes, while no checkpoint can be made.
    pub(crate) fn is_over_limit(&self) -> bool {
        self.disk_space.balance().is_none_or(|balance| balance.dirty > self.policy.dirty_bytes_max)
    }

    /// Whether each scope gets only its ration. On a full disk, waiting for more would not help.
    pub(crate) fn is_rationed(&self) -> bool {
        *self.memory.borrow() != Memory::Ample && !self.disk_space.is_store_full()
    }

    /// Waits until some proposals may have to wait.
    pub(crate) async fn await_scarcity(&self) {
        self.until(|memory| memory != Memory::Ample).await;
    }

    /// Waits until `is_wanted` accepts the state of the memory, and returns that state.
    async fn until(&self, is_wanted: impl Fn(Memory) -> bool) -> Memory {
        let memory = *self.memory.borrow();
        if is_wanted(memory) {
            return memory;
        }
        let mut changes = self.memory.subscribe();
        // The sender lives in `self`: the channel cannot be closed.
        changes.wait_for(|memory| is_wanted(*memory)).await.map_or(memory, |memory| *memory)
    }

    /// Records that `bytes` of commands were applied, and the engine's resulting backlog.
    pub(crate) fn applied(&self, bytes: u64, backlog: &Backlog) {
        self.applied_bytes.fetch_add(bytes, Ordering::Relaxed);
        if self.is_due(backlog) {
            self.due.notify_one();
        }
        self.update_capacity(backlog);
    }

    /// Wakes the checkpointer, which then checks whether a checkpoint is due.
    pub(crate) fn wake_checkpointer(&self) {
        self.due.notify_one();
    }

    /// Makes a checkpoint due.
    pub(crate) fn request_checkpoint(&self) {
        self.applied_bytes.fetch_max(self.policy.applied_bytes, Ordering::Relaxed);
        self.wake_checkpointer();
    }

    /// Waits until a checkpoint may be due.
    pub(crate) async fn due(&self) {
        self.due.notified().await;
    }

    /// The size of the commands that were applied but are not yet in a checkpoint.
    pub(crate) fn applied_bytes(&self) -> u64 {
        self.applied_bytes.load(Ordering::Relaxed)
    }

    /// Records that a checkpoint has persisted `bytes` of applied commands.
    pub(crate) fn covered(&self, bytes: u64) {
        self.applied_bytes.fetch_sub(bytes, Ordering::Relaxed);
    }

    /// Whether the applied commands or the engine's dirty bytes have reached the checkpoint threshold. Both are
    /// checked: deletes are small in the log and large in the engine, and overwrites are the reverse.
    pub(crate) fn is_due(&self, backlog: &Backlog) -> bool {
        let dirty_bytes = backlog.active_bytes + backlog.frozen_bytes;
        let fitting_bytes =
            self.disk_space.balance().map_or(u64::MAX, |it| it.step() / if it.is_short() { 4 } else { 1 });
        self.applied_bytes.load(Ordering::Relaxed).max(dirty_bytes) >= self.policy.applied_bytes.min(fitting_bytes)
    }

    /// Whether the running checkpoint, which covers `covered` bytes of commands, may pause. It may not if it is falling
    /// behind new writes, if proposals are waiting for it, or if the disk is full.
    pub(crate) fn has_time(&self, covered: u64, backlog: &Backlog) -> bool {
        let new_bytes = self.applied_bytes().saturating_sub(covered).max(backlog.active_bytes);
        !self.disk_space.is_full()
            && !self.disk_space.is_short()
            && self.policy.has_capacity(backlog)
            && self.policy.has_time(new_bytes, backlog)
    }

    /// Blocks or unblocks proposals according to the engine's memory use.
    pub(crate) fn update_capacity(&self, backlog: &Backlog) {
        self.disk_space.note_dirty(backlog.active_bytes + backlog.frozen_bytes - backlog.written_bytes);
        let update = |current: &mut Memory| {
            let memory = self.memory_with(backlog);
            std::mem::replace(current, memory) != memory
        };
        if self.memory.send_if_modified(update) {
            *self.changed_at.lock() = Some(Instant::now());
        }
    }

    fn memory_with(&self, backlog: &Backlog) -> Memory {
        if !self.policy.is_scarce(backlog) {
            self.reserve_from.store(u64::MAX, Ordering::Relaxed);
            return if self.transfers.is_any_behind() { Memory::Scarce } else { Memory::Ample };
        }
        let dirty_bytes = backlog.active_bytes + backlog.frozen_bytes;
        let used_bytes = dirty_bytes.saturating_sub(self.reserve_from.fetch_min(dirty_bytes, Ordering::Relaxed));
        let has_reserve = used_bytes < self.policy.reserve_bytes() || self.policy.has_capacity(backlog);
        if has_reserve { Memory::Scarce } else { Memory::Exhausted }
    }

    /// How long ago proposals last had to wait. That is zero while they do.
    pub(crate) fn age(&self) -> Option<Duration> {
        if self.is_rationed() { Some(Duration::ZERO) } else { self.changed_at.lock().map(|at| at.elapsed()) }
    }
}

#[cfg(test)]
mod tests {
    use super::{Memory::*, *};

    fn backlog(active_bytes: u64, frozen_bytes: u64, written_bytes: u64) -> Backlog {
        Backlog { active_bytes, frozen_bytes, written_bytes }
    }

    /// Applied commands count even if they do not grow the engine's memory, such as overwrites of one key, because they
    /// still grow the log.
    #[test]
    fn what_makes_it_hurry_is_what_was_applied_since_it_began_or_what_memory_holds() {
        let policy = CheckpointPolicy { applied_bytes: 100, interval: Duration::MAX, dirty_bytes_max: 1_000 };
        let backpressure = Backpressure::new(policy, Arc::new(|| false));
        backpressure.applied(130, &Backlog::default());
        let has_time = |covered: u64, active_bytes: u64| backpressure.has_time(covered, &backlog(active_bytes, 60, 30));
        assert_eq!(
            [(130, 0), (106, 0), (105, 0), (130, 24), (130, 25)].map(|(covered, active)| has_time(covered, active)),
            [true, true, false, true, false]
        );
    }

    #[test]
    fn a_value_that_fills_the_engine_leaves_one_reserve_until_its_checkpoint_ends() {
        let policy = CheckpointPolicy { applied_bytes: 400, interval: Duration::MAX, dirty_bytes_max: 1_600 };
        let backpressure = Backpressure::new(policy, Arc::new(|| false));
        let memory = |(active, frozen)| backpressure.memory_with(&backlog(active, frozen, 0));
        for _ in 0..2 {
            let states = [(10, 0), (1_700, 0), (1_750, 0), (49, 1_750), (50, 1_750), (50, 0)].map(memory);
            assert_eq!(states, [Ample, Scarce, Scarce, Scarce, Exhausted, Ample]);
        }
    }

    /// The memory limit here is only slightly above the checkpoint threshold.
    #[test]
    fn no_checkpoint_rests_while_proposals_wait_for_it_or_are_refused() {
        let policy = CheckpointPolicy { applied_bytes: 100, interval: Duration::MAX, dirty_bytes_max: 130 };
        let backpressure = Backpressure::new(policy, Arc::new(|| false));
        let waits = backlog(20, 100, 50);
        assert!(policy.has_time(20, &waits) && !policy.has_capacity(&waits) && !backpressure.has_time(0, &waits));
        let open = backlog(17, 100, 50);
        assert!(backpressure.has_time(0, &open));
        let full = Backpressure::new(policy, Arc::new(|| true));
        assert!(!full.has_time(0, &open), "the log waits for the room that it makes");
    }
}
