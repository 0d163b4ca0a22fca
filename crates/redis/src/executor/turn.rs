//! Runs the steps of several jobs back to back on one view, and collects their writes in one batch.
//!
//! Each step is a transaction of its own, which reads the writes of earlier steps from the batch. A step that fails
//! adds no writes. A step that cannot share the batch ends the turn, and is the first of a later one.

use std::{sync::Arc, time::Duration};

use service::admission::{callers::KnownCaller, in_flight::Reservation};
use state::{
    api_keys::WhenFull,
    applied::{FEATURE_LEVEL_ACCESS, FEATURE_LEVEL_FIRST},
    ids::Keyspace,
};
use tokio::time::Instant;

use super::{
    Failure, Part, Response, Step,
    job::{Job, Origin},
};
use crate::{
    Redis,
    commands::{Call, Command, publish::publish, script, transactions},
    errors::Error,
    load::Load,
    transaction::{Batch, Transaction},
    views::{Abort, Views},
};

/// A turn starts no further job after this time, so that the first jobs get their replies and other tenants their turn.
const TURN_TIME_MAX: Duration = Duration::from_millis(5);
/// A job gets no further step after the turn has taken this long. Its connection then sends the replies that it has.
const JOB_TIME_MAX: Duration = Duration::from_millis(50);
/// A job gets no further step once its replies have this many bytes.
const REPLIES_BYTES_MAX: usize = 1 << 20;
/// The time that a step must have left to commit. With less, its outcome would probably be unknown.
const COMMIT_TIME_MIN: Duration = Duration::from_millis(5);

/// The input of a turn.
pub(super) struct Turn {
    pub(super) store: Keyspace,
    /// The caller of all jobs.
    pub(super) caller: Arc<KnownCaller>,
    pub(super) jobs: Vec<Job>,
    pub(super) views: Views,
    pub(super) steps_max: usize,
    /// Whether an earlier attempt has failed on a conflict.
    pub(super) has_conflicted: bool,
}

/// The result of running a turn. Nothing of it is committed yet.
pub(super) struct Ran {
    pub(super) batch: Batch,
    /// The responses of the first jobs. They are valid only if the batch commits.
    pub(super) responses: Vec<Response>,
    /// The positions of the jobs that have writes in the batch.
    pub(super) writers: Vec<usize>,
    /// How many steps have a reply.
    pub(super) steps: usize,
    /// The deadline of the commit.
    pub(super) deadline: Instant,
}

impl Turn {
    /// Runs the jobs in order, until the turn is full.
    ///
    /// # Errors
    /// If the first step needs another view. The turn then runs again.
    pub(super) fn run(&self, redis: &Redis) -> Result<Ran, Abort> {
        let began = Instant::now();
        let steps: usize = self.jobs.iter().map(|job| job.request.steps.len()).sum();
        let batch = Batch::new(self.store, self.free_bytes()?, steps.min(self.steps_max));
        let responses = Vec::with_capacity(self.jobs.len());
        let mut ran = Ran { batch, responses, writers: Vec::new(), steps: 0, deadline: began };
        for job in &self.jobs {
            let now = Instant::now();
            if ran.steps > 0 && now > began + TURN_TIME_MAX {
                break;
            }
            let mut response = Response::default();
            let goes_on = self.run_job(redis, job, (began, now), &mut ran, &mut response)?;
            if !response.ends.is_empty() || response.failure.is_some() {
                ran.responses.push(response);
            }
            if !goes_on {
                break;
            }
        }
        Ok(ran)
    }

    /// Runs the job's first steps. Returns whether the turn may run another job.
    fn run_job(
        &self,
        redis: &Redis,
        job: &Job,
        (began, mut now): (Instant, Instant),
        ran: &mut Ran,
        response: &mut Response,
    ) -> Result<bool, Abort> {
        for step in &*job.request.steps {
            if !response.ends.is_empty() {
                now = Instant::now();
                if now > began + JOB_TIME_MAX || response.replies.len() >= REPLIES_BYTES_MAX {
                    break;
                }
            }
            if now + COMMIT_TIME_MIN >= job.request.load.latest_start(job.deadline) {
                response.failure = Some(if self.has_conflicted { Failure::Contended } else { Failure::Overloaded });
                break;
            }
            let start = response.replies.len();
            if let Err(abort) = self.run_step(redis, job, step, ran, response) {
                response.replies.truncate(start);
                match abort {
                    Abort::Error(error) => response.fail(&job.request, &error),
                    Abort::OtherStore => response.failure = Some(Failure::OtherStore),
                    Abort::NeedsTime => response.failure = Some(Failure::NeedsTime),
                    need if ran.steps == 0 => return Err(need),
                    _ => return Ok(false),
                }
                if response.failure.is_some() {
                    break;
                }
            }
            ran.steps += 1;
            // Reads of two stores are ordered only within one step.
            if ran.steps >= self.steps_max || ran.batch.is_full() || self.views.older().is_some() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Runs one step, adds its effects to the batch, and appends its reply to the response.
    fn run_step(
        &self,
        redis: &Redis,
        job: &Job,
        step: &Step,
        ran: &mut Ran,
        response: &mut Response,
    ) -> Result<(), Abort> {
        let (service, request, start) = (&redis.service, &job.request, response.replies.len());
        let transaction = Transaction::new(service, &self.views, &self.caller.caller, request.database).after(
            &ran.batch,
            request.has_extra_time,
            request.published_before,
        );
        let (out, version, deadline) = (&mut response.replies, request.version, job.deadline);
        let clock_skew_ms = job.origin.clock_skew_ms();
        let mut call = Call { redis, session: None, version, transaction, out, deadline, waiter: None, clock_skew_ms };
        let done = match step {
            Step::Single(part) => run_part(&mut call, part),
            Step::Exec { parts, watched } => transactions::execute(&mut call, parts, watched, run_part),
        };
        let mut transaction = call.transaction;
        let (selected, hits, misses) = (transaction.database, transaction.hits, transaction.misses);
        let extra_time = transaction.extra_time();
        if let Err(abort) = done {
            // The error may depend on what the step has read, like any other reply.
            if let Abort::Error(Error::Invalid(..)) = abort {
                let checks = transaction.checks()?;
                ran.batch.add(checks);
            }
            return Err(abort);
        }
        // A listing can be a condition of the commit only from `FEATURE_LEVEL_ACCESS` on. Below that level, `EXEC`
        // commits without the condition, and a script waits for the level or fails.
        let level_min = if request.load == Load::Script { FEATURE_LEVEL_ACCESS } else { FEATURE_LEVEL_FIRST };
        let level = || service.peer_service().level().max(level_min);
        let effects = transaction.finish(3 * service.bounds.value_bytes_max, level)?;
        self.reserve_reply(redis, job, response, start)?;
        if effects.publishes {
            // The worker fills the position in after the commit.
            response.published = Some(0);
        }
        if effects.needs_commit() {
            let position = ran.responses.len();
            if ran.writers.last() != Some(&position) {
                ran.writers.push(position);
            }
            ran.deadline = ran.deadline.max(job.deadline);
            if request.has_extra_time {
                ran.deadline = job.deadline.max(Instant::now()) + extra_time;
            }
        }
        ran.batch.add(effects);
        response.ends.push(response.replies.len());
        response.selected = (selected != request.database).then_some(selected);
        response.hits += hits;
        response.misses += misses;
        Ok(())
    }

    /// Counts a large response as in flight until its client has read it. `start` is where the newest reply begins.
    fn reserve_reply(&self, redis: &Redis, job: &Job, response: &mut Response, start: usize) -> Result<(), Error> {
        let bytes = response.replies.len();
        if !response.reserved.is_empty() {
            return Ok(response.reserved.iter_mut().try_for_each(|reserved| reserved.add(bytes - start))?);
        }
        let Some(reserved) = redis.reserve_reply(self.caller.scope_in_flight(), bytes)? else { return Ok(()) };
        if let Origin::Follower { replies, .. } = &job.origin {
            let mut in_message = Reservation::new(replies, None);
            in_message.add(bytes)?;
            response.reserved.push(in_message);
        }
        response.reserved.push(reserved);
        Ok(())
    }

    /// The bytes that the quota has left, or `None` if no write is refused for it.
    fn free_bytes(&self) -> Result<Option<i64>, Abort> {
        let entity = &self.caller.caller.entity;
        let quota_bytes = match self.store {
            _ if self.caller.is_root() => return Ok(None),
            Keyspace::Cache if entity.cache_when_full == WhenFull::Evict => return Ok(None),
            Keyspace::Cache => entity.limits.bytes_in_memory,
            Keyspace::Values => entity.limits.bytes_on_disk,
        };
        let used_bytes = self.views.usage(self.store, entity.scope)?.bytes;
        Ok(Some(i64::try_from(quota_bytes).unwrap_or(i64::MAX).saturating_sub_unsigned(used_bytes)))
    }
}

fn run_part(call: &mut Call<'_>, part: &Part) -> Result<(), Abort> {
    match part {
        Part::Command(words) => {
            let args = words.args();
            Command::find(&args)?.run_with_others(call, &args)
        }
        Part::Pop { words, waiter } => {
            call.waiter = Some(*waiter);
            let args = words.args();
            Command::find(&args)?.run_with_others(call, &args)
        }
        Part::Script(invocation) => script::run(call, invocation),
        Part::Publish { words, receivers } => publish(call, &words.args(), *receivers),
        Part::Answered(reply) => {
            call.out.extend_from_slice(reply);
            Ok(())
        }
    }
}
