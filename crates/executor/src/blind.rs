//! Commits a batch whose steps are all *blind*: each is one write that reads nothing first, such as `SET`, `INCR` or `DEL` of one key.
//!
//! Such a batch needs no view and no transaction. The state machine decides each write on its own, and its result becomes the reply. So
//! the batch has no condition that another one could break, and never runs again.

use std::{sync::Arc, vec};

use commands::{Answer, Outcome, Sizes};
use resp::reply::Writer;
use service::{
    WriteRequest,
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
    job::{Job, fail_all},
    request::{Failure, Response},
};

/// For each step, how the result of its write becomes its reply, or why it has no write.
type Answers = Vec<Result<Answer, Box<commands::Error>>>;
type Results = vec::IntoIter<Result<WriteOutcome, service::Error>>;

/// Answers all jobs, which must be of one caller and one store.
pub(crate) async fn commit(executor: &Executor, mut jobs: Vec<Job>) {
    let mut caller = jobs[0].caller.clone();
    // After a refusal of the whole batch each job goes alone with one step, because a full disk still takes deletes.
    let mut steps_max = usize::MAX;
    while !jobs.is_empty() {
        let mut later = if steps_max == 1 { jobs.split_off(1) } else { Vec::new() };
        if let Err(error) = attempt(executor, &mut caller, &mut jobs, steps_max).await {
            let is_one_step = steps_max == 1 || matches!(&jobs[..], [job] if job.request.steps.len() == 1);
            if error.class() == Class::Refused && !is_one_step {
                steps_max = 1;
            } else {
                fail_all(std::mem::take(&mut jobs), &error);
            }
        }
        jobs.append(&mut later);
    }
}

/// Commits up to `steps_max` steps of each job. Leaves the jobs in the list that have no response yet, and so had no effect.
async fn attempt(
    executor: &Executor,
    caller: &mut Arc<KnownCaller>,
    jobs: &mut Vec<Job>,
    steps_max: usize,
) -> Result<(), Error> {
    let (service, store, now) = (&executor.service, jobs[0].request.store, Instant::now());
    service.callers.renew_with(caller, KeyExpiry::Checked)?;
    // A refusal tells more than an unknown outcome.
    let is_late = |job: &mut Job| {
        job.renew(now);
        now + COMMIT_TIME_MIN >= job.deadline && now + COMMIT_TIME_MIN >= service.extend(store, job.deadline)
    };
    jobs.extract_if(.., is_late).for_each(|job| job.respond(Response::of(Failure::Overloaded)));
    jobs.retain(Job::claim);
    let Some(deadline) = jobs.iter().map(Job::latest_response).max() else { return Ok(()) };
    let (writes, answers) =
        translate(caller, Sizes::of(&caller.caller.entity, service.bounds.value_bytes_max), jobs, steps_max);
    let request = WriteRequest { key_expiry: KeyExpiry::Checked, ..WriteRequest::new(caller, store, deadline) };
    let written = match writes.is_empty() {
        true => Ok(Vec::new()),
        false => service.write(request, writes, Mode::Independent(Eviction::Off)).await.map(|written| written.results),
    };
    let result = match written {
        Ok(results) => Ok(respond(jobs, steps_max, (answers, results.into_iter()), now)),
        Err(failed) if matches!(failed.error, service::Error::OutcomeUnknown) => {
            Ok(fail_all(std::mem::take(jobs), &failed.error.into()))
        }
        Err(failed) => Err(failed.error.into()),
    };
    jobs.iter().for_each(Job::release);
    result
}

fn translate(caller: &KnownCaller, sizes: Sizes, jobs: &[Job], steps_max: usize) -> (Arc<[Write]>, Answers) {
    let count = jobs.iter().map(|job| job.request.steps.len().min(steps_max)).sum();
    let (mut writes, mut answers, mut pace) =
        (Vec::with_capacity(count), Vec::with_capacity(count), fair::Pace::default());
    for Job { request, .. } in jobs {
        for (at, step) in request.steps.iter().take(steps_max).enumerate() {
            pace.count(step.bytes());
            let database = request.database_at(at);
            let admitted = caller.caller.entity.databases.admit(database).map_err(commands::Error::from);
            answers.push(admitted.and_then(|_| step.blind_write(database, sizes)).map_err(Box::new).map(
                |(write, answer)| {
                    writes.push(write);
                    answer
                },
            ));
        }
    }
    (writes.into(), answers)
}

/// Answers the jobs in order, as far as there are results. Those may [cover only the first writes](service::Written::results).
fn respond(jobs: &mut Vec<Job>, steps_max: usize, (answers, mut results): (Answers, Results), began: Instant) {
    let mut replies = answers
        .into_iter()
        .map_while(|answer| match answer {
            Ok(answer) => Some(match results.next()? {
                Ok(outcome) => Ok((answer, outcome.sum.or(Some(outcome.changed.into())))),
                Err(error) if is_failed_condition(&error) => Ok((answer, None)),
                Err(error) => Err(Error::from(error)),
            }),
            Err(error) => Some(Err((*error).into())),
        })
        .fuse()
        .peekable();
    let mut waiting = std::mem::take(jobs).into_iter();
    while replies.peek().is_some()
        && let Some(job) = waiting.next()
    {
        let (request, mut response) = (&job.request, Response::default());
        response.ended.reserve_exact(request.steps.len().min(steps_max));
        response.timing.waiting_ns = (began - job.waits_since).as_nanos() as u64;
        for reply in replies.by_ref().take(request.steps.len().min(steps_max)) {
            match reply {
                // Such a failure concerns the caller, and so has refused the later writes too.
                _ if response.failure.is_some() => {}
                Ok((answer, result)) => {
                    answer.write(result, &mut Writer::new(&mut response.replies, request.version));
                    response.end_step(Outcome::Reply, None);
                }
                Err(error) => response.fail(request, &error),
            }
        }
        job.respond(response);
    }
    jobs.extend(waiting);
}
