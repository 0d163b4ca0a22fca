//! Sends a follower's jobs to the store's leader.
//!
//! A message has the jobs of one API key and one store, so that no tenant waits for another tenant's script. A job is
//! reported as not executed only if the leader says so, or if the message certainly did not arrive. Otherwise its
//! outcome is unknown, and only [`Executor::submit`] may repeat it.

use commands::Step;
use consensus::{stall, transport::wire::WireError};
use peer::message::{Ask, Opaque, Told};
use timing::{STALL_DELAY_MAX, WAY_BACK};
use tokio::time::Instant;

use crate::{
    Executor,
    job::{Job, Origin, fail_all},
    request::{Failure, Response},
    wire,
};

/// The most steps in one message, unless its last request has more.
pub(crate) const STEPS_MAX: usize = 512;
/// The most bytes of a request that is forwarded. Each call of a script carries the script's source, so a short
/// transaction can be a request of gigabytes.
const REQUEST_BYTES_MAX: usize = 4 << 20;

/// Whether the job is small enough for a message. A larger one runs on the node that received it.
pub(crate) fn may_send(job: &Job) -> bool {
    job.request.steps.iter().map(Step::bytes).sum::<usize>() <= REQUEST_BYTES_MAX
}

/// Sends jobs to the leader at `address`, and gives each its response.
pub(crate) async fn send(executor: &Executor, address: &str, jobs: Vec<Job>) {
    let (jobs, bounced): (Vec<_>, Vec<_>) = jobs.into_iter().partition(|job| matches!(job.origin, Origin::Connection));
    // The node that forwarded a job finds the new leader itself.
    fail_all(bounced, &service::Error::NoLeader.into());
    let jobs: Vec<Job> = jobs.into_iter().filter(Job::claim).collect();
    let (Some(first), Some(until)) = (jobs.first(), jobs.iter().map(Job::latest_response).max()) else { return };
    let now = Instant::now();
    let wait_ms = |job: &Job| u64::try_from(job.deadline.duration_since(now).as_millis()).unwrap_or(u64::MAX);
    let caller = (!first.caller.is_root()).then_some(first.caller.hash);
    let requests = jobs.iter().map(|job| (job.request.clone(), wait_ms(job))).collect();
    let message = Opaque(wire::encode_requests(caller, requests, executor.service.env.unix_ms()));
    let (ask, until, service) = (Ask::Execute(message), until + 2 * WAY_BACK, &executor.service);
    let told = service.peer_service().peers().ask(address, &ask, until.duration_since(now) + STALL_DELAY_MAX);
    let Some(told) = stall::within(until, |at| service.extend(first.request.store, at), told).await else {
        return fail_all(jobs, &service::Error::OutcomeUnknown.into());
    };
    let failure = match told {
        Ok(Told::Executed(Opaque(bytes))) => {
            if let Some(responses) =
                wire::decode_responses(&bytes, &Vec::from_iter(jobs.iter().map(|job| &job.request)))
            {
                return jobs.into_iter().zip(responses).for_each(|(job, response)| respond(executor, job, response));
            }
            Failure::OutcomeUnknown
        }
        Ok(Told::NotLeader(_)) | Err(WireError::Unreachable(_) | WireError::Refused(_)) => Failure::NoLeader,
        Ok(_) | Err(WireError::Broken(_)) => Failure::OutcomeUnknown,
    };
    jobs.into_iter().for_each(|job| job.respond(Response::of(failure)));
}

/// Passes the leader's response on. Its replies are dropped if the tenant has too many unread replies on this node.
fn respond(executor: &Executor, job: Job, mut response: Response) {
    match crate::reserve_reply(
        &executor.service.in_flight.answer_bytes,
        job.caller.scope_in_flight(),
        response.replies.len(),
    ) {
        Ok(reserved) => response.reserved.extend(reserved),
        Err(_) => response = Response::of(Failure::OutcomeUnknown),
    }
    job.respond(response);
}
