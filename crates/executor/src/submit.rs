//! Takes requests from this node's connections and from other nodes, and starts the workers of their queues.

use std::{sync::Arc, time::Duration};

use futures_util::future::join_all;
use service::{
    admission::callers::KnownCaller,
    ledger::{Pool, Resource},
};
use tokio::time::Instant;

use crate::{
    Executor,
    error::Error,
    forward::{Message, Trailer},
    job::{Job, Origin},
    request::{Request, Response},
    worker::Worker,
};

/// The most bytes of large replies in the response to one message. With the small replies they fit a peer's message.
const REPLIES_BYTES_MAX: usize = 64 << 20;
/// Wall clocks that differ by less than this count as equal. The measured difference includes the message's transit time,
/// which must not make `TIME` jump between the scripts of different nodes.
const CLOCK_SKEW_MIN_MS: u64 = 100;

impl Executor {
    /// Executes the first steps of a request, or all of them. The caller submits the others again.
    pub async fn execute(self: &Arc<Self>, request: Request, caller: Arc<KnownCaller>, deadline: Instant) -> Response {
        let (job, submitter) = Job::new(request, caller, deadline, Origin::Connection);
        if let Some(id) = self.queues.push([job]) {
            tokio::spawn(Worker::new(self.clone(), id).run());
        }
        let response = submitter.response(|store, at| self.service.extend(store, at)).await;
        fair::edit_lap(|lap| lap.explain_idle(response.timing.running_ns, response.timing.waiting_ns));
        response
    }

    /// Executes the requests of another node.
    pub async fn receive(
        self: &Arc<Self>,
        Message { caller, mut requests }: Message,
        trailer: Option<Trailer>,
    ) -> Vec<Response> {
        let sent_unix_ms = trailer.as_ref().map(|trailer| trailer.sent_unix_ms);
        for ((request, _), progress) in requests.iter_mut().zip(trailer.into_iter().flat_map(|it| it.progress)) {
            request.progress = progress;
        }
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
        let (jobs, submitters): (Vec<_>, Vec<_>) = requests.into_iter().map(job).unzip();
        if let Some(id) = self.queues.push(jobs) {
            // A batch may wait for the disk, which must not delay the threads that answer peers.
            self.threads.spawn(Worker::new(self.clone(), id).run());
        }
        join_all(submitters.into_iter().map(|submitter| submitter.response(|store, at| self.service.extend(store, at))))
            .await
    }
}
