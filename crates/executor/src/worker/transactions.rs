//! Runs and commits a batch of transactions, again and again while its commit is refused.

use std::{mem, sync::Arc, time::Duration};

use commands::{Abort, Part, Step};
use consensus::{HoldFor, WriteHold};
use service::admission::callers::KeyExpiry;
use timing::{COMMIT_RESERVE, COMMIT_TIME_MIN};
use tokio::{
    task::yield_now,
    time::{Instant, sleep},
};

use super::{Role, STEPS_MAX, Worker, charge};
use crate::{
    batch::{Batch, Ran},
    chain::{self, Tip},
    commit,
    deadlines::latest_attempt,
    error::{Class, Error, Obstacle, is_failed_condition},
    job::{Job, fail_all},
    lists,
    request::{Failure, Response},
};

/// How one attempt at a batch ended.
enum Attempt {
    /// The first jobs have these responses, and the others return to the queue.
    Done(Vec<Response>),
    /// Nothing was applied, because a key that the batch has read was changed.
    Conflict { steps: usize },
    /// Nothing was applied, and the batch can run again at once.
    Again,
}

impl Worker {
    /// Executes the first of the jobs, and returns the others to the queue. Only its first attempt `may_hand_over`.
    pub(super) async fn run_batch(&mut self, jobs: Vec<Job>, mut tip: Option<Box<Tip>>, mut may_hand_over: bool) {
        let (store, caller, mut hold) = (self.id.1, jobs[0].caller.clone(), None);
        charge(&caller).await;
        let mut batch = Batch::new(store, caller, jobs);
        if tip.is_none() {
            hold = self.hold(&batch, HoldFor::Batch).await;
        }
        let responses = loop {
            let began = fair::now();
            match self.attempt(&mut batch, (tip.take(), mem::take(&mut may_hand_over)), hold.as_ref()).await {
                Ok(Attempt::Done(responses)) => break responses,
                Ok(Attempt::Again) => {}
                Ok(Attempt::Conflict { .. }) if self.executor.service.executing_leader(store).is_some() => {
                    break Vec::new();
                }
                Ok(Attempt::Conflict { steps }) => {
                    batch.has_conflicted = true;
                    let first_hold = if hold.is_none() { self.hold(&batch, HoldFor::Conflict).await } else { None };
                    match first_hold {
                        Some(first_hold) => {
                            Box::pin(self.await_queued_writes(&mut batch, hold.insert(first_hold))).await
                        }
                        // A key has expired or was evicted, or this node does not lead. Fewer steps read fewer keys.
                        None => {
                            self.steps_max = steps.div_ceil(2);
                            hold.iter().for_each(|hold| hold.appoint(self.appointment(&batch, steps, began.elapsed())));
                        }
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
        self.keep_first(&mut batch, responses.len());
        batch.jobs.drain(..).zip(responses).for_each(|(job, response)| job.respond(response));
        lists::recycle(batch.jobs);
    }

    /// Holds back the scope's other writes, if the leader offers that.
    async fn hold(&self, batch: &Batch, reason: HoldFor) -> Option<WriteHold> {
        let (offer, first) = (self.executor.service.hold_writes(batch.store, self.id.0, reason)?, &batch.jobs[0]);
        Box::pin(offer.take(first.deadline + first.request.commit_time)).await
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
            self.start_next_if(self.executor.queues.put_back(self.id, batch.jobs.drain(count..)));
        }
    }

    /// Runs the batch on the tip or on a new view, and commits its writes.
    ///
    /// # Errors
    /// If the batch cannot run. No job had any effect then.
    async fn attempt(
        &mut self,
        batch: &mut Batch,
        (tip, may_hand_over): (Option<Box<Tip>>, bool),
        hold: Option<&WriteHold>,
    ) -> Result<Attempt, Error> {
        let (appointment_ms, now) = (hold.and_then(|hold| hold.appointment_ms()), fair::now());
        batch.jobs.iter_mut().for_each(|job| job.renew(now));
        batch.steps_max = self.steps_max;
        let mut ran = match tip.map(|tip| tip.run(&self.executor, batch)) {
            Some(Some(ran)) => ran,
            Some(None) => return Ok(Attempt::Done(Vec::new())),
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
        let Some(mut commit) = ran.writes.take_commit().or_else(|| ran.last.map(|_| commit::empty())) else {
            // The view was linearizable, and was taken after the jobs had arrived. So the replies need no log entry.
            self.steps_max = STEPS_MAX.min(2 * self.steps_max);
            return Ok(Attempt::Done(ran.responses));
        };
        if mem::take(&mut self.is_in_pass) {
            yield_now().await;
        }
        // The steps may have waited for their tenant's share. A refusal tells more than an unknown outcome.
        if fair::now() + COMMIT_TIME_MIN >= self.executor.service.extend(batch.store, ran.deadline) {
            return Err(service::Error::Overloaded.into());
        }
        if !ran.writers.iter().all(|at| batch.jobs[*at].claim()) {
            batch.jobs.iter().for_each(Job::release);
            return Ok(Attempt::Again);
        }
        let may_go_on = may_hand_over && hold.is_none() && self.steps_max == STEPS_MAX && batch.may_go_on(&ran);
        let tip = chain::link(&self.executor, batch, (ran.writes, ran.revision, ran.last), &mut commit.1, may_go_on);
        if tip.is_none() && ran.held.bytes() > 0 {
            // The batch's rows are dropped before the commit begins, which may need their memory.
            ran.held.shrink_to(commit.0.iter().map(|write| size_of_val(write) + write.weight_bytes()).sum());
        }
        if tip.is_some() || ran.last.is_some() {
            self.hand_over(tip);
        }
        match batch.submit(&self.executor, commit, (ran.deadline, hold)).await {
            Ok(Some(written)) => {
                batch.respond(ran.responses, &written);
                ran.last.iter().for_each(|_| chain::count_success(&batch.caller));
                self.steps_max = STEPS_MAX.min(2 * self.steps_max);
                Ok(Attempt::Done(Vec::new()))
            }
            Ok(None) => Ok(self.end_chain(batch).unwrap_or(Attempt::Again)),
            Err(error) => self.after_failure(batch, error, ran.responses, (&ran.writers, ran.steps)),
        }
    }

    /// After a hand-over, the jobs of a refused commit return to the queue. Its worker runs them once no commit is in flight.
    fn end_chain(&self, batch: &Batch) -> Option<Attempt> {
        (self.role == Role::Commits).then(|| {
            chain::count_refusal(&batch.caller);
            Attempt::Done(Vec::new())
        })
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
        let (is_conflict, is_disk_full) = (is_failed_condition(&error), matches!(error, service::Error::DiskFull));
        let error = Error::from(error);
        if matches!(error.class(), Class::TryAgain(Obstacle::Outage | Obstacle::Overload)) {
            return Err(error);
        }
        if let Some(returned) = self.end_chain(batch) {
            return Ok(returned);
        } else if is_conflict {
            return Ok(Attempt::Conflict { steps });
        } else if is_disk_full && batch.jobs.iter().any(|job| !job.request.scripts.is_empty()) {
            batch.jobs.iter_mut().for_each(|job| job.request.scripts.clear());
            return Ok(Attempt::Again);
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
        let (deadline, first_load) = (batch.jobs[0].deadline, batch.jobs[0].request.load);
        batch.views.clear();
        let mut need = Abort::NeedsView(batch.store);
        loop {
            fair::restart_lap();
            let viewer = (&mut batch.caller, KeyExpiry::Checked);
            self.executor.provide(&mut batch.views, viewer, need, latest_attempt(first_load, deadline)).await?;
            appointment_ms.map(|time_ms| batch.views.settle(batch.store, time_ms)).transpose()?;
            let view_time = Duration::from_nanos(fair::lap(fair::now()).idle_ns);
            batch.jobs.iter_mut().for_each(|job| job.waits_since += view_time);
            match batch.begin().and_then(|mut ran| batch.run_on(&self.executor, &mut ran).map(|()| ran)) {
                Ok(ran) => return Ok(ran),
                Err(abort) => need = abort,
            }
        }
    }

    /// Waits until the scope's writes that were queued before the hold are applied, by sending an empty command after
    /// them.
    async fn await_queued_writes(&self, batch: &mut Batch, hold: &WriteHold) {
        let deadline = batch.jobs[0].deadline + batch.jobs[0].request.commit_time;
        // After a failure, the next attempt conflicts again or reports the same error.
        drop(batch.submit(&self.executor, commit::empty(), (deadline, Some(hold))).await);
    }
}
