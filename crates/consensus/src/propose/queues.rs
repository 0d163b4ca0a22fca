//! The queues in which this member's commands wait: one for the local batcher, and those for forwarding to the leader.

use std::{sync::Arc, time::Duration};

use openraft::Raft;
use state::command::Command;
use storage::Engine;
use tokio::{
    sync::{Semaphore, mpsc, oneshot},
    time::{Instant, timeout},
};

use super::{
    appointments::Appointments,
    batcher::{Batcher, PERMITS},
    fair_queue::FairQueue,
    forward::Forwarder,
    hold::Holds,
    pending_command::{CommandQueue, CommandResult, CommandSize, PendingCommand},
    queue_limit::QueueLimit,
};
use crate::{
    Error,
    apply::state_machine::Machine,
    backpressure::Backpressure,
    group_time::GroupTime,
    log::LocalLog,
    types::{MemberId, Peer, TypeConfig},
};

/// The capacity of the local batcher's queue, in commands.
const QUEUED_COMMANDS_MAX: usize = 16_384;

/// All command queues of one member, with the limit on their total bytes.
pub(crate) struct ProposalQueues {
    /// The queue of this member's own batcher.
    local: CommandQueue,
    /// The same for commands with an appointment.
    appointed: CommandQueue,
    /// The queues that forward commands when another member is the leader.
    forwarder: Forwarder,
    limit: QueueLimit,
    /// For the commands of other members, for which no request on this node has reserved memory.
    pub(crate) forwarded_limit: QueueLimit,
    holds: Holds,
    /// Limits the entries in flight. Each holds its permits until its result is known.
    in_flight: Arc<Semaphore>,
}

impl ProposalQueues {
    /// Starts the batcher of `raft` on the current runtime.
    pub(crate) fn start<E: Engine>(
        raft: Raft<TypeConfig, Machine<E>>,
        log: Arc<dyn LocalLog>,
        forwarder: Forwarder,
        backpressure: Arc<Backpressure>,
        time: Arc<GroupTime>,
        forwarded_bytes_max: u64,
    ) -> Self {
        let (local, queue) = mpsc::channel(QUEUED_COMMANDS_MAX);
        let in_flight = Arc::new(Semaphore::new(PERMITS as usize));
        let queue = FairQueue::new(queue);
        let (appointed, appointments) = mpsc::channel(QUEUED_COMMANDS_MAX);
        let appointments = Appointments::new(appointments);
        let batcher = Batcher { raft, log, queue, appointments, in_flight: in_flight.clone(), backpressure, time };
        tokio::spawn(batcher.run());
        Self {
            local,
            appointed,
            forwarder,
            limit: QueueLimit::new(u64::MAX),
            forwarded_limit: QueueLimit::new(forwarded_bytes_max),
            holds: Holds::default(),
            in_flight,
        }
    }

    /// Waits, for at most `wait_max`, until every entry that this member has proposed has a result. Returns whether they have.
    pub(crate) async fn drain(&self, wait_max: Duration) -> bool {
        timeout(wait_max, self.in_flight.acquire_many(PERMITS)).await.is_ok()
    }

    /// The queue of this member's own batcher.
    pub(crate) fn local(&self, has_appointment: bool) -> &CommandQueue {
        if has_appointment { &self.appointed } else { &self.local }
    }

    /// The scopes whose writes must wait before they enter the local queue.
    pub(crate) fn holds(&self) -> &Holds {
        &self.holds
    }

    /// The queue that forwards this command to `leader`. It depends on the command's size.
    pub(crate) fn to_leader(&self, leader: MemberId, peer: &Peer, command: &Command) -> CommandQueue {
        self.forwarder.queue(leader, peer, CommandSize::of(command.cost_bytes()))
    }

    /// Queues `command`, which has this [size](Command::weight_bytes), and waits for its outcome. If the future is dropped, the command may or may not be applied.
    pub(crate) async fn enqueue(
        &self,
        queue: &CommandQueue,
        (command, weight_bytes): (Command, usize),
        deadline: Instant,
        stamp_ms: Option<u64>,
    ) -> CommandResult {
        let (bytes, is_landmark) = (weight_bytes + command.row_cost_bytes(), command.is_landmark());
        let _place = self.limit.take(command.scope(), weight_bytes).ok_or(Error::Overloaded)?;
        let (answer, outcome) = oneshot::channel();
        match queue.try_send(PendingCommand { command, bytes, is_landmark, deadline, stamp_ms, answer }) {
            Ok(()) => outcome.await.unwrap_or(Err(Error::OutcomeUnknown.into())),
            Err(mpsc::error::TrySendError::Full(_)) => Err(Error::Overloaded.into()),
            Err(mpsc::error::TrySendError::Closed(_)) => Err(Error::Stopped.into()),
        }
    }
}
