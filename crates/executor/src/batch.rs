//! Runs the steps of several jobs back to back on one view, and collects their writes.
//!
//! Each step is a transaction of its own, which reads the writes of earlier steps. A step that fails
//! adds no writes. A step that cannot commit with the earlier ones ends the batch, and is the first of a later one.

use std::{cell::RefCell, mem, sync::Arc, time::Duration};

use commands::{
    Abort, Allowance, Context, ErrorKind, Host, Outcome, QueueName, Step, Transaction, Views, WriteBatch, delete_time,
    tracking::Reads,
};
use pubsub::Footprint;
use service::{
    admission::callers::KnownCaller,
    ledger::{Held, Pool, Reservation},
};
use state::{bounds::DELETE_KEYS_MAX, ids::Store, limits::Limit};
use timing::{COMMIT_RESERVE, COMMIT_TIME_MIN, REQUEST_TIME_MAX, YIELDING_TIME_MIN};
use tokio::time::Instant;

use crate::{
    Executor, SMALL_REPLY_BYTES,
    deadlines::{self, latest_start},
    error::Error,
    job::{Job, Origin, Purpose},
    request::{Failure, Response},
    reserve_reply,
    summons::Muster,
};

/// A batch starts no further job after this time, so that the first jobs get their replies.
const BATCH_TIME_MAX: Duration = Duration::from_millis(5);
/// A job gets no further step after the batch has taken this long. Its connection then sends the replies that it has.
const JOB_TIME_MAX: Duration = Duration::from_millis(50);
/// A job gets no further step once its replies have this many bytes.
pub(crate) const REPLIES_BYTES_MAX: usize = 1 << 20;

/// The host of the commands, the pool of large replies, and the caller's allowance.
type Node<'a> = (&'a dyn Host, &'a Arc<Pool>, Allowance<'a>);

/// Jobs that run on one view, and commit together.
pub(crate) struct Batch {
    pub(crate) store: Store,
    /// The caller of all jobs.
    pub(crate) caller: Arc<KnownCaller>,
    pub(crate) jobs: Vec<Job>,
    pub(crate) views: Views,
    pub(crate) steps_max: usize,
    /// Whether an earlier attempt has failed on a conflict.
    pub(crate) has_conflicted: bool,
    /// As [`WriteRequest::evicted_bytes`](service::WriteRequest::evicted_bytes).
    pub(crate) evicted_bytes: u64,
    /// Set if the batch is a [trial](crate::trial): when that ends.
    pub(crate) trial_until: Option<Instant>,
}

/// The result of running a batch. Nothing of it is committed yet.
pub(crate) struct Ran {
    pub(crate) writes: WriteBatch,
    /// The responses of the first jobs. They are valid only if the batch commits.
    pub(crate) responses: Vec<Response>,
    /// The positions of the jobs that have writes.
    pub(crate) writers: Vec<usize>,
    /// Whether a step has writes of its own, and so commits on the condition that its reads still hold.
    pub(crate) has_effects: bool,
    /// How many steps have a reply.
    pub(crate) steps: usize,
    /// The deadline of the commit.
    pub(crate) deadline: Instant,
    /// The scope's revision in the view.
    pub(crate) revision: u64,
    /// Set if the batch has run [ahead](crate::chain).
    pub(crate) last: Option<Last>,
    /// Whether the batch may take further jobs.
    pub(crate) is_open: bool,
    /// The blocked clients that were summoned last, and the number of writes for which that is done.
    pub(crate) muster: Option<Muster>,
    supplied: usize,
    /// The reservation for the memory of the writes.
    pub(crate) held: Held,
}

/// The link that a batch has run ahead of.
#[derive(Clone, Copy)]
pub(crate) struct Last {
    pub(crate) token: u64,
    /// When its chain ends.
    pub(crate) until: Instant,
}

impl Ran {
    pub(crate) fn new(writes: WriteBatch, revision: u64) -> Self {
        let (responses, writers, held) = Default::default();
        Self {
            writes,
            responses,
            writers,
            has_effects: false,
            steps: 0,
            deadline: fair::now(),
            revision,
            last: None,
            is_open: true,
            muster: None,
            supplied: 0,
            held,
        }
    }

    /// Records that the job which runs now needs the commit, by this deadline.
    fn add_writer(&mut self, deadline: Instant) {
        if self.writers.last() != Some(&self.responses.len()) {
            self.writers.push(self.responses.len());
        }
        self.deadline = self.deadline.max(deadline);
    }
}

impl Batch {
    pub(crate) fn new(store: Store, caller: Arc<KnownCaller>, jobs: Vec<Job>) -> Self {
        Self {
            store,
            caller,
            jobs,
            views: Views::default(),
            steps_max: 0,
            has_conflicted: false,
            evicted_bytes: 0,
            trial_until: None,
        }
    }

    /// The result before the first job.
    pub(crate) fn begin(&self) -> Result<Ran, Abort> {
        let steps: usize = self.jobs.iter().map(|job| job.request.steps.len()).sum();
        let usage = self.views.usage(self.store, self.caller.scope())?;
        Ok(Ran::new(
            WriteBatch::new(self.store, self.free_bytes(usage.bytes), steps.min(self.steps_max)),
            usage.revision,
        ))
    }

    /// As [`Batch::run`], on this node.
    pub(crate) fn run_on(&self, executor: &Executor, ran: &mut Ran) -> Result<(), Abort> {
        let held = RefCell::new(mem::take(&mut ran.held));
        let replies = &executor.service.in_flight.answer_bytes;
        let request_bytes = self.jobs.iter().map(|job| job.request.held_bytes).min().unwrap_or(0);
        let is_open = {
            let allowance = executor.allowance(&self.caller, &held, request_bytes);
            let is_open = self.run((executor, replies, &allowance), ran);
            if held.borrow().bytes() > 0 {
                // The commit keeps only what is allocated.
                drop(allowance(0));
            }
            is_open
        };
        (ran.held, ran.is_open) = (held.into_inner(), is_open == Ok(true));
        if ran.is_open && !ran.writers.is_empty() && executor.wait_queues.has_sleepers(self.caller.scope()) {
            self.summon(executor, ran);
        }
        is_open.map(drop)
    }

    /// Takes and runs the jobs that have arrived since. The batch must have writes.
    pub(crate) fn run_waiting(&mut self, executor: &Executor, ran: &mut Ran) {
        let Ok(now_ms) = executor.service.now_ms(self.store) else { return ran.is_open = false };
        self.views.advance(self.store, now_ms);
        let (id, steps_max) = ((self.caller.scope(), self.store), self.steps_max.saturating_sub(ran.steps));
        let (mut jobs, now) = (executor.queues.take_of(id, &self.caller, steps_max, Purpose::Batch), fair::now());
        ran.is_open = !jobs.is_empty();
        self.jobs.append(&mut jobs);
        fair::lap(now);
        // A step that needs another view ends the batch.
        if ran.is_open {
            drop(self.run_on(executor, ran));
        }
    }

    /// [Summons](crate::summons) the clients that wait for the elements of the latest writes.
    fn summon(&self, executor: &Executor, ran: &mut Ran) {
        let (scope, store, mut summons) = (self.caller.scope(), self.store, None);
        for (key, kind, count) in ran.writes.supplies(&mut ran.supplied) {
            let id = executor.wait_queues.id(QueueName {
                scope,
                store,
                space: key.space(),
                kind,
                key: key.as_bytes(),
                group: &[],
            });
            executor.wait_queues.summon(id, true, count, summons.get_or_insert_default());
        }
        ran.muster = summons.and_then(|summons| summons.muster()).or(ran.muster.take());
    }

    /// Runs the jobs that have no response yet in order, until the batch is full. Returns whether it may take further jobs.
    ///
    /// # Errors
    /// If the first step needs another view. The batch then runs again.
    pub(crate) fn run(&self, node: Node<'_>, ran: &mut Ran) -> Result<bool, Abort> {
        let (began, jobs) = (fair::checkpoint(), &self.jobs[ran.responses.len()..]);
        ran.responses.reserve(jobs.len());
        for job in jobs {
            let now = fair::now();
            let is_observed = job.request.is_observed;
            if (ran.steps > 0 && now > began + BATCH_TIME_MAX) || (is_observed && !ran.writers.is_empty()) {
                return Ok(false);
            }
            let mut response = job.draft(job.request.steps.len());
            let goes_on = self.run_job(node, job, (began, now), ran, &mut response)?;
            if !response.ended.is_empty() || response.failure.is_some() {
                ran.responses.push(response);
            }
            if !goes_on || (is_observed && !ran.writers.is_empty()) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Whether the next batch may run [ahead](crate::chain) on this one's view and writes.
    pub(crate) fn may_go_on(&self, ran: &Ran) -> bool {
        !ran.writes.is_full() && self.views.older().is_none() && !self.jobs[0].request.has_extra_time
    }

    /// Notes how long each job has waited, when the commit begins.
    pub(crate) fn end_waits(&self, responses: &mut [Response]) {
        let ended = fair::now();
        for (job, Response { timing, .. }) in self.jobs.iter().zip(responses) {
            timing.waiting_ns = ((ended - job.waits_since).as_nanos() as u64).saturating_sub(timing.running_ns);
        }
    }

    /// Runs the job's first steps, or finds their receipt. Returns whether the batch may run another job.
    fn run_job(
        &self,
        node: Node<'_>,
        job: &Job,
        times: (Instant, Instant),
        ran: &mut Ran,
        response: &mut Response,
    ) -> Result<bool, Abort> {
        let Some(progress) = job.request.progress else { return self.run_steps(node, job, times, ran, response) };
        let name = progress.receipt_name();
        if ran.writes.has_receipt(name) {
            return Ok(false);
        }
        if let Some(receipt) = self.views.receipt(self.store, self.caller.scope(), name)? {
            *response = progress.replay(&receipt, &job.request.steps);
            if let Some(failure) = lacks_reply_memory(job, response, 0) {
                *response = Response::of(failure);
            } else if let Err(error) = self.reserve_reply(node.1, job, response, 0) {
                *response = Response::failed(&job.request, &error);
            }
            ran.steps += 1;
            fair::checkpoint();
            return Ok(ran.steps < self.steps_max);
        }
        let goes_on = self.run_steps(node, job, times, ran, response)?;
        let leaves_store = response.failure == Some(Failure::OtherStore) && self.store == job.request.database.store();
        if leaves_store && !response.ended.is_empty() {
            // The next step comes again, and gets a receipt of its own.
            response.failure = None;
        }
        let has_written = ran.writers.last() == Some(&ran.responses.len());
        if leaves_store || has_written || (progress.records_reads && !response.ended.is_empty()) {
            ran.writes.add_receipt(progress.receipt(response));
            ran.add_writer(job.deadline + job.request.commit_time);
            ran.steps += usize::from(response.ended.is_empty());
        }
        Ok(goes_on && ran.steps < self.steps_max && !ran.writes.is_full())
    }

    fn run_steps(
        &self,
        node: Node<'_>,
        job: &Job,
        (began, mut now): (Instant, Instant),
        ran: &mut Ran,
        response: &mut Response,
    ) -> Result<bool, Abort> {
        let (until, latest) = (began + JOB_TIME_MAX, latest_start(job.request.load, job.deadline) - COMMIT_TIME_MIN);
        for step in &*job.request.steps {
            if !response.ended.is_empty() && (now > until || response.replies.len() >= REPLIES_BYTES_MAX) {
                break;
            }
            if now >= latest {
                response.failure = Some(if self.has_conflicted { Failure::Contended } else { Failure::Overloaded });
                break;
            }
            let start = response.replies.len();
            let position = response.ended.len();
            let done = self.run_step(node, (job, step), now, ran, response);
            now = fair::checkpoint();
            response.timing.add_step(position, fair::lap(now).running_ns);
            if let Err(abort) = done {
                response.replies.truncate(start);
                response.replies.shrink_to(SMALL_REPLY_BYTES);
                match abort {
                    abort if self.trial_until.is_some() => return Err(abort),
                    Abort::Error(error) if error.kind == ErrorKind::TooManyMembers && step.has_portions() => {
                        response.end_step(Outcome::Continue(Default::default()), None);
                        store_scripts(job, ran, response);
                        ran.steps += 1;
                        return Ok(false);
                    }
                    // A step gets the larger bounds only in a batch of its own.
                    Abort::Error(commands::Error { kind: ErrorKind::Stopped | ErrorKind::TooManyMembers, .. })
                        if !job.request.has_extra_time && job.request.is_patient =>
                    {
                        response.failure = Some(Failure::NeedsTime)
                    }
                    Abort::Error(error) => response.fail(&job.request, &error.into()),
                    Abort::OtherStore => response.failure = Some(Failure::OtherStore),
                    Abort::NeedsTime => response.failure = Some(Failure::NeedsTime),
                    // The connection tries again in a moment, as after any brief overload.
                    Abort::Overtakes => response.failure = Some(Failure::Overloaded),
                    need if ran.steps == 0 => return Err(need),
                    _ => return Ok(false),
                }
            }
            if response.failure.is_some() {
                break;
            }
            store_scripts(job, ran, response);
            ran.steps += 1;
            // Reads of two stores are ordered only within one step.
            if ran.steps >= self.steps_max || ran.writes.is_full() || self.views.older().is_some() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Runs one step, adds its effects to the writes, and appends its reply to the response.
    fn run_step(
        &self,
        (host, replies, allowance): Node<'_>,
        (job, step): (&Job, &Step),
        now: Instant,
        ran: &mut Ran,
        response: &mut Response,
    ) -> Result<(), Abort> {
        let (request, start) = (&job.request, response.replies.len());
        let (database, last) = (request.database_at(response.ended.len()), job.deadline + request.commit_time);
        let is_large = request.has_extra_time && request.is_patient && !step.has_portions();
        let until = if is_large { last } else { (now + REQUEST_TIME_MAX).clamp(job.deadline, last) };
        let until = self.trial_until.map_or(until, |until| until + COMMIT_RESERVE);
        let mut work = deadlines::work(until, request.has_extra_time.then(|| delete_time(DELETE_KEYS_MAX)), allowance);
        (work.patience, work.only_reads) = (is_large.then(|| last - now), self.trial_until.is_some());
        let context = Context {
            batch: Some(&ran.writes),
            clock_skew_ms: job.origin.clock_skew_ms(),
            published_before: request.published_before,
            yields_to_waiters: now + YIELDING_TIME_MIN < job.deadline,
            is_no_touch: request.is_no_touch,
            ..Context::for_reading(host, &self.views, &self.caller.caller, &work)
        };
        let mut transaction = Transaction::new(context, database);
        transaction.reads = request.is_observed.then(Reads::default);
        let done = step.run(&mut transaction, &mut response.replies, request.version);
        if matches!(done, Err(Abort::Error(_)) | Ok((_, Err(_)))) {
            response.hits += transaction.hits;
            response.misses += transaction.misses;
        }
        let (effects, outcome) = done?;
        let Transaction { database: selected, hits, misses, flushed, reads, .. } = transaction;
        let outcome = match outcome {
            Ok(outcome) => outcome,
            Err(error) => {
                ran.writes.add(effects);
                return Err(error.into());
            }
        };
        if let Some(failure) = lacks_reply_memory(job, response, start) {
            response.replies.truncate(start);
            response.replies.shrink_to_fit();
            response.failure = Some(failure);
            return Ok(());
        }
        if let Err(error) = self.reserve_reply(replies, job, response, start) {
            response.replies.truncate(start);
            response.replies.shrink_to_fit();
            response.fail(request, &error);
            return Ok(());
        }

        if effects.publishes {
            // The worker fills the position in after the commit.
            response.published = Some(0);
        }
        if effects.needs_commit() {
            ran.has_effects = true;
            ran.add_writer(job.deadline + request.commit_time);
            if request.has_extra_time {
                let late = job.deadline.max(Instant::now()) + work.extra_time().max(REQUEST_TIME_MAX);
                ran.deadline = ran.deadline.max(late);
            }
        }
        ran.writes.add(effects);
        response.end_step(outcome, None);
        response.flushed = flushed.or(response.flushed);
        response.footprint = reads.map(|reads| Box::new(Footprint { reads, commit: None }));
        response.selected = (selected != database).then_some(selected);
        response.hits += hits;
        response.misses += misses;
        Ok(())
    }

    /// Counts a large response as in flight until its client has read it. `start` is where the newest reply begins.
    fn reserve_reply(
        &self,
        replies: &Arc<Pool>,
        job: &Job,
        response: &mut Response,
        start: usize,
    ) -> Result<(), Error> {
        let bytes = response.replies.len();
        if !response.reserved.is_empty() {
            return Ok(response.reserved.iter_mut().try_for_each(|reserved| reserved.add(bytes - start))?);
        }
        let Some(reserved) = reserve_reply(replies, self.caller.scope_in_flight(), bytes)? else { return Ok(()) };
        if let Origin::Follower { replies, .. } = &job.origin {
            let mut in_message = Reservation::new(replies, None);
            in_message.add(bytes)?;
            response.reserved.push(in_message);
        }
        response.reserved.push(reserved);
        Ok(())
    }

    /// The bytes that the quota has left, or `None` if no write is refused for it.
    fn free_bytes(&self, used_bytes: u64) -> Option<i64> {
        let entity = &self.caller.caller.entity;
        let quota_bytes = match self.store {
            _ if self.caller.is_root() => return None,
            Store::Cache if entity.limits.evicts() => return None,
            Store::Cache => entity.limits[Limit::BytesInMemory],
            Store::Values => entity.limits[Limit::BytesOnDisk],
        };
        Some(i64::try_from(quota_bytes).unwrap_or(i64::MAX).saturating_sub_unsigned(used_bytes))
    }
}

/// Adds a job's new scripts to the commit of its first step.
fn store_scripts(job: &Job, ran: &mut Ran, response: &Response) {
    if !job.request.scripts.is_empty() && response.ended.len() == 1 {
        job.request.scripts.iter().for_each(|source| ran.writes.add_script(source));
        ran.add_writer(job.deadline + job.request.commit_time);
    }
}

/// The failure of a forwarded step whose reply, from `start` on, the follower could not hold. After the commit it could only drop it.
fn lacks_reply_memory(job: &Job, response: &Response, start: usize) -> Option<Failure> {
    let bytes = response.replies.len();
    let is_forwarded = matches!(job.origin, Origin::Follower { .. });
    (is_forwarded && bytes > SMALL_REPLY_BYTES.max(job.request.reply_bytes))
        .then(|| Failure::NeedsReplyMemory(bytes - start))
}
