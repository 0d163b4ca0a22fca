//! Batches the commands queued on the leader into log entries.
//!
//! 1. While earlier entries are in flight, commands queue up. The next entry takes up to `BATCH_COMMANDS_MAX` commands
//!    or `BATCH_BYTES_MAX` bytes, and scopes take turns (`fair_queue.rs`). There is no timer: an idle group proposes a
//!    single command immediately. Three entries may be in flight, and more small ones while the log's writes overlap.
//! 2. The entry is stamped with the group's time (`group_time.rs`). A new leader first waits until it knows the time.
//! 3. When the entry is applied, each proposer gets the outcome of its own command.
//!    No entry follows a long one before that (`long_entry.rs`).

use std::{sync::Arc, time::Duration};

use openraft::{Raft, async_runtime::watch::WatchReceiver as _, errors::ClientWriteError, raft::ClientWriteResult};
use state::{
    bounds::BATCH_BYTES_MAX,
    command::{Batch, Command},
};
use storage::Engine;
use timing::HEARTBEAT;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, oneshot},
    time::{Instant, sleep, timeout},
};

use super::{
    appointments::Appointments,
    fair_queue::{FairQueue, Permits},
    pending_command::{CommandResult, Failed, PendingCommand},
};
use crate::{
    Error,
    apply::state_machine::Machine,
    backpressure::{Backpressure, EngineCapacity},
    disk_space::is_vital,
    group_time::GroupTime,
    log::LocalLog,
    long_entry::scope_if_long,
    types::{Callback, CommittedLeaderId, Proposal, TypeConfig},
};

/// An entry in flight holds this many permits. While the log's writes overlap, a small one holds one for each of its commands, or pages.
const ENTRY_PERMITS: u32 = 16;
const PERMIT_BYTES: usize = 4096;
/// The permits of all entries that have been proposed but not yet applied.
pub(super) const PERMITS: u32 = 3 * ENTRY_PERMITS;

/// The task that proposes entries.
pub(crate) struct Batcher<E: Engine> {
    pub(crate) raft: Raft<TypeConfig, Machine<E>>,
    pub(crate) log: Arc<dyn LocalLog>,
    pub(crate) queue: FairQueue,
    pub(crate) appointments: Appointments,
    /// Limits the entries in flight. Each entry holds its permits until its result arrives.
    pub(crate) in_flight: Arc<Semaphore>,
    pub(crate) backpressure: Arc<Backpressure>,
    pub(crate) time: Arc<GroupTime>,
}

impl<E: Engine> Batcher<E> {
    /// Runs until the queue is empty and all its senders are dropped.
    pub(crate) async fn run(mut self) {
        while self.wait().await {
            let permit = self.in_flight.clone().acquire_many_owned(ENTRY_PERMITS).await;
            let mut permit = permit.expect("the semaphore is never closed");
            let capacity = self.backpressure.await_capacity().await;
            let term = self.stamping_term().await;
            self.queue.ration(self.backpressure.is_rationed().then(|| self.backpressure.policy().reserve_bytes()));
            let now_ms = self.time.now_ms();
            let (stamp_ms, (mut entry, heavy)) = match self.appointments.take(now_ms) {
                Some(command) => {
                    let earliest_ms = self.time.sealed_ms().min(now_ms);
                    (command.stamp_ms.map_or(now_ms, |at_ms| at_ms.max(earliest_ms)), (vec![command], None))
                }
                None => (now_ms, self.queue.take()),
            };
            if capacity == EngineCapacity::DiskFull {
                entry = refuse_writes(entry, self.backpressure.is_over_limit());
            }
            if self.log.overlaps() {
                let needed: usize = entry.iter().map(|pending| pending.bytes.div_ceil(PERMIT_BYTES).max(1)).sum();
                drop(permit.split(permit.num_permits().saturating_sub(needed)));
            }
            match term {
                Some(term) => self.propose((term, stamp_ms), entry, permit, heavy).await,
                // The send fails only if the caller has stopped waiting.
                None => entry.into_iter().for_each(|it| drop(it.answer.send(Err(not_appended(&it.command))))),
            }
        }
    }

    /// Waits for a command. Returns false once no more can come.
    async fn wait(&mut self) -> bool {
        tokio::select! {
            biased;
            goes_on = self.queue.wait() => goes_on,
            () = self.appointments.wait(&self.time) => true,
        }
    }

    /// If this member is the leader, waits until it may stamp entries with the group's time, and returns its term.
    async fn stamping_term(&self) -> Option<u64> {
        let term = {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow_watched();
            (metrics.current_leader == Some(metrics.id)).then_some(metrics.current_term)?
        };
        self.time.await_stamping(term).await.then_some(term)
    }

    async fn propose(
        &mut self,
        (term, stamp_ms): (u64, u64),
        entry: Vec<PendingCommand>,
        permit: OwnedSemaphorePermit,
        heavy: Option<Permits>,
    ) {
        let resting =
            heavy.map(|heavy| rest_after(heavy, entry.iter().map(|pending| pending.command.weight_bytes()).sum()));
        let mut commands = Vec::with_capacity(entry.len());
        let mut answers = Vec::with_capacity(entry.len());
        for pending in entry {
            // A caller that timed out was told that the outcome is unknown, so it is correct to drop its command.
            if !pending.answer.is_closed() {
                commands.push(pending.command);
                answers.push(pending.answer);
            }
        }
        if commands.is_empty() {
            return;
        }
        let batch = Arc::new(Batch { time_unix_ms: stamp_ms, commands });
        let (proposed, leader, is_long) =
            (batch.clone(), CommittedLeaderId::new(term), scope_if_long(&batch).is_some());
        if is_long {
            let time = Batch { time_unix_ms: batch.time_unix_ms, commands: Vec::new() };
            let (applying, applied) = oneshot::channel::<()>();
            let callback = Callback::new(move |_| drop(applying));
            drop(self.raft.write(Proposal(Arc::new(time))).with_leader(leader).responder(callback).await);
            // It tells the followers of the stall, so it must not travel in one message with the long entry.
            drop(timeout(HEARTBEAT, applied).await);
        }
        let (ending, ended) = is_long.then(oneshot::channel::<()>).unzip();
        let callback = Callback::new(move |result| {
            drop((permit, resting, ending));
            distribute(answers, &proposed, result);
        });
        // A stopped group drops the callback and its reply channels. Callers treat a closed channel as an unknown
        // outcome.
        drop(self.raft.write(Proposal(batch)).with_leader(leader).responder(callback).await);
        if let Some(ended) = ended {
            drop(ended.await);
        }
    }
}

/// Keeps the next heavy command waiting until the result is dropped, and then for up to twice as long again. The disk needs
/// that time for the log's next segment, without which all tenants would wait. After a huge command, the writes that
/// have waited for it need time too.
fn rest_after((heavy, huge): Permits, bytes: usize) -> oneshot::Sender<()> {
    const REST_MAX: Duration = Duration::from_millis(20);
    const HUGE_REST_MAX: Duration = Duration::from_millis(400);
    let ((ending, ended), began) = (oneshot::channel(), Instant::now());
    let factor = 2.0 * bytes.min(BATCH_BYTES_MAX) as f64 / BATCH_BYTES_MAX as f64;
    tokio::spawn(async move {
        drop(ended.await);
        let rest = began.elapsed().mul_f64(factor);
        sleep(rest.min(REST_MAX)).await;
        drop(heavy);
        if huge.is_some() {
            sleep(rest.min(HUGE_REST_MAX)).await;
        }
    });
    ending
}

/// Returns the vital commands, and those that free space unless memory `is_over_limit`. Refuses all others with `Error::DiskFull`.
fn refuse_writes(entry: Vec<PendingCommand>, is_over_limit: bool) -> Vec<PendingCommand> {
    let passes = |command: &Command| is_vital(command) || (!is_over_limit && command.frees_space());
    let (rest, refused): (Vec<_>, Vec<_>) = entry.into_iter().partition(|pending| passes(&pending.command));
    for pending in refused {
        // The send fails only if the caller has stopped waiting.
        drop(pending.answer.send(Err(Error::DiskFull.into())));
    }
    rest
}

/// Gives each proposer its own outcome.
fn distribute(answers: Vec<oneshot::Sender<CommandResult>>, proposed: &Batch, result: ClientWriteResult<TypeConfig>) {
    match result {
        Ok(response) => {
            debug_assert_eq!(answers.len(), response.data.0.len(), "one outcome a command");
            for (answer, outcome) in answers.into_iter().zip(response.data.0) {
                // The send fails only if the caller has stopped waiting.
                drop(answer.send(Ok(outcome)));
            }
        }
        Err(ClientWriteError::ForwardToLeader(_)) => {
            for (answer, command) in answers.into_iter().zip(&proposed.commands) {
                drop(answer.send(Err(not_appended(command))));
            }
        }
        Err(
            ClientWriteError::LogEntryDiscarded(_)
            | ClientWriteError::ChangeMembershipError(_)
            | ClientWriteError::PreconditionFailed(_),
        ) => {
            for answer in answers {
                drop(answer.send(Err(Error::OutcomeUnknown.into())));
            }
        }
    }
}

fn not_appended(command: &Command) -> Failed {
    Failed { error: Error::NoLeader, command: Some(Box::new(command.clone())) }
}
