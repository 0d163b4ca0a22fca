//! Watches the log's disk, and transfers leadership when the disk stalls.
//!
//! openraft replicates entries before the leader's own log has synced them, and commits whatever a majority has. So a
//! leader with a stalled disk keeps leading on the other members' disks. But one more failure would halt the group, and
//! the leader's memory fills with entries that it cannot write.
//!
//! 1. A write or sync that has taken [`STALL_MAX`] is a stall.
//! 2. A stalled leader transfers leadership to the voter with the longest log, once that log has grown since the stall
//!    began, which proves that its disk works. From then on the old leader accepts no proposals, serves no reads and
//!    sends no heartbeats, and tells every voter that its lease is void. So if the chosen voter does not take over,
//!    another is elected. If no other log grows, the group is idle or all disks are stalled, and the leader stays.
//! 3. A stalled member does not campaign. It could not win anyway, because openraft syncs its vote before it requests
//!    votes.
//! 4. Once the disk works again, the member may campaign again.

use std::{sync::Arc, time::Duration};

use openraft::{Instant as _, Raft, RaftMetrics, async_runtime::watch::WatchReceiver as _};
use storage::Engine;
use tokio::time::Instant;

use crate::{
    apply::state_machine::Machine,
    election::{backoff::Backoff, slow_votes::SlowVotes},
    leadership::Leadership,
    log::LocalLog,
    scheduler::{Rest, Scheduler},
    types::{MemberId, TypeConfig},
};

/// A write that has taken this long is a stall. Busy machines and cloud disks stall for a few tenths of a second, and a
/// slow disk needs as long for a whole segment. A transfer delays clients about as much as waiting for that.
const STALL_MAX: Duration = Duration::from_secs(1);
/// How often the watchdog checks the disk.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The delay before a failed transfer is retried.
const TRANSFER_EVERY: Duration = Duration::from_secs(1);
/// A voter that has not responded for this long is not chosen as the successor.
const CONTACT_MAX: Duration = Duration::from_secs(1);

/// Watches one member's disk, and decides whether the member may campaign.
pub(crate) struct DiskWatchdog<E: Engine> {
    raft: Raft<TypeConfig, Machine<E>>,
    log: Arc<dyn LocalLog>,
    backoff: Backoff,
    slow_votes: Arc<SlowVotes>,
    group: &'static str,
    stall: Option<Stall>,
}

/// A stall in progress.
struct Stall {
    /// The highest index that another voter had replicated when the stall was detected.
    reached: Option<u64>,
    /// The earliest time for the next transfer attempt.
    transfer_after: Instant,
}

impl<E: Engine> DiskWatchdog<E> {
    pub(crate) fn new(
        raft: Raft<TypeConfig, Machine<E>>,
        log: Arc<dyn LocalLog>,
        backoff: Backoff,
        slow_votes: Arc<SlowVotes>,
        group: &'static str,
    ) -> Self {
        Self { raft, log, backoff, slow_votes, group, stall: None }
    }

    /// Runs until the task is aborted.
    pub(crate) async fn run(mut self, scheduler: Scheduler, leadership: Leadership) {
        let mut timer = scheduler.timer(POLL_INTERVAL);
        loop {
            self.check_disk();
            self.allow_campaigns();
            self.hand_over().await;
            // A solitary member has no successor, so its stalls are only logged.
            let (began, is_solitary) = (Instant::now(), leadership.is_solitary());
            timer.wait(Rest::Second.only_if(is_solitary)).await;
            if began.elapsed() > STALL_MAX / 2 + if is_solitary { STALL_MAX } else { POLL_INTERVAL } {
                // The process was paused, by SIGSTOP for example. Let an interrupted write finish before checking.
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
    }

    fn check_disk(&mut self) {
        let (group, stalled_for) = (self.group, self.log.stalled_for());
        if stalled_for < STALL_MAX {
            if self.stall.take().is_some() {
                tracing::info!(group, "the log's disk works again");
            }
        } else if self.stall.is_none() {
            let stalled_ms = u64::try_from(stalled_for.as_millis()).unwrap_or(u64::MAX);
            tracing::error!(group, stalled_ms, "the log's disk has not finished a write: this member should not lead");
            let reached = furthest(&self.raft.metrics().borrow_watched()).and_then(|(_, reached)| reached);
            self.stall = Some(Stall { reached, transfer_after: Instant::now() });
        }
    }

    fn allow_campaigns(&mut self) {
        let (term, now) = (self.raft.metrics().borrow_watched().current_term, Instant::now());
        let campaigns = self.backoff.allows(term, now) && self.stall.is_none() && self.slow_votes.allows_campaign(now);
        if self.raft.runtime_config().is_elect_enabled() != campaigns {
            self.raft.runtime_config().elect(campaigns);
        }
    }

    async fn hand_over(&mut self) {
        let Some(stall) = self.stall.as_mut().filter(|stall| stall.transfer_after <= Instant::now()) else { return };
        let furthest = furthest(&self.raft.metrics().borrow_watched());
        let Some((successor, _)) = furthest.filter(|(_, reached)| *reached > stall.reached) else { return };
        stall.transfer_after = Instant::now() + TRANSFER_EVERY;
        tracing::warn!(group = self.group, to = %successor, "handing the leadership over, for the disk's sake");
        // openraft's core task may itself be blocked on the disk. It then stops leading anyway, so a timeout is
        // harmless.
        drop(tokio::time::timeout(POLL_INTERVAL, self.raft.trigger().transfer_leader(successor)).await);
    }
}

/// Returns the reachable other voter with the longest replicated log, and its last index. `None` unless this member
/// leads.
fn furthest(metrics: &RaftMetrics<TypeConfig>) -> Option<(MemberId, Option<u64>)> {
    let (matched, heard) = (metrics.replication.as_ref()?, metrics.heartbeat.as_ref()?);
    let is_there = |id: &MemberId| heard.get(id).and_then(Option::as_ref).is_some_and(|at| at.elapsed() < CONTACT_MAX);
    let reached = |id: MemberId| (id, matched.get(&id).and_then(Option::as_ref).map(|last| last.index));
    let voters = metrics.membership_config.membership().voter_ids();
    let others = voters.filter(|id| *id != metrics.id && is_there(id)).map(reached);
    others.max_by_key(|(_, reached)| *reached)
}
