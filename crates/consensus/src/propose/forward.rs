//! Forwards a follower's commands to the leader.
//!
//! 1. Waiting commands are sent together in one message, with the same size limits and fair scheduling as a log entry
//!    (`fair_queue.rs`). Several messages may be in flight, and no timer delays them. Large and small commands travel
//!    separately: a message is answered only when all its commands are done, so large ones would delay small ones.
//! 2. Each command carries its remaining timeout. The leader queues each command separately, and returns a result for
//!    each.
//! 3. Shortly after this member learns of a new leader, it stops waiting for the old leader's response.
//! 4. If the message could not be sent, or the receiver replies that it is not the leader, nothing was appended, and
//!    the command is handed back for a retry. If the response is missing for any other reason, the outcome is unknown.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use state::{command::Command, outcome::Outcome};
use timing::{PROPOSAL_WAY_BACK, STALL_DELAY_MAX};
use tokio::{
    sync::{Semaphore, mpsc},
    time::Instant,
};

use super::{
    fair_queue::FairQueue,
    pending_command::{CommandQueue, CommandResult, CommandSize, Failed, PendingCommand},
};
use crate::{
    Error, deadline,
    leadership::Leadership,
    stall::Stall,
    transport::{
        message::{Answer, Forwarded, Question},
        peer_client::PeerClient,
        wire::WireError,
    },
    types::{MemberId, Peer},
};

/// The maximum number of messages with small commands in flight.
const SMALL_IN_FLIGHT_MAX: usize = 16;
/// The maximum number of messages with large commands in flight.
const LARGE_IN_FLIGHT_MAX: usize = 8;
/// The capacity of each forwarding queue, in commands.
const QUEUED_COMMANDS_MAX: usize = 16_384;

/// Forwards commands to the current leader.
pub(crate) struct Forwarder {
    peers: PeerClient,
    leadership: Leadership,
    stall: Stall,
    /// The queues for the most recently known leader.
    current: Mutex<Option<LeaderQueues>>,
}

struct LeaderQueues {
    leader: MemberId,
    peer: Peer,
    small: CommandQueue,
    large: CommandQueue,
}

impl Forwarder {
    pub(crate) fn new(peers: PeerClient, leadership: Leadership, stall: Stall) -> Self {
        Self { peers, leadership, stall, current: Mutex::new(None) }
    }

    /// Returns the queue to `leader` for commands of this size. The queue's task ends when all its senders have been
    /// dropped.
    pub(crate) fn queue(&self, leader: MemberId, peer: &Peer, size: CommandSize) -> CommandQueue {
        let mut current = self.current.lock();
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
            let (peers, leadership, stall) = (self.peers.clone(), self.leadership.clone(), self.stall.clone());
            let sender = Sender { peers, leadership, stall, leader, peer: peer.clone() };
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
    leadership: Leadership,
    stall: Stall,
    leader: MemberId,
    peer: Peer,
}

impl Sender {
    /// Sends batches until the queue is empty and all its senders have been dropped.
    async fn run(self, mut queue: FairQueue, in_flight_max: usize) {
        let in_flight = Arc::new(Semaphore::new(in_flight_max));
        while queue.wait().await {
            let permit = in_flight.clone().acquire_owned().await.expect("the semaphore is never closed");
            let (together, heavy) = queue.take();
            let sender = self.clone();
            tokio::spawn(async move {
                sender.send_together(together).await;
                drop((permit, heavy));
            });
        }
    }

    async fn send_together(self, together: Vec<PendingCommand>) {
        let now = Instant::now();
        let mut wait_max = Duration::ZERO;
        let mut forwarded = Forwarded { wait_ms: Vec::new(), commands: Vec::new() };
        let mut answers = Vec::with_capacity(together.len());
        for PendingCommand { command, deadline, answer, .. } in together {
            // A caller that gave up was told that the outcome is unknown, so its command may be dropped.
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
        let results = self.ask(forwarded, wait_max + PROPOSAL_WAY_BACK).await;
        for (answer, result) in answers.into_iter().zip(results) {
            // Sending fails only if the caller has stopped waiting.
            drop(answer.send(result));
        }
    }

    /// Sends the commands to the leader, and returns one result for each.
    async fn ask(&self, forwarded: Forwarded, wait_max: Duration) -> Vec<CommandResult> {
        let expected = forwarded.commands.len();
        let unknown = || std::iter::repeat_with(|| Err(Error::OutcomeUnknown.into())).take(expected).collect();
        let question = Question::Propose(forwarded);
        let answer = self.peers.ask(self.leader, &self.peer, &question, wait_max + STALL_DELAY_MAX);
        let answer = tokio::select! {
            answer = deadline::within(Instant::now() + wait_max, |at| self.stall.extend_if(at, || true), answer) => answer,
            () = deposed(&self.leadership, self.leader) => None,
        };
        let Some(answer) = answer else { return unknown() };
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

/// Returns `PROPOSAL_WAY_BACK` after this member learns that another member has replaced `leader`. The delay lets a response
/// that is already in transit arrive.
async fn deposed(leadership: &Leadership, leader: MemberId) {
    if leadership.until(|(_, current)| current.is_some_and(|current| current != leader)).await {
        return tokio::time::sleep(PROPOSAL_WAY_BACK).await;
    }
    // The group has stopped, but the leader's response may still arrive.
    std::future::pending().await
}

/// Translates an error from the leader for the local caller. If the receiver was not a running leader, the command is
/// handed back for a retry.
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
