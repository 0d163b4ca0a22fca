//! Sends a follower's jobs to the store's leader.
//!
//! A message has the jobs of one API key and one store, so that no tenant waits for another tenant's script. A job is
//! reported as not executed only if the leader says so, or if the message certainly did not arrive. Otherwise its
//! outcome is unknown, and it never runs again.

use commands::Step;
use consensus::{stall, transport::wire::WireError};
use peer::message::{Ask, Opaque, Told};
use serde::{Deserialize, Serialize};
use state::ids::{ApiKeyHash, Store};
use tokio::time::Instant;

use crate::{
    Executor,
    job::{Job, Origin, WAY_BACK, fail_all},
    request::{Failure, Progress, Request, Response, Timing},
};

/// The most steps in one message, unless its last request has more.
pub(crate) const STEPS_MAX: usize = 512;
/// The most bytes of a request that is forwarded. Each call of a script carries the script's source, so a short
/// transaction can be a request of gigabytes.
const REQUEST_BYTES_MAX: usize = 4 << 20;

/// A message from another node's Redis front end. The order of the variants is the format.
#[derive(Serialize, Deserialize)]
pub enum PeerMessage<Q> {
    /// Requests for the leader to execute. A [`Trailer`] follows the message.
    Execute(Message),
    /// A question about this node's subscribers.
    Census(Q),
}

/// What follows [`PeerMessage::Execute`]. Releases up to feature level 6 omit and ignore it, and no request has a progress
/// while one of them runs. The order of the fields is the format.
#[derive(Serialize, Deserialize)]
pub struct Trailer {
    /// The sender's wall clock, in milliseconds since the Unix epoch.
    pub(crate) sent_unix_ms: u64,
    /// The [`Request::progress`] of each request.
    pub(crate) progress: Vec<Option<Progress>>,
}

/// The message to the leader. The order of its fields is the format.
#[derive(Serialize, Deserialize)]
pub struct Message {
    /// The hash of the caller's API key; `None` for the root key.
    pub(crate) caller: Option<ApiKeyHash>,
    /// Each request, with the milliseconds until its deadline.
    pub(crate) requests: Vec<(Request, u64)>,
}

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
    let message = Message {
        caller: (!first.caller.is_root()).then_some(first.caller.hash),
        requests: jobs.iter().map(|job| (job.request.clone(), wait_ms(job))).collect(),
    };
    let progress = jobs.iter().map(|job| job.request.progress).collect();
    let trailer = Trailer { sent_unix_ms: executor.service.env.unix_ms(), progress };
    let message = Opaque(encode(&(PeerMessage::<()>::Execute(message), trailer)));
    let (ask, until, service) = (Ask::Execute(message), until + 2 * WAY_BACK, &executor.service);
    let told = service.peer_service().peers().ask(address, &ask, until.duration_since(now) + stall::DELAY_MAX);
    let Some(told) = stall::within(until, |at| service.extend(first.request.store, at), told).await else {
        return fail_all(jobs, &service::Error::OutcomeUnknown.into());
    };
    let failure = match told {
        Ok(Told::Executed(Opaque(bytes))) => match decode_responses(&bytes) {
            Ok(responses) if responses.len() == jobs.len() => {
                return jobs.into_iter().zip(responses).for_each(|(job, response)| respond(executor, job, response));
            }
            Ok(_) | Err(_) => Failure::OutcomeUnknown,
        },
        Ok(Told::NotLeader(_)) | Err(WireError::Unreachable(_) | WireError::Refused(_)) => Failure::NoLeader,
        Ok(_) | Err(WireError::Broken(_)) => Failure::OutcomeUnknown,
    };
    jobs.into_iter().for_each(|job| job.respond(Response::of(failure)));
}

/// Passes the leader's response on. Its replies are dropped if the tenant has too many unread replies on this node.
fn respond(executor: &Executor, job: Job, mut response: Response) {
    match executor.reserve_reply(job.caller.scope_in_flight(), response.replies.len()) {
        Ok(reserved) => response.reserved.extend(reserved),
        Err(_) => response = Response::of(Failure::OutcomeUnknown),
    }
    job.respond(response);
}

/// Encodes a message to another node, or the response to one.
pub fn encode(message: &impl Serialize) -> Vec<u8> {
    postcard::to_stdvec(message).expect("a message is plain data: encoding cannot fail")
}

/// Encodes the responses to a message, their timings, and then the position and store of each that has flushed one.
pub fn encode_responses(responses: &[Response]) -> Vec<u8> {
    let mut bytes = encode(&(responses, Vec::from_iter(responses.iter().map(|response| response.timing))));
    bytes.extend(responses.iter().enumerate().filter_map(|(at, it)| Some(encode(&(at, it.flushed?)))).flatten());
    bytes
}

fn decode_responses(bytes: &[u8]) -> postcard::Result<Vec<Response>> {
    let (mut responses, rest) = postcard::take_from_bytes::<Vec<Response>>(bytes)?;
    let (timings, mut rest) = postcard::take_from_bytes::<Vec<Timing>>(rest).unwrap_or_default();
    responses.iter_mut().zip(timings).for_each(|(response, timing)| response.timing = timing);
    while let Ok(((at, store), later)) = postcard::take_from_bytes::<(usize, Store)>(rest)
        && let Some(response) = responses.get_mut(at)
    {
        (response.flushed, rest) = (Some(store), later);
    }
    Ok(responses)
}
