//! Takes requests from this node's connections and from other nodes, and starts the workers of their queues.

use std::{
    pin::pin,
    sync::{Arc, Weak},
    time::Duration,
};

use futures_util::future::join_all;
use node::peer_service::Forwarded;
use peer::message::{Ask, Opaque, Told};
use pubsub::{Counts, Question};
use service::ledger::{Pool, Resource};
use state::ids::{ApiKeyHash, Store};
use tokio::{
    sync::mpsc::UnboundedReceiver,
    time::{Instant, timeout_at},
};

use crate::{
    Executor, blind, chain,
    error::Error,
    job::{Job, Origin, Submitter},
    lists,
    mailbox::Whereabouts,
    request::{Failure, Request, Response, Timing},
    submit::{Attempt, Client},
    summons::Summons,
    wire::{self, Message},
    worker::{InFlight, Worker},
};

/// The most bytes of large replies in the response to one message. With the small replies they fit a peer's message.
const REPLIES_BYTES_MAX: usize = 64 << 20;
/// Wall clocks that differ by less than this count as equal. The measured difference includes the message's transit time,
/// which must not make `TIME` jump between the scripts of different nodes.
const CLOCK_SKEW_MIN_MS: u64 = 100;
/// How long the other nodes have to count their subscribers. A node that is later counts as having none.
const CENSUS_WAIT_MAX: Duration = Duration::from_millis(500);

/// Answers the messages of other nodes, while the executor exists.
pub(crate) async fn serve_peers(executor: Weak<Executor>, mut inbox: UnboundedReceiver<Forwarded>) {
    while let Some((bytes, way_back)) = inbox.recv().await {
        let executor = executor.upgrade();
        tokio::spawn(fair::untimed(async move {
            let message = executor.zip(wire::decode_message(&bytes));
            drop(bytes);
            // Sending fails only if the other node has given up.
            drop(way_back.send(match message {
                Some((executor, (Message::Execute(caller, requests), sent_unix_ms))) => {
                    Some(wire::encode_responses(&mut executor.receive(caller, requests, sent_unix_ms).await))
                }
                Some((executor, (Message::Census(question), _))) => {
                    Some(wire::encode(&question.answer(&executor.hubs).await))
                }
                Some((executor, (Message::Invalidate(message), _))) => {
                    Some(wire::encode(&executor.receive_invalidations(message)))
                }
                Some((executor, (Message::Subscriptions(announcement), _))) => {
                    Some(wire::encode(&executor.hubs.remote.receive(announcement)))
                }
                None => None,
            }));
        }));
    }
}

impl Executor {
    /// Queues a request, and waits for its response, which may cover only the first steps. A job that may have taken effect
    /// without a response returns its submitter too.
    ///
    /// A blind request of a tenant that sends one at a time is a batch by itself. Its client's task commits it, and it needs no worker.
    pub(crate) async fn execute<C: Client>(
        self: &Arc<Self>,
        (request, summons): (Request, Option<Summons>),
        client: &mut C,
        attempt: &Attempt,
    ) -> Result<(Response, Option<Submitter>), Error> {
        let (caller, store) = (client.caller()?.clone(), request.store);
        let is_lone = chain::is_lone(&caller) && self.service.executing_leader(store).is_none();
        let mailbox = client.context().next_mailbox.take().unwrap_or_default();
        let (mut job, mut submitter) = Job::new(request, caller, attempt.deadline, Origin::Connection, mailbox);
        let (id, mut is_awaited) = (job.queue_id(), true);
        if is_lone && job.is_blind() && self.queues.begin_alone(id) {
            let mut jobs = lists::with_room(1);
            jobs.push(job);
            let (_in_flight, committing) = (InFlight(self, id), pin!(blind::commit(self, jobs)));
            is_awaited = attempt.outlast(client, committing, || Whereabouts::Sent).await.is_some();
        } else {
            job.muster = summons.as_ref().and_then(Summons::muster);
            match self.queues.push([job]) {
                // The commands of a thousand tenants may all be read before the first one runs. The last must not miss their deadlines.
                Some(id) if is_lone => {
                    submitter.allow_delay();
                    tokio::spawn(Worker::prompt(self.clone(), id).run());
                }
                Some(id) => drop(tokio::spawn(Worker::new(self.clone(), id).run())),
                None => {}
            }
            drop(summons);
            drop(timeout_at(attempt.deadline, submitter.mailbox.closed()).await);
        }
        let mut response = submitter.mailbox.take();
        if response.is_none() && is_awaited {
            let whereabouts = || submitter.mailbox.whereabouts(self.service.leader_term(store));
            response =
                Box::pin(async { attempt.outlast(client, pin!(self.response(&submitter)), whereabouts).await }).await;
        }
        let (response, stranded) = match response {
            Some(response) => {
                client.context().used_mailbox = Some(submitter.mailbox);
                (response, None)
            }
            None if submitter.withdraw() => (self.withdrawn(store), None),
            None => (Response::of(Failure::OutcomeUnknown), Some(submitter)),
        };
        fair::edit_lap(|lap| lap.explain_idle(response.timing.running_ns, response.timing.waiting_ns));
        Ok((response, stranded))
    }

    /// Waits for the response to a job. It is safe to cancel.
    pub(crate) async fn response(&self, submitter: &Submitter) -> Response {
        let store = submitter.store;
        submitter.response(|at| self.service.extend(store, at)).await.unwrap_or_else(|| self.withdrawn(store))
    }

    /// The response to a job that has not begun in time. It may have waited for a commit that has no quorum.
    fn withdrawn(&self, store: Store) -> Response {
        let is_slow = self.service.has_quorum(store) || self.service.executing_leader(store).is_some();
        let timing = Timing { waiting_ns: u64::MAX, ..Timing::default() };
        Response { timing, ..Response::of(if is_slow { Failure::Overloaded } else { Failure::NoLeader }) }
    }

    /// The answers of all nodes to a question about their subscribers.
    pub async fn census(&self, question: &Question) -> Vec<Counts> {
        let (peers, mut answers) = (self.service.peer_service(), vec![question.answer(&self.hubs).await]);
        let ask = Ask::Execute(Opaque(wire::encode(&Message::Census(question.clone()))));
        answers.extend(peers.ask_others(&ask, CENSUS_WAIT_MAX).await.into_iter().filter_map(|told| match told {
            Told::Executed(Opaque(bytes)) => postcard::from_bytes::<Counts>(&bytes).ok(),
            _ => None,
        }));
        answers
    }

    /// Executes the requests of another node.
    async fn receive(
        self: &Arc<Self>,
        caller: Option<ApiKeyHash>,
        requests: Vec<(Request, u64)>,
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
        let job = |(request, ms)| {
            Job::new(request, caller.clone(), now + Duration::from_millis(ms), origin.clone(), Arc::default())
        };
        let (jobs, submitters): (Vec<_>, Vec<_>) = requests.into_iter().map(job).unzip();
        if let Some(id) = self.queues.push(jobs) {
            // A batch may wait for the disk, which must not delay the threads that answer peers.
            self.threads.spawn(Worker::new(self.clone(), id).serve());
        }
        join_all(submitters.iter().map(|submitter| self.response(submitter))).await
    }
}
