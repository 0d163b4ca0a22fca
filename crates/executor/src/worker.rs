//! The task that serves one queue: it forwards the jobs, or has them committed in batches.
//!
//! A worker whose commit need not be the only one *hands the queue over*: it ends with that commit, and another takes the next jobs.

use std::{mem, pin::pin, sync::Arc, time::Duration};

use service::admission::callers::KnownCaller;
use timing::{OUTAGE_PAUSE, REQUEST_TIME_MAX};
use tokio::{
    task::yield_now,
    time::{sleep, timeout},
};

use crate::{
    Executor, blind,
    chain::{self, Tip},
    forward,
    job::{Job, Purpose, QueueId},
    queues::Next,
};

mod transactions;

/// The most steps of one batch.
const STEPS_MAX: usize = 1_024;

/// With so many busy queues, their workers go in *passes*: all of a thread's ready commands are read, then run, and then proposed. Each
/// stage finds its code in the processor's cache, and the commands share log entries.
const PASS_QUEUES_MIN: usize = 8;
/// If reading has taken longer, the pass is too long for a commit to wait for its end.
const PASS_READING_MAX: Duration = Duration::from_millis(5);

/// A worker gathers jobs for no longer than this.
const GATHERING_MAX: Duration = Duration::from_millis(3);

/// Serves a queue until it is empty, or until it hands it over.
pub(crate) struct Worker {
    executor: Arc<Executor>,
    id: QueueId,
    /// The most steps of the next batch. It falls after a refusal, to find the step that caused it, and then grows again.
    steps_max: usize,
    role: Role,
    /// Whether its first job begins without waiting for others.
    is_prompt: bool,
    /// Whether its next commit waits until the other batches of the pass have run.
    is_in_pass: bool,
}

/// What a worker is to its queue.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    /// It is the only one that takes jobs.
    Serves,
    /// It has handed the queue over.
    Commits,
    Ended,
}

impl Worker {
    pub(crate) fn new(executor: Arc<Executor>, id: QueueId) -> Self {
        Self { executor, id, steps_max: STEPS_MAX, role: Role::Serves, is_prompt: false, is_in_pass: false }
    }

    /// A worker that does not wait for further jobs before its first batch.
    pub(crate) fn prompt(executor: Arc<Executor>, id: QueueId) -> Self {
        let mut worker = Self::new(executor, id);
        worker.is_prompt = true;
        worker
    }

    pub(crate) fn run(self) -> impl Future<Output = ()> + Send {
        fair::task(self.serve())
    }

    pub(crate) async fn serve(mut self) {
        let mut taken = 0;
        while self.role == Role::Serves {
            self.await_turn().await;
            let (service, store) = (&self.executor.service, self.id.1);
            let leader = service.executing_leader(store);
            let (bound, in_flight_max) = match leader {
                Some(_) => ((forward::STEPS_MAX, Purpose::Message), forward::IN_FLIGHT_MAX),
                None => ((self.steps_max, Purpose::Batch), service.useful_commits(store)),
            };
            let (mut next, overlaps) = self.executor.queues.take(self.id, bound, in_flight_max);
            if let Next::Forward(jobs) | Next::Blind(jobs) | Next::Run(jobs, _) = &mut next {
                if let Some(muster) = jobs.iter_mut().find_map(|job| job.muster.take()) {
                    Box::pin(muster.wait(jobs[0].deadline)).await;
                    let steps_left = bound.0.saturating_sub(jobs.iter().map(|job| job.request.steps.len()).sum());
                    jobs.append(&mut self.executor.queues.take_of(self.id, &jobs[0].caller, steps_left, bound.1));
                }
                taken += jobs.len();
                chain::count_batch(&jobs[0].caller, taken > 1 || overlaps);
            }
            match next {
                Next::Forward(jobs) => Box::pin(self.forward(leader.unwrap_or_default(), jobs)).await,
                Next::Blind(jobs) => {
                    charge(&jobs[0].caller).await;
                    self.hand_over(None);
                    blind::commit(&self.executor, jobs).await;
                }
                Next::Run(jobs, tip) => self.run_batch(jobs, tip, true).await,
                // Another node may lead by the next look.
                Next::Wait => drop(timeout(OUTAGE_PAUSE, self.executor.queues.await_end(self.id)).await),
                Next::End => self.role = Role::Ended,
            }
            if self.role == Role::Serves && self.executor.queues.dismiss_idle_worker(self.id) {
                self.role = Role::Ended;
            }
        }
    }

    async fn await_turn(&mut self) {
        if !mem::take(&mut self.is_prompt) {
            let (Executor { service, queues, .. }, id) = (&*self.executor, self.id);
            // Connections of this thread that are ready add their jobs first.
            yield_now().await;
            if fair::is_crowded() && service.commits_quickly(id.1) {
                let enough = queues.worth_gathering(id);
                gather(|| queues.waiting(id, enough), enough).await;
            }
            return;
        }
        if self.executor.queues.count() >= PASS_QUEUES_MIN {
            let began = fair::now();
            yield_now().await;
            self.is_in_pass = fair::now() - began < PASS_READING_MAX;
        }
        self.executor.queues.end_delay(self.id);
    }

    fn hand_over(&mut self, tip: Option<Box<Tip>>) {
        self.role = Role::Commits;
        self.start_next_if(self.executor.queues.hand_over(self.id, tip));
    }

    fn start_next_if(&self, is_needed: bool) {
        if is_needed {
            tokio::spawn(Self::new(self.executor.clone(), self.id).run());
        }
    }

    /// Sends the jobs to the leader in one message. Those that cannot go there commit from this node.
    async fn forward(&mut self, address: String, jobs: Vec<Job>) {
        let (sent, own): (Vec<_>, Vec<_>) = jobs.into_iter().partition(|job| forward::may_send(&self.executor, job));
        let (blind, own): (Vec<_>, Vec<_>) = own.into_iter().partition(Job::is_blind);
        if sent.is_empty() {
            self.executor.queues.end(self.id, Purpose::Message);
        } else {
            tokio::spawn(fair::task(send(self.executor.clone(), self.id, address, sent)));
        }
        if !blind.is_empty() {
            let executor = self.executor.clone();
            tokio::spawn(fair::task(async move {
                charge(&blind[0].caller).await;
                blind::commit(&executor, blind).await;
            }));
        }
        for job in own {
            Box::pin(self.run_batch(vec![job], None, false)).await;
        }
    }
}

/// Lets the thread serve its connections for as long as that adds `waiting` commands, and they are not `enough`.
///
/// The clients that a commit has answered then join those that have waited for it. Otherwise the two groups would commit in turns, which is
/// faster only while each has a processor.
pub(crate) async fn gather(waiting: impl Fn() -> usize, enough: usize) {
    let (until, mut last) = (fair::now() + GATHERING_MAX, 1);
    while let count = waiting()
        && (mem::replace(&mut last, count) + 1..enough).contains(&count)
        && fair::now() < until
    {
        yield_now().await;
    }
}

async fn send(executor: Arc<Executor>, id: QueueId, address: String, jobs: Vec<Job>) {
    fair::charge_to(&jobs[0].caller.meter.share);
    let is_long = jobs.iter().any(|job| !job.request.commit_time.is_zero());
    let mut sending = pin!(forward::send(&executor, &address, jobs));
    // A message that waits for a silent leader must not keep later ones from its successor.
    let has_ended = tokio::select! {
        biased;
        () = &mut sending => true,
        () = async { sleep(REQUEST_TIME_MAX).await }, if is_long => false,
    };
    executor.queues.end(id, Purpose::Message);
    if !has_ended {
        sending.await;
    }
}

/// Charges the task to a tenant. It does not wait in a lane, because a commit's result must reach its jobs in time.
async fn charge(caller: &KnownCaller) {
    fair::charge_to(&caller.meter.share);
    caller.meter.share.repay().await;
}

impl Drop for Worker {
    fn drop(&mut self) {
        match self.role {
            Role::Serves => self.executor.queues.lose_worker(self.id),
            Role::Commits => drop(InFlight(&self.executor, self.id)),
            Role::Ended => {}
        }
    }
}

/// A commit that its queue counts. Dropping it lets the jobs go on that have waited for it.
pub(crate) struct InFlight<'a>(pub(crate) &'a Executor, pub(crate) QueueId);

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        self.0.queues.end(self.1, Purpose::Batch);
    }
}
