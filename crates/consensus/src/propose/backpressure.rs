//! Makes proposals wait while writes come faster than checkpoints write them to the disk.
//!
//! 1. Applying an entry reports its size, and what the engine holds in memory. When enough has come together, a
//!    checkpoint is due.
//! 2. Before the engine's memory passes its bound, proposals have to wait. None is dropped. Each entry asks anew, so
//!    scopes take turns then too (`fair_queue.rs`).
//! 3. As the checkpoint proceeds, proposals go on.
//! 4. Where the disk is full, waiting does not help, since no checkpoint can finish. Then the waiting proposals are
//!    told ([`EngineCapacity::DiskFull`]): those that need disk space are refused, the others go on.

use std::{
    future::Future,
    sync::atomic::{AtomicU64, Ordering},
};

use storage::Backlog;
use tokio::sync::{Notify, watch};

use crate::{
    checkpoint::policy::CheckpointPolicy,
    disk_space::{DiskFull, DiskSpace, StoreError},
    log::LocalLog,
};

/// What a proposal that waits for room in the engine's memory is told.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EngineCapacity {
    /// There is room.
    Free,
    /// There is none, and no checkpoint can make any before the disk has space.
    DiskFull,
}

/// Compares what is applied with what checkpoints have written.
pub(crate) struct Backpressure {
    /// The size of the commands that no checkpoint holds yet.
    applied_bytes: AtomicU64,
    policy: CheckpointPolicy,
    due: Notify,
    /// Whether the engine may take more.
    open: watch::Sender<bool>,
    disk_space: DiskSpace,
}

impl Backpressure {
    pub(crate) fn new(policy: CheckpointPolicy, log_disk_full: DiskFull) -> Self {
        Self {
            applied_bytes: AtomicU64::new(0),
            policy,
            due: Notify::new(),
            open: watch::Sender::new(true),
            disk_space: DiskSpace::new(log_disk_full),
        }
    }

    /// When checkpoints are due, and how much may wait for one.
    pub(crate) fn policy(&self) -> &CheckpointPolicy {
        &self.policy
    }

    /// Whether there is room on the disks.
    pub(crate) fn disk_space(&self) -> &DiskSpace {
        &self.disk_space
    }

    /// As [`DiskSpace::retry_while_full`]. Proposals that wait for room in memory learn of the full disk.
    ///
    /// # Errors
    /// Those of an attempt, except for a full disk.
    pub(crate) async fn retry_while_disk_full<T, E: StoreError, F: Future<Output = Result<T, E>>>(
        &self,
        what: &str,
        log: &dyn LocalLog,
        attempt: impl FnMut() -> F,
    ) -> Result<T, E> {
        self.disk_space.retry_while_full(what, log, || self.open.send_modify(|_| ()), attempt).await
    }

    /// Waits while the engine holds as much as it may, but not for a full disk.
    pub(crate) async fn await_capacity(&self) -> EngineCapacity {
        let free = self.until(|open| open || self.disk_space.is_store_full()).await;
        if free { EngineCapacity::Free } else { EngineCapacity::DiskFull }
    }

    /// Returns when the engine holds as much as it may.
    pub(crate) async fn closed(&self) {
        self.until(|open| !open).await;
    }

    /// Waits until the state is the wanted one, and returns whether the engine may take more.
    async fn until(&self, is_wanted: impl Fn(bool) -> bool) -> bool {
        let open = *self.open.borrow();
        if is_wanted(open) {
            return open;
        }
        let mut changes = self.open.subscribe();
        // The sender lives in `self`: the channel cannot be closed.
        changes.wait_for(|open| is_wanted(*open)).await.map_or(open, |open| *open)
    }

    /// Notes that commands of this size were applied, and what the engine now holds.
    pub(crate) fn applied(&self, bytes: u64, backlog: &Backlog) {
        self.applied_bytes.fetch_add(bytes, Ordering::Relaxed);
        if self.is_due(backlog) {
            self.due.notify_one();
        }
        self.update_capacity(backlog);
    }

    /// Makes the checkpointer look whether a checkpoint is due.
    pub(crate) fn wake_checkpointer(&self) {
        self.due.notify_one();
    }

    /// Returns when a checkpoint may be due.
    pub(crate) async fn due(&self) {
        self.due.notified().await;
    }

    /// The size of the commands that no checkpoint holds yet.
    pub(crate) fn applied_bytes(&self) -> u64 {
        self.applied_bytes.load(Ordering::Relaxed)
    }

    /// Notes that a checkpoint holds commands of this size.
    pub(crate) fn covered(&self, bytes: u64) {
        self.applied_bytes.fetch_sub(bytes, Ordering::Relaxed);
    }

    /// Whether a checkpoint is due. Removals weigh little in the log and much in the engine, overwrites the other way
    /// round: either counts.
    pub(crate) fn is_due(&self, backlog: &Backlog) -> bool {
        let dirty_bytes = backlog.active_bytes + backlog.frozen_bytes;
        self.applied_bytes.load(Ordering::Relaxed).max(dirty_bytes) >= self.policy.applied_bytes
    }

    /// Whether a checkpoint that holds commands of `covered` bytes has time to pause. It has none while proposals wait
    /// for its end, or are refused until it has made room.
    pub(crate) fn has_time(&self, covered: u64, backlog: &Backlog) -> bool {
        let new_bytes = self.applied_bytes().saturating_sub(covered).max(backlog.active_bytes);
        !self.disk_space.is_full() && self.policy.has_capacity(backlog) && self.policy.has_time(new_bytes, backlog)
    }

    /// Lets proposals go on, or makes them wait, depending on what the engine holds.
    pub(crate) fn update_capacity(&self, backlog: &Backlog) {
        let open = self.policy.has_capacity(backlog);
        self.open.send_if_modified(|current| std::mem::replace(current, open) != open);
    }
}

#[cfg(test)]
mod tests {
    use std::{sync::Arc, time::Duration};

    use super::*;

    fn backlog(active_bytes: u64, frozen_bytes: u64, written_bytes: u64) -> Backlog {
        Backlog { active_bytes, frozen_bytes, written_bytes }
    }

    /// Commands count also where they leave nothing in the engine's memory, as overwrites of one key do: the log holds
    /// them.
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

    /// As where memory for little more than one checkpoint is configured.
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
