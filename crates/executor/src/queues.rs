//! The jobs that wait for a worker, in one queue for each scope and store.

use std::{
    collections::{HashMap, VecDeque},
    future::poll_fn,
    task::{Poll, Waker},
};

use parking_lot::Mutex;
use service::admission::callers::KnownCaller;

use crate::job::{Job, QueueId};

/// The most messages that one queue has on their way to the leader. Further jobs wait, and share the next message.
const MESSAGES_IN_FLIGHT_MAX: usize = 4;
/// A batch or a message takes no further job once its requests have this many bytes.
const TAKEN_BYTES_MAX: usize = 1 << 20;

/// What jobs are taken for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    Batch,
    Message,
}

/// The queues that have jobs, a worker, or messages in flight.
#[derive(Default)]
pub(crate) struct Queues(Mutex<HashMap<QueueId, Queue, foldhash::fast::RandomState>>);

#[derive(Default)]
struct Queue {
    jobs: VecDeque<Job>,
    has_worker: bool,
    messages_in_flight: usize,
    /// The worker, while it waits for a job during a commit.
    waker: Option<Waker>,
}

impl Queues {
    /// Adds jobs of one scope and store to their queue. Returns that queue if the caller must start its worker.
    pub(crate) fn push(&self, jobs: impl IntoIterator<Item = Job>) -> Option<QueueId> {
        let mut jobs = jobs.into_iter().peekable();
        let (id, mut queues) = (jobs.peek()?.queue_id(), self.0.lock());
        let queue = queues.entry(id).or_default();
        if queue.jobs.capacity() == 0 {
            // Most queues never get a second job, and a larger block takes the allocator's slow path.
            queue.jobs.reserve_exact(1);
        }
        queue.jobs.extend(jobs);
        let (needs_worker, waker) = (queue.needs_worker(), queue.waker.take());
        drop(queues);
        waker.into_iter().for_each(Waker::wake);
        needs_worker.then_some(id)
    }

    pub(crate) fn count(&self) -> usize {
        self.0.lock().len()
    }

    /// Tells the waiting jobs that their worker has begun.
    pub(crate) fn end_delay(&self, id: QueueId) {
        self.0.lock().get_mut(&id).into_iter().flat_map(|queue| &mut queue.jobs).for_each(Job::end_delay);
    }

    /// Lets the queue's worker wait for a job that it can run [ahead](crate::ahead).
    pub(crate) fn await_job(&self, id: QueueId) -> impl Future<Output = ()> {
        poll_fn(move |context| {
            let mut queues = self.0.lock();
            let queue = queues.entry(id).or_default();
            queue.waker = queue.jobs.is_empty().then(|| context.waker().clone());
            if queue.waker.is_some() { Poll::Pending } else { Poll::Ready(()) }
        })
    }

    /// Takes further jobs of this caller, unless the oldest job needs another batch or message.
    pub(crate) fn take_of(&self, id: QueueId, caller: &KnownCaller, steps_max: usize, purpose: Purpose) -> Vec<Job> {
        let mut queues = self.0.lock();
        let queue = queues.entry(id).or_default();
        let jobs = queue.take(steps_max, purpose);
        if jobs.first().is_none_or(|first| first.may_join(caller)) {
            return jobs;
        }
        jobs.into_iter().rev().for_each(|job| queue.jobs.push_front(job));
        Vec::new()
    }

    /// Records that a message to the leader has ended. Returns whether the caller must start the queue's worker.
    pub(crate) fn end_message(&self, id: QueueId) -> bool {
        let mut queues = self.0.lock();
        let Some(queue) = queues.get_mut(&id) else { return false };
        queue.messages_in_flight -= 1;
        let needs_worker = queue.needs_worker();
        if queue.is_unused() {
            queues.remove(&id);
        }
        needs_worker
    }

    /// Takes the jobs for one batch or message. If there are none, the queue's worker must end.
    pub(crate) fn take(&self, id: QueueId, steps_max: usize, purpose: Purpose) -> Vec<Job> {
        let (forwards, mut queues) = (purpose != Purpose::Batch, self.0.lock());
        let Some(queue) = queues.get_mut(&id) else { return Vec::new() };
        let is_blocked = forwards && queue.messages_in_flight >= MESSAGES_IN_FLIGHT_MAX;
        let jobs = if is_blocked { Vec::new() } else { queue.take(steps_max, purpose) };
        queue.has_worker = !jobs.is_empty();
        queue.messages_in_flight += usize::from(forwards && !jobs.is_empty());
        if queue.is_unused() {
            queues.remove(&id);
        }
        jobs
    }

    /// Returns true if no job waits. The queue's worker must then end.
    pub(crate) fn dismiss_idle_worker(&self, id: QueueId) -> bool {
        let mut queues = self.0.lock();
        let Some(queue) = queues.get_mut(&id) else { return true };
        queue.has_worker = !queue.jobs.is_empty();
        let is_idle = !queue.has_worker;
        if queue.is_unused() {
            queues.remove(&id);
        }
        is_idle
    }

    /// Returns jobs that were taken and not executed to the front of their queue.
    pub(crate) fn put_back(&self, id: QueueId, jobs: impl DoubleEndedIterator<Item = Job>) {
        let mut queues = self.0.lock();
        let queue = queues.entry(id).or_default();
        jobs.rev().for_each(|job| queue.jobs.push_front(job));
    }

    /// Lets the next job start a worker, after the queue's worker has panicked or was cancelled.
    pub(crate) fn lose_worker(&self, id: QueueId) {
        if let Some(queue) = self.0.lock().get_mut(&id) {
            queue.has_worker = false;
        }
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

    /// Takes the oldest job, and the next ones that may share its batch.
    fn take(&mut self, steps_max: usize, purpose: Purpose) -> Vec<Job> {
        let (mut taken, mut skipped) = (Vec::with_capacity(self.jobs.len().min(steps_max)), Vec::new());
        let (mut steps, mut bytes) = (0, 0);
        while steps < steps_max
            && bytes < TAKEN_BYTES_MAX
            && let Some(job) = self.jobs.pop_front()
        {
            if job.is_withdrawn() {
                continue;
            }
            if taken.first().is_some_and(|first: &Job| !first.may_share_batch(&job)) {
                skipped.push(job);
                continue;
            }
            steps += job.request.steps.len();
            bytes += match purpose {
                Purpose::Batch => job.request.bytes(),
                Purpose::Message => job.request.message_bytes(),
            };
            taken.push(job);
        }
        skipped.into_iter().rev().for_each(|job| self.jobs.push_front(job));
        taken
    }
}
