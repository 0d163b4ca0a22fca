//! Executes scripts, transactions, mixed pipelines, and every other command that both reads and writes.
//!
//! 1. A connection submits a [`Request`]. It waits as a [job] in the queue of its scope and store.
//! 2. One [worker] serves each queue that has jobs. On a follower it [forwards](forward) them to the leader's queue.
//! 3. On the leader it takes a linearizable view, and runs the waiting jobs back to back in one [turn]. Each sees the
//!    writes of those before it.
//! 4. The turn's writes go into the log as one atomic command, on the condition that the keys it read are unchanged.
//!    No reply leaves before that command is applied. Jobs that arrive meanwhile form the next turn.
//! 5. If a plain write has changed one of those keys, nothing is applied. The worker then holds back the scope's other
//!    writes, and runs the turn again.
//!
//! So a busy key takes many commands in each round through the log, in their order of arrival at the leader. Only the
//! view and the conditions make a turn correct, and any node may run one. A follower does so while the cluster is below
//! feature level 6, while its leader is silent, and for a request that is too large to forward.

use std::{
    collections::{HashMap, VecDeque},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use service::admission::callers::KnownCaller;
use state::ids::{Keyspace, ScopeId};
use tokio::time::Instant;

pub(super) use self::{
    forward::PeerMessage,
    request::{Failure, Part, Request, Response, Step},
};
use self::{
    job::{Job, Origin},
    worker::Worker,
};
use super::{Redis, errors::Error};

mod forward;
mod job;
mod request;
mod turn;
mod worker;

/// The most messages that one queue has on their way to the leader. Further jobs wait, and share the next message.
const MESSAGES_IN_FLIGHT_MAX: usize = 4;
/// A turn or a message takes no further job once its requests have this many bytes.
const TAKEN_BYTES_MAX: usize = 1 << 20;

/// The scope and the store of a queue.
type QueueId = (ScopeId, Keyspace);

/// The queues that have jobs, a worker, or messages in flight.
#[derive(Default)]
pub(super) struct Queues(Mutex<HashMap<QueueId, Queue>>);

#[derive(Default)]
struct Queue {
    jobs: VecDeque<Job>,
    has_worker: bool,
    messages_in_flight: usize,
}

impl Redis {
    /// Executes the first steps of a request, or all of them. The caller submits the others again.
    pub(super) async fn execute(
        self: &Arc<Self>,
        request: Request,
        caller: Arc<KnownCaller>,
        deadline: Instant,
    ) -> Response {
        let (job, waiter) = Job::new(request, caller, deadline, Origin::Connection);
        if let Some(worker) = self.enqueue([job]) {
            tokio::spawn(worker.run());
        }
        waiter.response().await
    }

    /// Adds jobs of one scope and store to their queue. Returns the worker to start, if the queue had none.
    fn enqueue(self: &Arc<Self>, jobs: impl IntoIterator<Item = Job>) -> Option<Worker> {
        let mut jobs = jobs.into_iter().peekable();
        let id = jobs.peek()?.queue_id();
        let mut queues = self.queues.lock();
        let queue = queues.entry(id).or_default();
        queue.jobs.extend(jobs);
        queue.needs_worker().then(|| Worker::new(self.clone(), id))
    }

    /// Records that a message to the leader has ended. Returns the worker to start, if jobs are waiting without one.
    fn end_message(self: &Arc<Self>, id: QueueId) -> Option<Worker> {
        let mut queues = self.queues.lock();
        let queue = queues.get_mut(&id)?;
        queue.messages_in_flight -= 1;
        if queue.is_unused() {
            queues.remove(&id);
            return None;
        }
        queue.needs_worker().then(|| Worker::new(self.clone(), id))
    }
}

impl Queues {
    /// Takes the jobs for one turn, or for one message if `forwards`. If there are none, the queue's worker must end.
    fn take(&self, id: QueueId, steps_max: usize, forwards: bool) -> Vec<Job> {
        let mut queues = self.lock();
        let Some(queue) = queues.get_mut(&id) else { return Vec::new() };
        let is_blocked = forwards && queue.messages_in_flight >= MESSAGES_IN_FLIGHT_MAX;
        let jobs = if is_blocked { Vec::new() } else { queue.take(steps_max) };
        queue.has_worker = !jobs.is_empty();
        queue.messages_in_flight += usize::from(forwards && !jobs.is_empty());
        if queue.is_unused() {
            queues.remove(&id);
        }
        jobs
    }

    /// Returns jobs that were taken and not executed to the front of their queue.
    fn put_back(&self, id: QueueId, jobs: impl DoubleEndedIterator<Item = Job>) {
        let mut queues = self.lock();
        let queue = queues.entry(id).or_default();
        jobs.rev().for_each(|job| queue.jobs.push_front(job));
    }

    /// Lets the next job start a worker, after the queue's worker has panicked or was cancelled.
    fn lose_worker(&self, id: QueueId) {
        if let Some(queue) = self.lock().get_mut(&id) {
            queue.has_worker = false;
        }
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<QueueId, Queue>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Queue {
    /// Whether the caller must start a worker.
    fn needs_worker(&mut self) -> bool {
        !self.jobs.is_empty() && !std::mem::replace(&mut self.has_worker, true)
    }

    fn is_unused(&self) -> bool {
        self.jobs.is_empty() && !self.has_worker && self.messages_in_flight == 0
    }

    /// Takes the oldest job, and the next ones that may share its turn.
    fn take(&mut self, steps_max: usize) -> Vec<Job> {
        let (mut taken, mut skipped) = (Vec::with_capacity(self.jobs.len().min(steps_max)), Vec::new());
        let (mut steps, mut bytes) = (0, 0);
        while steps < steps_max
            && bytes < TAKEN_BYTES_MAX
            && let Some(job) = self.jobs.pop_front()
        {
            if job.is_withdrawn() {
                continue;
            }
            if taken.first().is_some_and(|first: &Job| !first.may_share_turn(&job)) {
                skipped.push(job);
                continue;
            }
            steps += job.request.steps.len();
            bytes += job.request.steps.iter().map(Step::bytes).sum::<usize>();
            taken.push(job);
        }
        skipped.into_iter().rev().for_each(|job| self.jobs.push_front(job));
        taken
    }
}

/// Gives each job the same error.
fn fail_all(jobs: Vec<Job>, error: &Error) {
    for job in jobs {
        let response = Response::failed(&job.request, error);
        job.respond(response);
    }
}
