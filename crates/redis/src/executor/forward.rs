//! Sends a follower's jobs to the store's leader, and receives them there.
//!
//! A message has the jobs of one API key and one store, so that no tenant waits for another tenant's script. A job is
//! reported as not executed only if the leader says so, or if the message certainly did not arrive. Otherwise its
//! outcome is unknown, and it never runs again.

use std::{sync::Arc, time::Duration};

use consensus::transport::wire::WireError;
use futures_util::{FutureExt, future::BoxFuture, future::join_all};
use node::peer_service::Executor;
use peer::message::{Ask, Opaque, Told};
use serde::{Deserialize, Serialize};
use service::admission::in_flight::{Pool, Resource};
use state::ids::ApiKeyHash;
use tokio::time::Instant;

use super::{
    Failure, Request, Response, Step,
    job::{Job, Origin, WAY_BACK},
};
use crate::{Redis, errors::Error, pubsub::Question};

/// The most steps in one message, unless its last request has more.
pub(super) const STEPS_MAX: usize = 512;
/// The most bytes of large replies in the response to one message. With the small replies they fit a peer's message.
const REPLIES_BYTES_MAX: usize = 64 << 20;
/// The most bytes of a request that is forwarded. Each call of a script carries the script's source, so a short
/// transaction can be a request of gigabytes.
const REQUEST_BYTES_MAX: usize = 4 << 20;
/// Wall clocks that differ by less than this count as equal. The measured difference includes the message's transit time,
/// which must not make `TIME` jump between the scripts of different nodes.
const CLOCK_SKEW_MIN_MS: u64 = 100;

/// A message from another node's Redis front end. The order of the variants is the format.
#[derive(Serialize, Deserialize)]
pub(crate) enum PeerMessage {
    /// Requests for the leader to execute. The sender's wall clock follows the message, in milliseconds since the Unix
    /// epoch. Releases up to feature level 6 omit and ignore that trailer.
    Execute(Message),
    /// A question about this node's subscribers.
    Census(Question),
}

impl PeerMessage {
    pub(crate) fn encode(&self) -> Opaque {
        Opaque(encode(self))
    }
}

/// The message to the leader. The order of its fields is the format.
#[derive(Serialize, Deserialize)]
pub(crate) struct Message {
    /// The hash of the caller's API key; `None` for the root key.
    caller: Option<ApiKeyHash>,
    /// Each request, with the milliseconds until its deadline.
    requests: Vec<(Request, u64)>,
}

/// Whether the job is small enough for a message. A larger one runs on the node that received it.
pub(super) fn may_send(job: &Job) -> bool {
    job.request.steps.iter().map(Step::bytes).sum::<usize>() <= REQUEST_BYTES_MAX
}

/// Sends jobs to the leader at `address`, and gives each its response.
pub(super) async fn send(redis: &Redis, address: &str, jobs: Vec<Job>) {
    let (jobs, bounced): (Vec<_>, Vec<_>) = jobs.into_iter().partition(|job| matches!(job.origin, Origin::Connection));
    // The node that forwarded a job finds the new leader itself.
    super::fail_all(bounced, &service::Error::NoLeader.into());
    let jobs: Vec<Job> = jobs.into_iter().filter(Job::claim).collect();
    let (Some(first), Some(until)) = (jobs.first(), jobs.iter().map(Job::latest_response).max()) else { return };
    let now = Instant::now();
    let wait_ms = |job: &Job| u64::try_from(job.deadline.duration_since(now).as_millis()).unwrap_or(u64::MAX);
    let message = Message {
        caller: (!first.caller.is_root()).then_some(first.caller.hash),
        requests: jobs.iter().map(|job| (job.request.clone(), wait_ms(job))).collect(),
    };
    let message = Opaque(encode(&(PeerMessage::Execute(message), redis.service.env.unix_ms())));
    let (ask, wait_max) = (Ask::Execute(message), until.duration_since(now) + 2 * WAY_BACK);
    let failure = match redis.service.peer_service().peers().ask(address, &ask, wait_max).await {
        Ok(Told::Executed(Opaque(bytes))) => match postcard::from_bytes::<Vec<Response>>(&bytes) {
            Ok(responses) if responses.len() == jobs.len() => {
                return jobs.into_iter().zip(responses).for_each(|(job, response)| respond(redis, job, response));
            }
            Ok(_) | Err(_) => Failure::OutcomeUnknown,
        },
        Ok(Told::NotLeader(_)) | Err(WireError::Unreachable(_) | WireError::Refused(_)) => Failure::NoLeader,
        Ok(_) | Err(WireError::Broken(_)) => Failure::OutcomeUnknown,
    };
    jobs.into_iter().for_each(|job| job.respond(Response::of(failure)));
}

/// Passes the leader's response on. Its replies are dropped if the tenant has too many unread replies on this node.
fn respond(redis: &Redis, job: Job, mut response: Response) {
    match redis.reserve_reply(job.caller.scope_in_flight(), response.replies.len()) {
        Ok(reserved) => response.reserved.extend(reserved),
        Err(_) => response = Response::of(Failure::OutcomeUnknown),
    }
    job.respond(response);
}

impl Redis {
    async fn receive(
        self: &Arc<Self>,
        Message { caller, requests }: Message,
        sent_unix_ms: Option<u64>,
    ) -> Vec<Response> {
        let callers = &self.service.callers;
        let caller = match caller.map_or_else(|| Ok(callers.root()), |hash| callers.forwarded(hash)) {
            Ok(caller) => caller,
            Err(error) => {
                let error = Error::from(error);
                return requests.iter().map(|(request, _)| Response::failed(request, &error)).collect();
            }
        };
        let skew_ms = sent_unix_ms.and_then(|sent_ms| sent_ms.checked_signed_diff(self.service.env.unix_ms()));
        let clock_skew_ms = skew_ms.filter(|skew_ms| skew_ms.unsigned_abs() >= CLOCK_SKEW_MIN_MS).unwrap_or(0);
        let replies = Pool::new(Resource::AnswerBytes, REPLIES_BYTES_MAX, 0);
        let (now, origin) = (Instant::now(), Origin::Follower { replies, clock_skew_ms });
        let job = |(request, ms)| Job::new(request, caller.clone(), now + Duration::from_millis(ms), origin.clone());
        let (jobs, waiters): (Vec<_>, Vec<_>) = requests.into_iter().map(job).unzip();
        if let Some(worker) = self.enqueue(jobs) {
            // A turn may wait for the disk, which must not delay the threads that answer peers.
            self.threads.spawn(worker.run());
        }
        join_all(waiters.into_iter().map(|waiter| waiter.response())).await
    }
}

impl Executor for Redis {
    fn execute(self: Arc<Self>, requests: Vec<u8>) -> BoxFuture<'static, Option<Vec<u8>>> {
        async move {
            let (message, trailer) = postcard::take_from_bytes(&requests).ok()?;
            let sent_unix_ms = postcard::from_bytes(trailer).ok();
            drop(requests);
            Some(match message {
                PeerMessage::Execute(message) => encode(&self.receive(message, sent_unix_ms).await),
                PeerMessage::Census(question) => encode(&question.answer(&self).await),
            })
        }
        .boxed()
    }
}

fn encode(message: &impl Serialize) -> Vec<u8> {
    postcard::to_stdvec(message).expect("a message is plain data: encoding cannot fail")
}
