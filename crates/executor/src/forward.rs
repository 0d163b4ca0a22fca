//! Sends a follower's jobs to the store's leader.
//!
//! A message has the jobs of one API key and one store, so that no tenant waits for another tenant's script. A job is
//! reported as not executed only if the leader says so, or if the message certainly did not arrive. Otherwise its
//! outcome is unknown, and only [`Executor::submit`] may repeat it.
//!
//! A reply that is committed must reach its client. So the leader commits no step whose reply is larger than the memory that this node has
//! reserved for it. It names the size instead, and the next attempt reserves that first.

use std::sync::Arc;

use commands::{Outcome, Part, Step};
use consensus::{deadline, transport::wire::WireError};
use peer::message::{Ask, Opaque, Told};
use service::ledger::Reservation;
use timing::{STALL_DELAY_MAX, WAY_BACK};
use tokio::time::Instant;

use crate::{
    Executor, SMALL_REPLY_BYTES,
    job::{Job, Origin, fail_all},
    request::{Ended, Failure, Response},
    reserve_reply, wire,
};

/// The most steps in one message, unless its last request has more.
pub(crate) const STEPS_MAX: usize = 512;
/// The most messages that one queue has on their way to the leader. Further jobs wait, and share the next message.
pub(crate) const IN_FLIGHT_MAX: usize = 4;
/// The most bytes of a request that is forwarded. That includes the texts of its scripts.
const REQUEST_BYTES_MAX: usize = 4 << 20;

/// Whether the job goes to the leader. One that is too large for a message runs on the node that received it. So does a transaction
/// that may record a job whose pop the leader does not know. A large write does so unless it may need the grace beyond the quota,
/// because the log forwards it without delaying small ones. The log also forwards all plain writes.
pub(crate) fn may_send(executor: &Executor, job @ Job { request, caller, .. }: &Job) -> bool {
    let (service, is_transaction) =
        (&executor.service, request.steps.iter().all(|step| matches!(step, Step::Exec { .. })));
    request.plain.is_none()
        && request.message_bytes() <= REQUEST_BYTES_MAX
        && !(is_transaction && service.needs_own_credit(caller, request.store, request.bytes()))
        && (!job.is_large_write() || service.is_near_quota(&caller.caller, request.store, request.bytes()))
}

/// Sends jobs to the leader at `address`, and gives each its response.
pub(crate) async fn send(executor: &Executor, address: &str, jobs: Vec<Job>) {
    let (jobs, bounced): (Vec<_>, Vec<_>) = jobs.into_iter().partition(|job| matches!(job.origin, Origin::Connection));
    // The node that forwarded a job finds the new leader itself.
    fail_all(bounced, &service::Error::NoLeader.into());
    let (now, service) = (Instant::now(), &executor.service);
    let (jobs, reserved): (Vec<_>, Vec<_>) = jobs.into_iter().filter_map(|job| prepare(executor, job, now)).unzip();
    let (Some(first), Some(until)) = (jobs.first(), jobs.iter().map(Job::latest_response).max()) else { return };
    let term = service.leader_term(first.request.store).unwrap_or(u64::MAX);
    jobs.iter().for_each(|job| job.note_forwarded(term));
    let wait_ms = |job: &Job| u64::try_from(job.deadline.duration_since(now).as_millis()).unwrap_or(u64::MAX);
    let caller = (!first.caller.is_root()).then_some(first.caller.hash);
    let mut requests: Vec<_> = jobs.iter().map(|job| (job.request.clone(), wait_ms(job))).collect();
    wire::visit_repeats(&mut requests, |source, _| source.text = Arc::default());
    let message = Opaque(wire::encode_requests(caller, requests, service.env.unix_ms()));
    let (ask, until) = (Ask::Execute(message), until + 2 * WAY_BACK);
    let told = service.peer_service().peers().ask(address, &ask, until.duration_since(now) + STALL_DELAY_MAX);
    let Some(told) = deadline::within(until, |at| service.extend(first.request.store, at), told).await else {
        return fail_all(jobs, &service::Error::OutcomeUnknown.into());
    };
    let failure = match told {
        Ok(Told::Executed(Opaque(bytes))) => {
            if let Some(responses) =
                wire::decode_responses(&bytes, &Vec::from_iter(jobs.iter().map(|job| &job.request)))
            {
                let answered = jobs.into_iter().zip(reserved).zip(responses);
                return answered
                    .for_each(|((job, reserved), response)| respond(executor, (job, term), reserved, response));
            }
            Failure::OutcomeUnknown
        }
        Ok(Told::NotLeader(_)) | Err(WireError::Unreachable(_) | WireError::Refused(_)) => Failure::NoLeader,
        Ok(_) | Err(WireError::Broken(_)) => Failure::OutcomeUnknown,
    };
    jobs.into_iter().for_each(|job| job.respond(Response::of(failure)));
}

/// Reserves the memory for a job's replies, and claims the job. Without that memory the job is refused.
fn prepare(executor: &Executor, mut job: Job, now: Instant) -> Option<(Job, Option<Reservation>)> {
    job.renew(now);
    match reserve_reply(&executor.service.in_flight.answer_bytes, job.caller.scope_in_flight(), job.request.reply_bytes)
    {
        Ok(reserved) => job.claim().then_some((job, reserved)),
        Err(error) => {
            fail_all(vec![job], &error);
            None
        }
    }
}

/// Passes the leader's response on, with the part of the reservation that it needs.
fn respond(executor: &Executor, (job, term): (Job, u64), reserved: Option<Reservation>, mut response: Response) {
    let bytes = response.replies.len();
    if let ([Step::Single(Part::Pop(..))], [Ended { outcome: Outcome::Reply, .. }]) =
        (&*job.request.steps, &*response.ended)
    {
        executor.service.note_forwarded_pop(&job.caller, job.request.store, term, bytes as u64);
    }
    if bytes > SMALL_REPLY_BYTES {
        let new = || Reservation::new(&executor.service.in_flight.answer_bytes, job.caller.scope_in_flight().cloned());
        let mut reserved = reserved.unwrap_or_else(new);
        // The replies are committed, so they are kept even if they do not fit.
        drop(reserved.resize(bytes));
        response.reserved.push(reserved);
    }
    job.respond(response);
}
