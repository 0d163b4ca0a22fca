//! The jobs that wait for a worker, in one queue for each scope and store.

use std::{
    collections::{HashMap, VecDeque, hash_map::Entry},
    future::poll_fn,
    task::{Poll, Waker},
};

use parking_lot::Mutex;
use service::admission::callers::KnownCaller;
use state::ids::ApiKeyHash;

use crate::{
    chain::{self, Tip},
    job::{Job, Purpose, QueueId},
    lists,
};

/// A batch or a message takes no further job once its requests have this many bytes.
const TAKEN_BYTES_MAX: usize = 1 << 20;

/// So many batches or messages may be in flight while jobs wait that cannot share one.
const UNSHARED_IN_FLIGHT_MAX: usize = 64;

/// What a worker does next.
pub(crate) enum Next {
    Forward(Vec<Job>),
    /// A [blind](crate::blind) batch.
    Blind(Vec<Job>),
    /// A batch of transactions, on a new view or on a tip.
    Run(Vec<Job>, Option<Box<Tip>>),
    /// It [waits](Queues::await_end) for a commit or a message that is in flight.
    Wait,
    End,
}

/// The queues that have jobs, a worker, or messages or commits in flight.
#[derive(Default)]
pub(crate) struct Queues(Mutex<ById>);

type ById = HashMap<QueueId, Queue, foldhash::fast::RandomState>;

#[derive(Default)]
struct Queue {
    jobs: VecDeque<Job>,
    has_worker: bool,
    messages_in_flight: usize,
    /// The commits whose workers have handed the queue over.
    commits_in_flight: usize,
    /// What the last of them has left to run ahead on.
    tip: Option<Box<Tip>>,
    /// Whether the worker waits for one of those to end, and its waker.
    is_waiting: bool,
    waker: Option<Waker>,
}

impl Queues {
    /// Adds jobs of one scope and store to their queue. Returns that queue if the caller must start its worker.
    pub(crate) fn push(&self, jobs: impl IntoIterator<Item = Job>) -> Option<QueueId> {
        let mut jobs = jobs.into_iter().peekable();
        let (id, mut queues) = (jobs.peek()?.queue_id(), self.0.lock());
        let queue = queues.entry(id).or_default();
        if queue.jobs.capacity() == 0 {
            queue.jobs = lists::with_room(1).into();
        }
        queue.jobs.extend(jobs);
        queue.needs_worker().then_some(id)
    }

    pub(crate) fn count(&self) -> usize {
        self.0.lock().len()
    }

    /// As [`Job::worth_gathering`], for the oldest job.
    pub(crate) fn worth_gathering(&self, id: QueueId) -> usize {
        self.0.lock().get(&id).and_then(|queue| queue.jobs.front()).map_or(0, Job::worth_gathering)
    }

    /// The commands of the queue's first so many jobs.
    pub(crate) fn waiting(&self, id: QueueId, jobs_max: usize) -> usize {
        self.0.lock().get(&id).map_or(0, |queue| queue.jobs.iter().take(jobs_max).map(|job| job.request.count()).sum())
    }

    /// Tells the waiting jobs that their worker has begun.
    pub(crate) fn end_delay(&self, id: QueueId) {
        self.0.lock().get_mut(&id).into_iter().flat_map(|queue| &mut queue.jobs).for_each(Job::end_delay);
    }

    /// Waits after [`Next::Wait`].
    pub(crate) fn await_end(&self, id: QueueId) -> impl Future<Output = ()> {
        poll_fn(move |context| match self.0.lock().get_mut(&id).filter(|queue| queue.is_waiting) {
            Some(queue) => {
                queue.waker = Some(context.waker().clone());
                Poll::Pending
            }
            None => Poll::Ready(()),
        })
    }

    /// Takes further jobs of this caller, unless the oldest job needs another batch or message.
    pub(crate) fn take_of(&self, id: QueueId, caller: &KnownCaller, steps_max: usize, purpose: Purpose) -> Vec<Job> {
        let mut queues = self.0.lock();
        let queue = queues.entry(id).or_default();
        let kind = Kind { caller: Some(caller.hash), has_transactions: true, ..Kind::default() };
        let is_due = queue.jobs.front().is_some_and(|oldest| kind.takes(oldest, purpose));
        if is_due { queue.take(steps_max, purpose, kind).0 } else { Vec::new() }
    }

    /// Records that the queue's worker only commits from now on. Returns whether the caller must start another.
    pub(crate) fn hand_over(&self, id: QueueId, tip: Option<Box<Tip>>) -> bool {
        let mut queues = self.0.lock();
        let queue = queues.entry(id).or_default();
        (queue.has_worker, queue.commits_in_flight, queue.tip) = (false, queue.commits_in_flight + 1, tip);
        queue.needs_worker()
    }

    /// Records a commit that has no worker. Returns false, and records nothing, if the queue is in use.
    pub(crate) fn begin_alone(&self, id: QueueId) -> bool {
        let mut queues = self.0.lock();
        let Entry::Vacant(unused) = queues.entry(id) else { return false };
        unused.insert(Queue { commits_in_flight: 1, ..Queue::default() });
        true
    }

    /// Records that a message to the leader or such a commit has ended.
    pub(crate) fn end(&self, id: QueueId, purpose: Purpose) {
        let mut queues = self.0.lock();
        let Some(queue) = queues.get_mut(&id) else { return };
        *queue.in_flight(purpose) -= 1;
        queue.is_waiting = false;
        let (waker, _freed_without_the_lock) =
            (queue.waker.take(), queue.tip.take_if(|_| queue.commits_in_flight == 0));
        remove_if_unused(&mut queues, id);
        drop(queues);
        waker.into_iter().for_each(Waker::wake);
    }

    /// Takes the jobs for one batch or message, unless `in_flight_max` of that kind are in flight. Tells whether any is.
    pub(crate) fn take(
        &self,
        id: QueueId,
        (steps_max, purpose): (usize, Purpose),
        in_flight_max: usize,
    ) -> (Next, bool) {
        let mut queues = self.0.lock();
        let Some(queue) = queues.get_mut(&id) else { return (Next::End, false) };
        let (in_flight, (mut jobs, kind)) =
            (*queue.in_flight(purpose), queue.take(steps_max, purpose, Kind::default()));
        let Some(first) = jobs.first() else {
            queue.has_worker = false;
            remove_if_unused(&mut queues, id);
            return (Next::End, false);
        };
        // Blind jobs keep a chain alive if they can, or the transactions after them would wait.
        let is_chained =
            queue.tip.is_some() && !kind.stays_blind && !kind.has_extra_time && !chain::is_serial(&first.caller);
        let in_flight_max = match purpose {
            Purpose::Batch if kind.has_transactions && !is_chained => 1,
            // Waiting makes a batch larger only if the other jobs can join it.
            _ if kind.has_skipped => UNSHARED_IN_FLIGHT_MAX,
            _ => in_flight_max,
        };
        queue.is_waiting = in_flight >= in_flight_max;
        let next = match purpose {
            _ if queue.is_waiting => {
                jobs.drain(..).rev().for_each(|job| queue.jobs.push_front(job));
                lists::recycle(jobs);
                Next::Wait
            }
            Purpose::Message => {
                queue.messages_in_flight += 1;
                Next::Forward(jobs)
            }
            Purpose::Batch if kind.has_transactions || is_chained => Next::Run(jobs, queue.tip.take()),
            Purpose::Batch => Next::Blind(jobs),
        };
        (next, in_flight > 0)
    }

    /// Returns true if no job waits. The queue's worker must then end.
    pub(crate) fn dismiss_idle_worker(&self, id: QueueId) -> bool {
        let mut queues = self.0.lock();
        let Some(queue) = queues.get_mut(&id) else { return true };
        queue.has_worker = !queue.jobs.is_empty();
        let is_idle = !queue.has_worker;
        remove_if_unused(&mut queues, id);
        is_idle
    }

    /// Returns jobs that were taken and not executed to the front of their queue. Returns whether the caller must start its worker.
    pub(crate) fn put_back(&self, id: QueueId, jobs: impl DoubleEndedIterator<Item = Job>) -> bool {
        let mut queues = self.0.lock();
        let queue = queues.entry(id).or_default();
        jobs.rev().for_each(|job| queue.jobs.push_front(job));
        queue.needs_worker()
    }

    /// Lets the next job start a worker, after the queue's worker has panicked or was cancelled.
    pub(crate) fn lose_worker(&self, id: QueueId) {
        if let Some(queue) = self.0.lock().get_mut(&id) {
            queue.has_worker = false;
        }
    }
}

fn remove_if_unused(queues: &mut ById, id: QueueId) {
    if let Entry::Occupied(queue) = queues.entry(id)
        && queue.get().is_unused()
    {
        lists::recycle(queue.remove().jobs.into());
    }
}

impl Queue {
    /// Whether the caller must start a worker.
    fn needs_worker(&mut self) -> bool {
        !self.jobs.is_empty() && !std::mem::replace(&mut self.has_worker, true)
    }

    fn in_flight(&mut self, purpose: Purpose) -> &mut usize {
        match purpose {
            Purpose::Batch => &mut self.commits_in_flight,
            Purpose::Message => &mut self.messages_in_flight,
        }
    }

    fn is_unused(&self) -> bool {
        self.jobs.is_empty() && !self.has_worker && self.messages_in_flight == 0 && self.commits_in_flight == 0
    }

    /// Takes the oldest jobs that may share a batch of this kind. Returns what it is then.
    fn take(&mut self, steps_max: usize, purpose: Purpose, mut kind: Kind) -> (Vec<Job>, Kind) {
        let (mut taken, mut skipped) = (Vec::new(), Vec::new());
        let (mut steps, mut bytes) = (0, 0);
        while steps < steps_max
            && bytes < TAKEN_BYTES_MAX
            && let Some(job) = self.jobs.pop_front()
        {
            if job.is_withdrawn() {
                continue;
            }
            if !kind.takes(&job, purpose) {
                skipped.push(job);
                continue;
            }
            kind.add(&job);
            steps += job.request.count();
            bytes += match purpose {
                Purpose::Batch => job.request.bytes(),
                Purpose::Message => job.request.message_bytes(),
            };
            if taken.is_empty() {
                taken = lists::with_room(steps_max.min(1 + self.jobs.len()));
            }
            taken.push(job);
        }
        kind.has_skipped = !skipped.is_empty();
        skipped.into_iter().rev().for_each(|job| self.jobs.push_front(job));
        (taken, kind)
    }
}

/// What the jobs of a batch or a message have in common, which decides whether another may join them.
#[derive(Clone, Copy, Default)]
struct Kind {
    /// The API key of the first job.
    caller: Option<ApiKeyHash>,
    has_transactions: bool,
    /// Whether it must stay blind: a job [is apart](Job::is_apart), or has another API key.
    stays_blind: bool,
    has_extra_time: bool,
    /// Whether a job could not join.
    has_skipped: bool,
}

impl Kind {
    /// Transactions commit as one command of one API key, and all their jobs wait equally long. A message has one API key too.
    fn takes(self, job: &Job, purpose: Purpose) -> bool {
        let Some(caller) = self.caller else { return true };
        let is_same_caller = caller == job.caller.hash;
        match () {
            () if self.has_extra_time || job.request.has_extra_time => false,
            () if !job.is_blind() => is_same_caller && !self.stays_blind,
            () if self.has_transactions => is_same_caller && !job.is_apart(),
            () => is_same_caller || purpose == Purpose::Batch,
        }
    }

    fn add(&mut self, job: &Job) {
        self.stays_blind |= *self.caller.get_or_insert(job.caller.hash) != job.caller.hash || job.is_apart();
        self.has_transactions |= !job.is_blind();
        self.has_extra_time |= job.request.has_extra_time;
    }
}
