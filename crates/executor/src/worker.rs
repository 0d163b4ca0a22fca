//! The task that serves one queue: it forwards the jobs, or runs them in batches and commits each batch.

use std::{
    mem,
    pin::pin,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use commands::{Abort, Part, Step};
use consensus::{HoldFor, WriteHold};
use service::admission::callers::KeyExpiry;
use state::command::{Atomic, Mode};
use timing::{COMMIT_RESERVE, COMMIT_TIME_MIN, REQUEST_TIME_MAX};
use tokio::{
    task::yield_now,
    time::{Instant, sleep},
};

use crate::{
    Executor,
    ahead::Ahead,
    batch::{Batch, Ran},
    commit::Commit,
    deadlines::latest_attempt,
    error::{Class, Error, Obstacle, is_failed_condition},
    forward,
    job::{Job, QueueId, fail_all},
    queues::Purpose,
    request::{Failure, Response},
};

/// The most steps of one batch.
const STEPS_MAX: usize = 1_024;

/// With so many busy queues, their workers go in *passes*: all of a thread's ready commands are read, then run, and then proposed. Each
/// stage finds its code in the processor's cache, and the commands share log entries.
const PASS_QUEUES_MIN: usize = 8;
/// If reading has taken longer, the pass is too long for a commit to wait for its end.
const PASS_READING_MAX: Duration = Duration::from_millis(5);

/// Serves a queue until it is empty.
pub(crate) struct Worker {
    executor: Arc<Executor>,
    id: QueueId,
    /// The most steps of the next batch. It falls after a refusal, to find the step that caused it, and then grows again.
    steps_max: usize,
    /// Whether the last commit was its scope's only change. Otherwise a batch that ran ahead would probably be dropped. `None`
    /// before the first commit.
    is_undisturbed: Option<bool>,
    /// Whether the queue knows that it has no worker any more.
    has_ended: bool,
    /// Whether its first job begins without waiting for others.
    is_prompt: bool,
    /// Whether its next commit waits until the other batches of the pass have run.
    is_in_pass: bool,
}

/// How one attempt at a batch ended.
enum Attempt {
    /// The first jobs have these responses.
    Done(Vec<Response>),
    /// The jobs have been answered. The next batch may have run already.
    Committed(Option<Box<(Batch, Ran)>>),
    /// Nothing was applied, because a key that the batch has read was changed.
    Conflict { steps: usize },
    /// Nothing was applied, and the batch can run again at once.
    Again,
}

impl Worker {
    pub(crate) fn new(executor: Arc<Executor>, id: QueueId) -> Self {
        Self {
            executor,
            id,
            steps_max: STEPS_MAX,
            is_undisturbed: None,
            has_ended: false,
            is_prompt: false,
            is_in_pass: false,
        }
    }

    /// A worker that does not wait for further jobs before its first batch.
    pub(crate) fn prompt(executor: Arc<Executor>, id: QueueId) -> Self {
        let mut worker = Self::new(executor, id);
        worker.is_prompt = true;
        worker
    }

    pub(crate) fn run(self) -> impl Future<Output = ()> {
        fair::task(self.serve())
    }

    async fn serve(mut self) {
        let mut taken = 0;
        loop {
            if mem::take(&mut self.is_prompt) {
                if self.executor.queues.count() >= PASS_QUEUES_MIN {
                    let began = Instant::now();
                    yield_now().await;
                    self.is_in_pass = began.elapsed() < PASS_READING_MAX;
                }
                self.executor.queues.end_delay(self.id);
            } else {
                // Connections of this thread that are ready add their jobs first.
                yield_now().await;
            }
            let leader = self.executor.service.executing_leader(self.id.1);
            let (steps_max, purpose) = if leader.is_some() {
                (forward::STEPS_MAX, Purpose::Message)
            } else {
                (self.steps_max, Purpose::Batch)
            };
            let mut jobs = self.executor.queues.take(self.id, steps_max, purpose);
            if let Some(muster) = jobs.iter_mut().find_map(|job| job.muster.take()) {
                Box::pin(muster.wait(jobs[0].deadline)).await;
                let steps: usize = jobs.iter().map(|job| job.request.steps.len()).sum();
                jobs.append(&mut self.executor.queues.take_of(
                    self.id,
                    &jobs[0].caller,
                    steps_max.saturating_sub(steps),
                    purpose,
                ));
            }
            taken += jobs.len();
            jobs.iter().take(1).for_each(|job| job.caller.meter.redis.shares_batches.store(taken > 1, Relaxed));
            match leader {
                _ if jobs.is_empty() => return self.has_ended = true,
                Some(address) => {
                    let (sent, own): (Vec<_>, Vec<_>) =
                        jobs.into_iter().partition(|job| forward::may_send(&self.executor, job));
                    self.forward(address, sent);
                    for job in own {
                        self.run_batches(vec![job]).await;
                    }
                }
                None => self.run_batches(jobs).await,
            }
            if self.executor.queues.dismiss_idle_worker(self.id) {
                return self.has_ended = true;
            }
        }
    }

    fn forward(&self, address: String, jobs: Vec<Job>) {
        let (executor, id) = (self.executor.clone(), self.id);
        tokio::spawn(fair::task(async move {
            jobs.iter().take(1).for_each(|job| fair::charge_to(&job.caller.meter.share));
            let is_long = jobs.iter().any(|job| !job.request.commit_time.is_zero());
            let mut sending = pin!(forward::send(&executor, &address, jobs));
            // A message that waits for a silent leader must not keep later ones from its successor.
            let has_ended = tokio::select! {
                biased;
                () = &mut sending => true,
                () = async { sleep(REQUEST_TIME_MAX).await }, if is_long => false,
            };
            if executor.queues.end_message(id) {
                tokio::spawn(Self::new(executor.clone(), id).run());
            }
            if !has_ended {
                sending.await;
            }
        }));
    }

    /// Executes a batch of the jobs, and the batches that overlap with it.
    async fn run_batches(&mut self, jobs: Vec<Job>) {
        let caller = jobs[0].caller.clone();
        // The worker does not wait in a lane, because a commit's result must reach its jobs in time.
        fair::charge_to(&caller.meter.share);
        caller.meter.share.repay().await;
        let (mut batch, mut ran) = (Batch::new(self.id.1, caller, jobs), None);
        while let Some(next) = self.run_batch(batch, ran).await {
            (batch, ran) = (next.0, Some(next.1));
        }
    }

    /// Executes the first of the jobs, and returns the others to the queue. The batch may have run already, and so may the next.
    async fn run_batch(&mut self, mut batch: Batch, mut ran: Option<Ran>) -> Option<Box<(Batch, Ran)>> {
        let (store, mut hold) = (self.id.1, None);
        if ran.is_none() {
            hold = self.hold(&batch, HoldFor::Batch).await;
        }
        let responses = loop {
            let began = Instant::now();
            match self.attempt(&mut batch, ran.take(), hold.as_ref()).await {
                Ok(Attempt::Committed(next)) => return next,
                Ok(Attempt::Done(responses)) => break responses,
                Ok(Attempt::Again) => {}
                Ok(Attempt::Conflict { .. }) if self.executor.service.executing_leader(store).is_some() => {
                    break Vec::new();
                }
                Ok(Attempt::Conflict { steps }) => {
                    batch.has_conflicted = true;
                    let first_hold = if hold.is_none() { self.hold(&batch, HoldFor::Conflict).await } else { None };
                    match first_hold {
                        Some(first_hold) => self.await_queued_writes(&batch, hold.insert(first_hold)).await,
                        // A key has expired or was evicted, or this node does not lead. Fewer steps read fewer keys.
                        None => {
                            self.steps_max = steps.div_ceil(2);
                            hold.iter().for_each(|hold| hold.appoint(self.appointment(&batch, steps, began.elapsed())));
                        }
                    }
                }
                // Only the first job has asked for views of both stores.
                Err(Error::Contended) => break vec![Response::of(Failure::Contended)],
                Err(error) => {
                    fail_all(batch.jobs, &error);
                    return None;
                }
            }
            batch.jobs.retain(|job| !job.is_withdrawn());
            if batch.jobs.is_empty() {
                return None;
            }
        };
        drop(hold);
        self.keep_first(&mut batch, responses.len());
        batch.jobs.into_iter().zip(responses).for_each(|(job, response)| job.respond(response));
        None
    }

    /// Holds back the scope's plain writes, if the leader offers that.
    async fn hold(&self, batch: &Batch, reason: HoldFor) -> Option<Arc<WriteHold>> {
        let (offer, first) = (self.executor.service.hold_writes(batch.store, self.id.0, reason)?, &batch.jobs[0]);
        Box::pin(offer.take(first.deadline + first.request.commit_time)).await.map(Arc::new)
    }

    /// The [time](WriteHold::appoint) as of which a single step runs next, after an attempt that took so long has lost against a deadline.
    fn appointment(&self, batch: &Batch, steps: usize, took: Duration) -> Option<u64> {
        let first = batch.jobs.first().filter(|_| steps == 1)?;
        let left =
            (first.deadline + first.request.commit_time).checked_duration_since(Instant::now() + COMMIT_RESERVE)?;
        let lead = (took + took / 2 + COMMIT_TIME_MIN).min(left);
        Some(self.executor.service.now_ms(batch.store).ok()? + lead.as_millis() as u64)
    }

    /// Returns the batch's later jobs to the queue.
    fn keep_first(&self, batch: &mut Batch, count: usize) {
        if count < batch.jobs.len() {
            self.executor.queues.put_back(self.id, batch.jobs.drain(count..));
        }
    }

    /// Runs the batch on a new view unless it has run, and commits its writes.
    ///
    /// # Errors
    /// If the batch cannot run. No job had any effect then.
    async fn attempt(
        &mut self,
        batch: &mut Batch,
        ran: Option<Ran>,
        hold: Option<&Arc<WriteHold>>,
    ) -> Result<Attempt, Error> {
        let appointment_ms = hold.and_then(|hold| hold.appointment_ms());
        let mut ran = match ran {
            Some(ran) => ran,
            None => self.run_on_new_view(batch, appointment_ms).await?,
        };
        if let Some((hold, time_ms)) = hold.zip(appointment_ms).filter(|_| !ran.has_effects) {
            // Only a commit would make that time true, so the step runs again once the time has come.
            hold.appoint(None);
            batch.views.clear();
            drop(ran);
            let left_ms = time_ms.saturating_sub(self.executor.service.now_ms(batch.store)?);
            Box::pin(sleep(Duration::from_millis(left_ms))).await;
            return Ok(Attempt::Again);
        }
        if let Some(muster) = ran.muster.take().filter(|_| ran.is_open && batch.may_go_on(&ran)) {
            Box::pin(muster.wait(batch.jobs[0].deadline)).await;
            batch.run_waiting(&self.executor, &mut ran);
        }
        self.keep_first(batch, ran.responses.len());
        batch.end_waits(&mut ran.responses);
        let Some(writes) = ran.writes.take_commit() else {
            // The view was linearizable, and was taken after the jobs had arrived. So the replies need no log entry.
            self.steps_max = STEPS_MAX.min(2 * self.steps_max);
            return Ok(Attempt::Done(ran.responses));
        };
        if mem::take(&mut self.is_in_pass) {
            yield_now().await;
        }
        // The steps may have waited for their tenant's share. A refusal tells more than an unknown outcome.
        if Instant::now() + COMMIT_TIME_MIN >= self.executor.service.extend(batch.store, ran.deadline) {
            return Err(service::Error::Overloaded.into());
        }
        if !ran.writers.iter().all(|at| batch.jobs[*at].claim()) {
            batch.jobs.iter().for_each(Job::release);
            return Ok(Attempt::Again);
        }
        // A tenant with one command at a time has nothing to run ahead, and its view would only keep old versions.
        let is_promising = self.is_undisturbed.unwrap_or(batch.jobs.len() > 1);
        let may_overlap = is_promising && hold.is_none() && self.steps_max == STEPS_MAX && batch.may_go_on(&ran);
        if !may_overlap && ran.held.bytes() > 0 {
            // The batch's rows are dropped before the commit begins, which may need their memory.
            ran.held.shrink_to(writes.0.iter().map(|write| size_of_val(write) + write.weight_bytes()).sum());
        }
        let commit = Commit {
            jobs: mem::take(&mut batch.jobs),
            responses: ran.responses,
            ..self.commit(batch, ran.deadline, hold)
        };
        let (mut committing, mut ahead) = (Box::pin(commit.submit(writes)), None);
        let outcome = if may_overlap {
            tokio::select! {
                biased;
                outcome = &mut committing => outcome,
                () = self.executor.queues.await_job(self.id) => {
                    let ahead = ahead.insert(Box::new(Ahead::after(batch, ran.writes)));
                    let committed = Box::pin(ahead.run_during(&self.executor, tokio::spawn(committing))).await;
                    // The jobs of a task that has panicked get an unknown outcome, and those that ran ahead a refusal.
                    committed.or(Err(service::Error::Overloaded))?
                }
            }
        } else {
            batch.views.clear();
            drop(ran.writes);
            committing.await
        };
        let undisturbed = outcome.as_ref().ok().copied().filter(|committed| committed.is_all_since(ran.revision));
        self.is_undisturbed = Some(undisturbed.is_some());
        let next = match ahead {
            Some(ahead) => Box::pin(ahead.confirm(&self.executor, undisturbed)).await,
            None => None,
        };
        let Err((error, Commit { jobs, responses, .. })) = outcome else {
            self.steps_max = STEPS_MAX.min(2 * self.steps_max);
            return Ok(Attempt::Committed(next.map(Box::new)));
        };
        batch.jobs = jobs;
        self.after_failure(batch, error, responses, (&ran.writers, ran.steps))
    }

    /// Decides how a batch goes on whose commit has failed.
    fn after_failure(
        &mut self,
        batch: &mut Batch,
        error: service::Error,
        mut responses: Vec<Response>,
        (writers, steps): (&[usize], usize),
    ) -> Result<Attempt, Error> {
        if matches!(error, service::Error::OutcomeUnknown) {
            // The other jobs have only read, but they may have seen writes that were lost.
            let is_slow = self.executor.service.has_quorum(batch.store);
            for (at, response) in responses.iter_mut().enumerate() {
                match writers.binary_search(&at) {
                    Ok(_) => response.put_in_doubt(),
                    Err(_) => *response = Response::of(if is_slow { Failure::Overloaded } else { Failure::NoQuorum }),
                }
            }
            return Ok(Attempt::Done(responses));
        }
        if is_failed_condition(&error) {
            return Ok(Attempt::Conflict { steps });
        }
        if matches!(error, service::Error::DiskFull) && batch.jobs.iter().any(|job| !job.request.scripts.is_empty()) {
            batch.jobs.iter_mut().for_each(|job| job.request.scripts.clear());
            return Ok(Attempt::Again);
        }
        let error = Error::from(error);
        if matches!(error.class(), Class::TryAgain(Obstacle::Outage | Obstacle::Overload)) {
            return Err(error);
        }
        // A quota or a full node refuses one step. It gets the error when it runs alone.
        self.steps_max = 1;
        if steps > 1 {
            return Ok(Attempt::Again);
        }
        let Job { request, caller, .. } = &mut batch.jobs[writers[0]];
        if request.progress.is_some_and(|progress| progress.records_reads)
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

    async fn run_on_new_view(&self, batch: &mut Batch, appointment_ms: Option<u64>) -> Result<Ran, Error> {
        let (service, scope, now) = (&self.executor.service, self.id.0, Instant::now());
        batch.jobs.iter_mut().for_each(|job| job.renew(now));
        let (deadline, first_load) = (batch.jobs[0].deadline, batch.jobs[0].request.load);
        batch.steps_max = self.steps_max;
        batch.views.clear();
        let mut need = Abort::NeedsView(batch.store);
        loop {
            fair::restart_lap();
            self.executor.provide(&mut batch.views, scope, need, latest_attempt(first_load, deadline)).await?;
            appointment_ms.map(|time_ms| batch.views.settle(batch.store, time_ms)).transpose()?;
            let view_time = Duration::from_nanos(fair::lap(Instant::now()).idle_ns);
            batch.jobs.iter_mut().for_each(|job| job.waits_since += view_time);
            // The caller is checked after the view was taken, so it sees nothing that was written after its key ended.
            service.callers.renew_with(&mut batch.caller, KeyExpiry::Checked)?;
            match batch.begin().and_then(|mut ran| batch.run_on(&self.executor, &mut ran).map(|()| ran)) {
                Ok(ran) => return Ok(ran),
                Err(abort) => need = abort,
            }
        }
    }

    /// Waits until the scope's writes that were queued before the hold are applied, by sending an empty command after
    /// them.
    async fn await_queued_writes(&self, batch: &Batch, hold: &Arc<WriteHold>) {
        let commit = self.commit(batch, batch.jobs[0].deadline + batch.jobs[0].request.commit_time, Some(hold));
        // After a failure, the next attempt conflicts again or reports the same error.
        drop(Box::pin(commit.submit((Arc::default(), Mode::Atomic(Atomic::default()), Default::default()))).await);
    }

    /// A commit without jobs.
    fn commit(&self, batch: &Batch, deadline: Instant, hold: Option<&Arc<WriteHold>>) -> Commit {
        let (executor, caller, hold) = (self.executor.clone(), batch.caller.clone(), hold.cloned());
        Commit { executor, store: batch.store, caller, deadline, hold, jobs: Vec::new(), responses: Vec::new() }
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        if !self.has_ended {
            self.executor.queues.lose_worker(self.id);
        }
    }
}
