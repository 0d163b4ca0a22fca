//! Takes a follower's commands to the leader.
//!
//! 1. Commands that wait go together as one message, with the same bounds and the same turns of scopes as an entry
//!    (`fair_queue.rs`). Several messages are under way at a time, and nothing waits for a timer. Large commands travel
//!    apart from small ones: a message is answered when everything in it is done, so the small ones would wait for the
//!    large.
//! 2. Each command carries how long its caller still waits. The leader queues and answers each on its own.
//! 3. Once this member knows another leader, it no longer waits for the answer of the old one.
//! 4. A message that could not be sent, and a leader that says that it does not lead, prove that nothing was appended:
//!    the command goes back to be tried again. Any other silence leaves the outcome unknown.

use std::{
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use openraft::{
    async_runtime::watch::WatchReceiver as _, metrics::RaftServerMetrics, type_config::alias::WatchReceiverOf,
};
use state::{command::Command, outcome::Outcome};
use tokio::{
    sync::{Semaphore, mpsc},
    time::Instant,
};

use super::{
    fair_queue::FairQueue,
    pending_command::{CommandQueue, CommandResult, CommandSize, Failed, PendingCommand},
};
use crate::{
    Error,
    transport::{
        message::{Answer, Forwarded, Question},
        peer_client::PeerClient,
        wire::WireError,
    },
    types::{MemberId, Peer, TypeConfig},
};

/// The metrics that change with the leader and the members alone, not with each entry.
type Metrics = WatchReceiverOf<TypeConfig, RaftServerMetrics<TypeConfig>>;

/// Messages of small commands that may be under way.
const SMALL_IN_FLIGHT_MAX: usize = 16;
/// Messages of large commands that may be under way.
const LARGE_IN_FLIGHT_MAX: usize = 8;
/// Commands that may wait to be sent.
const QUEUED_COMMANDS_MAX: usize = 16_384;
/// How long the leader's answer may travel, beside the time that the commands have.
const WAY_BACK: Duration = Duration::from_millis(200);

/// Sends commands to the leader, whichever member that is.
pub(crate) struct Forwarder {
    peers: PeerClient,
    metrics: Metrics,
    /// The queues to the leader that was last known.
    current: Mutex<Option<LeaderQueues>>,
}

struct LeaderQueues {
    leader: MemberId,
    peer: Peer,
    small: CommandQueue,
    large: CommandQueue,
}

impl Forwarder {
    pub(crate) fn new(peers: PeerClient, metrics: Metrics) -> Self {
        Self { peers, metrics, current: Mutex::new(None) }
    }

    /// The queue to this leader for commands of this size. Its task ends when nobody holds the queue any more.
    pub(crate) fn queue(&self, leader: MemberId, peer: &Peer, size: CommandSize) -> CommandQueue {
        let mut current = self.current.lock().unwrap_or_else(PoisonError::into_inner);
        let known = current.take().filter(|queues| queues.leader == leader && queues.peer == *peer);
        let queues = current.insert(known.unwrap_or_else(|| self.queues(leader, peer)));
        match size {
            CommandSize::Small => queues.small.clone(),
            CommandSize::Large => queues.large.clone(),
        }
    }

    fn queues(&self, leader: MemberId, peer: &Peer) -> LeaderQueues {
        let begin = |in_flight_max| {
            let (queue, arriving) = mpsc::channel(QUEUED_COMMANDS_MAX);
            let sender =
                Sender { peers: self.peers.clone(), metrics: self.metrics.clone(), leader, peer: peer.clone() };
            tokio::spawn(sender.run(FairQueue::new(arriving), in_flight_max));
            queue
        };
        LeaderQueues {
            leader,
            peer: peer.clone(),
            small: begin(SMALL_IN_FLIGHT_MAX),
            large: begin(LARGE_IN_FLIGHT_MAX),
        }
    }
}

/// Sends one queue's commands to one leader.
#[derive(Clone)]
struct Sender {
    peers: PeerClient,
    metrics: Metrics,
    leader: MemberId,
    peer: Peer,
}

impl Sender {
    /// Runs until the queue is empty and nobody holds it any more.
    async fn run(self, mut queue: FairQueue, in_flight_max: usize) {
        let in_flight = Arc::new(Semaphore::new(in_flight_max));
        while queue.wait().await {
            let permit = in_flight.clone().acquire_owned().await.expect("the semaphore is never closed");
            let together = queue.take();
            let sender = self.clone();
            tokio::spawn(async move {
                sender.send_together(together).await;
                drop(permit);
            });
        }
    }

    async fn send_together(mut self, together: Vec<PendingCommand>) {
        let now = Instant::now();
        let mut wait_max = Duration::ZERO;
        let mut forwarded = Forwarded { wait_ms: Vec::new(), commands: Vec::new() };
        let mut answers = Vec::with_capacity(together.len());
        for PendingCommand { command, deadline, answer, .. } in together {
            // A caller that gave up was told that the outcome is unknown. Not proposing the command is one of the two.
            if !answer.is_closed() {
                let wait = deadline.saturating_duration_since(now);
                wait_max = wait_max.max(wait);
                forwarded.wait_ms.push(u64::try_from(wait.as_millis()).unwrap_or(u64::MAX));
                forwarded.commands.push(command);
                answers.push(answer);
            }
        }
        if answers.is_empty() {
            return;
        }
        let results = self.ask(forwarded, wait_max + WAY_BACK).await;
        for (answer, result) in answers.into_iter().zip(results) {
            // A receiver that is gone gave up waiting.
            drop(answer.send(result));
        }
    }

    /// Returns one result for each command.
    async fn ask(&mut self, forwarded: Forwarded, wait_max: Duration) -> Vec<CommandResult> {
        let expected = forwarded.commands.len();
        let unknown = || std::iter::repeat_with(|| Err(Error::OutcomeUnknown.into())).take(expected).collect();
        let question = Question::Propose(forwarded);
        let answer = tokio::select! {
            answer = self.peers.ask(self.leader, &self.peer, &question, wait_max) => answer,
            () = deposed(&mut self.metrics, self.leader) => return unknown(),
        };
        let Question::Propose(Forwarded { commands, .. }) = question else { unreachable!("it was made so above") };
        match answer {
            Ok(Answer::Proposed(results)) if results.len() == expected => {
                let results = results.into_iter().zip(commands);
                results
                    .map(|(result, command)| result.map(Outcome::from).map_err(|error| failed(error, command)))
                    .collect()
            }
            Err(WireError::Unreachable(_) | WireError::Refused(_)) => {
                commands.into_iter().map(|command| Err(failed(Error::NoLeader, command))).collect()
            }
            Ok(_) | Err(WireError::Broken(_)) => unknown(),
        }
    }
}

/// Returns some time after this member has learned of another leader than `leader`: an answer on its way has arrived by
/// then.
async fn deposed(metrics: &mut Metrics, leader: MemberId) {
    loop {
        let current = metrics.borrow_watched().current_leader;
        if current.is_some_and(|current| current != leader) {
            return tokio::time::sleep(WAY_BACK).await;
        }
        if metrics.changed().await.is_err() {
            // The group has stopped; the answer may still come.
            return std::future::pending().await;
        }
    }
}

/// What the leader's own error means on this member. Where there was no leader, another may be found.
fn failed(error: Error, command: Command) -> Failed {
    match error {
        Error::NoLeader | Error::NotLeader(_) | Error::Stopped => {
            Failed { error: Error::NoLeader, command: Some(Box::new(command)) }
        }
        Error::NoQuorum | Error::Overloaded | Error::DiskFull | Error::MemoryFull | Error::OutcomeUnknown => {
            error.into()
        }
    }
}
