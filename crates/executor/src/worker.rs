//! The task that serves one queue: it forwards the jobs, or runs them in batches and commits each batch.

use std::{cell::RefCell, sync::Arc, time::Duration};

use commands::{Abort, Part, Step, Views};
use consensus::WriteHold;
use service::{
    WriteRequest, Written,
    admission::callers::{KeyExpiry, KnownCaller},
    ledger::Held,
};
use state::command::{Atomic, Mode, Write};
use tokio::{task::yield_now, time::Instant};

use crate::{
    Executor,
    batch::{Batch, COMMIT_TIME_MIN, Ran},
    deadlines::latest_attempt,
    error::{Error, is_failed_condition},
    forward,
    job::{Job, QueueId, fail_all},
    request::{Failure, Response},
};

/// The most steps of one batch.
const STEPS_MAX: usize = 1_024;

/// Serves a queue until it is empty.
pub(crate) struct Worker {
    executor: Arc<Executor>,
    id: QueueId,
    /// The most steps of the next batch. It falls after a refusal, to find the step that caused it, and then grows again.
    steps_max: usize,
    /// Whether the queue knows that it has no worker any more.
    has_ended: bool,
}

/// How one attempt at a batch ended.
enum Attempt {
    /// The first jobs have these responses.
    Done(Vec<Response>),
    /// Nothing was applied, because a key that the batch has read was changed.
    Conflict { steps: usize },
    /// Nothing was applied, and the batch can run again at once.
    Again,
}

impl Worker {
    pub(crate) fn new(executor: Arc<Executor>, id: QueueId) -> Self {
        Self { executor, id, steps_max: STEPS_MAX, has_ended: false }
    }

    pub(crate) fn run(self) -> impl Future<Output = ()> {
        fair::task(self.serve())
    }

    async fn serve(mut self) {
        loop {
            // Connections of this thread that are ready add their jobs first.
            yield_now().await;
            let leader = self.executor.service.executing_leader(self.id.1);
            let steps_max = if leader.is_some() { forward::STEPS_MAX } else { self.steps_max };
            let jobs = self.executor.queues.take(self.id, steps_max, leader.is_some());
            match leader {
                _ if jobs.is_empty() => return self.has_ended = true,
                Some(address) => {
                    let (small, large): (Vec<_>, Vec<_>) = jobs.into_iter().partition(forward::may_send);
                    self.forward(address, small);
                    for job in large {
                        self.run_batch(vec![job]).await;
                    }
                }
                None => self.run_batch(jobs).await,
            }
        }
    }

    fn forward(&self, address: String, jobs: Vec<Job>) {
        let (executor, id) = (self.executor.clone(), self.id);
        tokio::spawn(fair::task(async move {
            jobs.iter().take(1).for_each(|job| fair::charge_to(&job.caller.meter.share));
            forward::send(&executor, &address, jobs).await;
            if executor.queues.end_message(id) {
                tokio::spawn(Self::new(executor, id).run());
            }
        }));
    }

    /// Executes the first of the jobs, and returns the others to the queue.
    async fn run_batch(&mut self, jobs: Vec<Job>) {
        let (scope, store) = self.id;
        let caller = jobs[0].caller.clone();
        // The worker does not wait in a lane, because a commit's result must reach its jobs in time.
        fair::charge_to(&caller.meter.share);
        caller.meter.share.repay().await;
        let mut batch = Batch { store, caller, jobs, views: Views::default(), steps_max: 0, has_conflicted: false };
        let mut hold = None;
        let responses = loop {
            match self.attempt(&mut batch, hold.as_ref()).await {
                Ok(Attempt::Done(responses)) => break responses,
                Ok(Attempt::Again) => {}
                Ok(Attempt::Conflict { .. }) if self.executor.service.executing_leader(store).is_some() => {
                    break Vec::new();
                }
                Ok(Attempt::Conflict { steps }) => {
                    batch.has_conflicted = true;
                    let first_hold =
                        if hold.is_none() { self.executor.service.hold_writes(store, scope) } else { None };
                    match first_hold {
                        Some(first_hold) => self.await_queued_writes(&mut batch, hold.insert(first_hold)).await,
                        // A key has expired or was evicted, or this node does not lead. Fewer steps read fewer keys.
                        None => self.steps_max = steps.div_ceil(2),
                    }
                }
                // Only the first job has asked for views of both stores.
                Err(Error::Contended) => break vec![Response::of(Failure::Contended)],
                Err(error) => return fail_all(batch.jobs, &error),
            }
            batch.jobs.retain(|job| !job.is_withdrawn());
            if batch.jobs.is_empty() {
                return;
            }
        };
        drop(hold);
        if responses.len() < batch.jobs.len() {
            self.executor.queues.put_back(self.id, batch.jobs.drain(responses.len()..));
        }
        batch.jobs.into_iter().zip(responses).for_each(|(job, response)| job.respond(response));
    }

    /// Runs the batch on a new view, and commits its writes.
    ///
    /// # Errors
    /// If the batch cannot run. No job had any effect then.
    async fn attempt(&mut self, batch: &mut Batch, hold: Option<&WriteHold>) -> Result<Attempt, Error> {
        let (Ran { writes, mut responses, writers, steps, deadline }, _held) = self.run_on_new_view(batch).await?;
        let Some((writes, mode)) = writes.into_commit() else {
            // The view was linearizable, and was taken after the jobs had arrived. So the replies need no log entry.
            self.steps_max = STEPS_MAX.min(2 * self.steps_max);
            return Ok(Attempt::Done(responses));
        };
        // The steps may have waited for their tenant's share. A refusal tells more than an unknown outcome.
        if Instant::now() + COMMIT_TIME_MIN >= self.executor.service.extend(batch.store, deadline) {
            return Err(service::Error::Overloaded.into());
        }
        let writing_jobs = || writers.iter().map(|at| &batch.jobs[*at]);
        if !writing_jobs().all(Job::claim) {
            writing_jobs().for_each(Job::release);
            return Ok(Attempt::Again);
        }
        let error = match self.write(&mut batch.caller, writes, mode, deadline, hold).await {
            Ok(written) => {
                self.steps_max = STEPS_MAX.min(2 * self.steps_max);
                for published in responses.iter_mut().filter_map(|response| response.published.as_mut()) {
                    *published = position_of_messages(&written);
                }
                return Ok(Attempt::Done(responses));
            }
            Err(error) => error,
        };
        if matches!(error, service::Error::OutcomeUnknown) {
            // The other jobs have only read, but they may have seen writes that were lost.
            responses.fill_with(|| Response::of(Failure::NoQuorum));
            writers.iter().for_each(|at| responses[*at] = Response::of(Failure::OutcomeUnknown));
            return Ok(Attempt::Done(responses));
        }
        writing_jobs().for_each(Job::release);
        if is_failed_condition(&error) {
            return Ok(Attempt::Conflict { steps });
        }
        let error = Error::from(error);
        if error.is_transient() {
            return Err(error);
        }
        // A quota or a full node refuses one step. It gets the error when it runs alone.
        self.steps_max = 1;
        if steps > 1 {
            return Ok(Attempt::Again);
        }
        let Job { request, caller, .. } = &mut batch.jobs[writers[0]];
        if request.progress.is_some()
            && matches!(error, Error::Service(service::Error::Refused { .. } | service::Error::MemoryFull))
            && !matches!(request.steps[0], Step::Single(Part::Answered(_)))
        {
            // The refusal becomes the step's reply, which the next attempt records.
            error.refusal().into_iter().for_each(|refusal| caller.count_refusal(refusal));
            request.steps = Arc::new([Step::Single(error.to_part())]);
            return Ok(Attempt::Again);
        }
        responses[writers[0]] = Response::failed(request, &error);
        responses.truncate(writers[0] + 1);
        Ok(Attempt::Done(responses))
    }

    /// Also returns the reservation for the memory of the writes.
    async fn run_on_new_view(&self, batch: &mut Batch) -> Result<(Ran, Held), Error> {
        let (service, scope) = (&self.executor.service, self.id.0);
        let (deadline, first_load) = (batch.jobs[0].deadline, batch.jobs[0].request.load);
        batch.steps_max = self.steps_max;
        batch.views.clear();
        let mut need = Abort::NeedsView(batch.store);
        loop {
            fair::restart_lap();
            self.executor.provide(&mut batch.views, scope, need, latest_attempt(first_load, deadline)).await?;
            let view_time = Duration::from_nanos(fair::lap(Instant::now()).idle_ns);
            batch.jobs.iter_mut().for_each(|job| job.waits_since += view_time);
            // The caller is checked after the view was taken, so it sees nothing that was written after its key ended.
            service.callers.renew_with(&mut batch.caller, KeyExpiry::Checked)?;
            let held = RefCell::default();
            match batch.run((
                &*self.executor,
                &service.in_flight.answer_bytes,
                &self.executor.allowance(&batch.caller, &held),
            )) {
                Ok(ran) => return Ok((ran, held.take())),
                Err(abort) => need = abort,
            }
        }
    }

    /// Waits until the scope's writes that were queued before the hold are applied, by sending an empty command after
    /// them.
    async fn await_queued_writes(&self, batch: &mut Batch, hold: &WriteHold) {
        let (mode, deadline) = (Mode::Atomic(Atomic::default()), batch.jobs[0].deadline);
        // After a failure, the next attempt conflicts again or reports the same error.
        drop(self.write(&mut batch.caller, Arc::default(), mode, deadline, Some(hold)).await);
    }

    async fn write(
        &self,
        caller: &mut Arc<KnownCaller>,
        writes: Arc<[Write]>,
        mode: Mode,
        deadline: Instant,
        hold: Option<&WriteHold>,
    ) -> Result<Written, service::Error> {
        let (keyspace, key_expiry) = (self.id.1, KeyExpiry::Checked);
        let request = WriteRequest { caller, keyspace, deadline, follows_redirects: false, hold, key_expiry };
        self.executor.service.write(request, writes, mode).await.map_err(|failed| failed.error)
    }
}

/// The position in the log of a batch that has published. A batch has no additions, so only messages have a sum.
fn position_of_messages(written: &Written) -> u64 {
    let last = || written.results.iter().rev().find_map(|result| result.as_ref().ok()?.sum);
    written.sum.or_else(last).map_or(0, i64::cast_unsigned)
}

impl Drop for Worker {
    fn drop(&mut self) {
        if !self.has_ended {
            self.executor.queues.lose_worker(self.id);
        }
    }
}
