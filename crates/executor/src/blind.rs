//! Commits a batch whose jobs are all *blind*: they write without reading first, as `SET`, `INCR` and the writes of HTTP do.
//!
//! Such a batch needs no view and no transaction. The state machine decides each write, and its result becomes the reply. So the batch
//! has no condition that another one could break.
//!
//! 1. The single writes of one API key share a command, in which each is applied or refused on its own. Atomic writes are a command
//!    by themselves. All commands of the batch are in flight together.
//! 2. A job without a result had no effect, and goes into the next attempt.
//! 3. If a whole command is refused, its jobs go alone, and then with one step. A full store still takes deletes.

use std::{mem, sync::Arc, time::Duration};

use commands::{Answer, Outcome, Packer, Sizes, Step};
use futures_util::future::{BoxFuture, join_all};
use resp::reply::Writer;
use service::{
    WriteError, WriteRequest, Written,
    admission::callers::{KeyExpiry, KnownCaller},
};
use state::{
    command::{Eviction, Mode, Write},
    outcome::WriteOutcome,
};
use timing::COMMIT_TIME_MIN;
use tokio::time::Instant;

use crate::{
    Executor,
    error::{Class, Error, is_failed_condition},
    job::Job,
    lists,
    request::{Failure, Response},
};

/// A command takes no job beyond this [cost](state::command::Command::cost_bytes). The log would treat it as heavy.
const COMMAND_BYTES_MAX: usize = 96 * 1024;
const WRITE_BYTES: usize = 256;
/// The longest time that one step of eviction is expected to take.
const EVICTION_TIME_MAX: Duration = Duration::from_millis(50);

/// For each step, how the result of its write becomes its reply, or why it has no write.
type Answers = Vec<Result<Answer, Box<commands::Error>>>;

/// Answers all jobs, which must be of one queue.
pub(crate) async fn commit(executor: &Executor, mut jobs: Vec<Job>) {
    let mut rest = split_off_others(&mut jobs);
    if rest.is_empty() {
        return commit_together(executor, jobs).await;
    }
    let mut commands = vec![jobs];
    while !rest.is_empty() {
        let others = split_off_others(&mut rest);
        commands.push(mem::replace(&mut rest, others));
    }
    commit_each(executor, commands).await;
}

/// Leaves the jobs that share a command with the first, and returns the others.
fn split_off_others(jobs: &mut Vec<Job>) -> Vec<Job> {
    let [first, _, ..] = &jobs[..] else { return Vec::new() };
    let shares = |job: &Job| job.request.plain.as_ref().is_none_or(|plain| plain.is_single());
    let cost = |job: &Job| job.request.bytes() + job.request.count() * WRITE_BYTES;
    let (caller, mut bytes) = (first.caller.clone(), if shares(first) { cost(first) } else { COMMAND_BYTES_MAX });
    let stays = |job: &Job, bytes: &mut usize| {
        let fits = *bytes < COMMAND_BYTES_MAX && shares(job) && job.caller.is_same(&caller);
        *bytes += if fits { cost(job) } else { 0 };
        fits && *bytes <= COMMAND_BYTES_MAX
    };
    jobs.extract_if(1.., |job| !stays(job, &mut bytes)).collect()
}

fn commit_each(executor: &Executor, commands: Vec<Vec<Job>>) -> BoxFuture<'_, ()> {
    Box::pin(async { drop(join_all(commands.into_iter().map(|jobs| commit_together(executor, jobs))).await) })
}

async fn commit_together(executor: &Executor, mut jobs: Vec<Job>) {
    let (mut steps_max, mut time_min) = (usize::MAX, COMMIT_TIME_MIN);
    while !jobs.is_empty() {
        let began = fair::now();
        let Err(failed) = attempt(executor, &mut jobs, steps_max, time_min).await else {
            time_min = COMMIT_TIME_MIN.max(2 * (fair::now() - began).min(EVICTION_TIME_MAX));
            continue;
        };
        let error = Error::from(failed.error.clone());
        match &jobs[..] {
            [_, _, ..] if error.class() == Class::Refused => {
                return commit_each(executor, jobs.into_iter().map(|job| vec![job]).collect()).await;
            }
            [job] if error.class() == Class::Refused && job.request.steps.len().min(steps_max) > 1 => steps_max = 1,
            _ => jobs.drain(..).for_each(|job| {
                let response = match job.request.plain {
                    Some(_) => Response::of_plain(Err(failed.clone())),
                    None => Response::failed(&job.request, &error),
                };
                job.respond(response);
            }),
        }
    }
    lists::recycle(jobs);
}

/// Commits up to `steps_max` steps of each job that has `time_min` left. Leaves the jobs in the list that have no response yet.
async fn attempt(
    executor: &Executor,
    jobs: &mut Vec<Job>,
    steps_max: usize,
    time_min: Duration,
) -> Result<(), WriteError> {
    let (service, store, now) = (&executor.service, jobs[0].request.store, fair::now());
    // A refusal tells more than an unknown outcome.
    let is_late = |job: &mut Job| {
        job.renew(now);
        now + time_min >= job.deadline && now + time_min >= service.extend(store, job.deadline)
    };
    jobs.extract_if(.., is_late).for_each(|job| job.respond(Response::of(Failure::Overloaded)));
    jobs.retain(Job::claim);
    let Some(deadline) = jobs.iter().map(Job::latest_response).max() else { return Ok(()) };
    let mut caller = jobs[0].caller.clone();
    let request = WriteRequest { key_expiry: KeyExpiry::Checked, ..WriteRequest::new(&mut caller, store, deadline) };
    let (written, answers) = match &jobs[..] {
        [job] if let Some(plain) = &job.request.plain => (plain.submit(service, request).await, None),
        _ => {
            let sizes = Sizes::of(&request.caller.caller.entity, service.bounds.value_bytes_max);
            let (writes, answers) = translate(request.caller, sizes, jobs, steps_max);
            match writes.len() {
                0 => (Ok(Some(Written::default())), Some((answers, 0))),
                count => {
                    (service.write(request, writes, Mode::Independent(Eviction::Off)).await, Some((answers, count)))
                }
            }
        }
    };
    match (written, answers) {
        (Err(failed), _) => {
            if !matches!(failed.error, service::Error::OutcomeUnknown) {
                jobs.iter().for_each(Job::release);
            }
            return Err(failed);
        }
        (Ok(Some(written)), Some((answers, count))) => {
            respond(jobs, (steps_max, now), answers, Results::new(written, count))
        }
        (Ok(Some(written)), None) => jobs.remove(0).respond(Response::of_plain(Ok(written))),
        (Ok(None), _) => {}
    }
    jobs.iter().for_each(Job::release);
    Ok(())
}

fn translate(caller: &KnownCaller, sizes: Sizes, jobs: &[Job], steps_max: usize) -> (Arc<[Write]>, Answers) {
    let count = jobs.iter().map(|job| job.request.count().min(steps_max)).sum();
    let (mut writes, mut answers, mut pace) =
        (lists::with_room(count), Vec::with_capacity(count), fair::Pace::default());
    let packer = Packer::new(jobs.iter().flat_map(|job| job.request.steps.iter().take(steps_max)).map(Step::bytes));
    for Job { request, .. } in jobs {
        writes.extend(request.plain.as_ref().map(|plain| plain.writes[0].clone()));
        for (at, step) in request.steps.iter().take(steps_max).enumerate() {
            pace.count(step.bytes());
            let database = request.database_at(at);
            let admitted = caller.caller.entity.databases.admit(database).map_err(commands::Error::from);
            answers.push(admitted.and_then(|_| step.blind_write(database, sizes, &packer)).map_err(Box::new).map(
                |(write, answer)| {
                    writes.push(write);
                    answer
                },
            ));
        }
    }
    let shared = writes.drain(..).collect();
    lists::recycle(writes);
    (shared, answers)
}

/// The results of a shared command. They may [cover only its first writes](Written::results).
struct Results {
    results: std::vec::IntoIter<Result<WriteOutcome, service::Error>>,
    /// The scope's revision before the next write, if the results tell it.
    revision: Option<u64>,
}

impl Results {
    fn new(Written { results, revision, .. }: Written, writes: usize) -> Self {
        let has_changed_nothing = results.len() == writes && results.iter().all(Result::is_err);
        Self { results: results.into_iter(), revision: has_changed_nothing.then_some(revision) }
    }

    fn next(&mut self) -> Option<Result<WriteOutcome, service::Error>> {
        Some(self.results.next()?.inspect(|outcome| self.revision = Some(outcome.revision)))
    }

    /// The next result, as a plain write would have it alone. A refusal names the revision at which it happened, because its client may
    /// watch from there. If that is unknown, the write has no result.
    fn next_plain(&mut self) -> Option<Result<Written, WriteError>> {
        Some(match self.next()? {
            Ok(WriteOutcome { revision, sum, .. }) => Ok(Written { revision, sum, ..Written::default() }),
            Err(service::Error::Refused { rejection, store, .. }) => {
                Err(service::Error::Refused { rejection, store, revision: Some(self.revision?) }.into())
            }
            Err(error) => Err(error.into()),
        })
    }
}

/// Answers the jobs that have results, and leaves the others in the list.
fn respond(jobs: &mut Vec<Job>, (steps_max, began): (usize, Instant), answers: Answers, mut results: Results) {
    let (mut answers, mut left) = (answers.into_iter(), Vec::new());
    for job in jobs.drain(..) {
        let response = match job.request.plain {
            Some(_) => results.next_plain().map(Response::of_plain),
            None => replies(&job, answers.by_ref().take(job.request.steps.len().min(steps_max)), &mut results),
        };
        let Some(mut response) = response else {
            left.push(job);
            continue;
        };
        response.timing.waiting_ns = (began - job.waits_since).as_nanos() as u64;
        job.respond(response);
    }
    jobs.append(&mut left);
}

/// The replies to a job's steps, up to the first that has no result. It uses up all of the job's answers and results.
fn replies(
    job: &Job,
    answers: impl ExactSizeIterator<Item = Result<Answer, Box<commands::Error>>>,
    results: &mut Results,
) -> Option<Response> {
    let (request, mut response, mut has_ended) = (&job.request, job.draft(answers.len()), false);
    for answer in answers {
        let reply = match answer {
            Ok(answer) => results.next().map(|result| match result {
                Ok(outcome) => Ok((answer, outcome.sum.or(Some(outcome.changed.into())))),
                Err(error) if is_failed_condition(&error) => Ok((answer, None)),
                Err(error) => Err(Error::from(error)),
            }),
            Err(error) => Some(Err((*error).into())),
        };
        // A failure concerns the caller, and so has refused the later writes too.
        has_ended |= reply.is_none() || response.failure.is_some();
        match reply.filter(|_| !has_ended) {
            Some(Ok((answer, result))) => {
                answer.write(result, &mut Writer::new(&mut response.replies, request.version));
                response.end_step(Outcome::Reply, None);
            }
            Some(Err(error)) => response.fail(request, &error),
            None => {}
        }
    }
    (!response.ended.is_empty() || response.failure.is_some()).then_some(response)
}

#[cfg(test)]
mod tests {
    use state::{ids::Store, outcome::Rejection};

    use super::*;

    /// The revision that each plain write is told, of a command that has ended at revision 9. A result without one is a refusal.
    fn told(revisions: &[Option<u64>], writes: usize) -> Vec<Option<u64>> {
        let refused =
            service::Error::Refused { rejection: Rejection::KeyExists, store: Store::Values, revision: Some(9) };
        let result = |revision: &Option<u64>| {
            revision.map(|revision| WriteOutcome { revision, sum: None, changed: true }).ok_or(refused.clone())
        };
        let written = Written { revision: 9, results: revisions.iter().map(result).collect(), ..Written::default() };
        let mut results = Results::new(written, writes);
        let revision = |_| match results.next_plain()? {
            Ok(written) => Some(written.revision),
            Err(WriteError { error: service::Error::Refused { revision, .. }, .. }) => revision,
            Err(other) => panic!("{other:?}"),
        };
        (0..writes).map(revision).collect()
    }

    #[test]
    fn a_refusal_never_names_the_revision_of_a_later_write() {
        assert_eq!(told(&[None, Some(8), None, Some(9)], 4), [None, Some(8), Some(8), Some(9)]);
        assert_eq!(told(&[None, None], 2), [Some(9), Some(9)]);
        assert_eq!(told(&[None], 2), [None, None], "the second write has evicted keys");
    }
}
