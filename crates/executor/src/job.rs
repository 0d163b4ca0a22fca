//! A request in a queue, and the task that waits for its response.
//!
//! The submitter must answer its client in time, and must say truthfully whether the request may have taken effect. So the
//! worker *claims* a job before its writes leave the node or enter the log, and a submitter that gives up *withdraws* it.
//! Only one of the two succeeds.

use std::{
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicU8, Ordering},
    },
};

use commands::delete_time;
use consensus::stall;
use service::{admission::callers::KnownCaller, ledger::Pool};
use state::{
    bounds::DELETE_KEYS_MAX,
    ids::{ScopeId, Store},
};
use timing::WAY_BACK;
use tokio::{
    sync::oneshot,
    time::{Instant, timeout_at},
};

use crate::{
    error::Error,
    request::{Failure, Request, Response, Timing},
};

const WAITING: u8 = 0;
const CLAIMED: u8 = 1;
const WITHDRAWN: u8 = 2;

/// The scope and the store of a queue.
pub(crate) type QueueId = (ScopeId, Store);

/// A request that waits for its batch.
pub(crate) struct Job {
    pub(crate) request: Request,
    pub(crate) caller: Arc<KnownCaller>,
    pub(crate) deadline: Instant,
    pub(crate) origin: Origin,
    /// When the job was queued, plus the time that its batches have waited for a view.
    pub(crate) waits_since: Instant,
    state: Arc<AtomicU8>,
    response: oneshot::Sender<Response>,
}

/// Where a job came from.
#[derive(Clone)]
pub(crate) enum Origin {
    /// A connection to this node.
    Connection,
    /// Another node.
    Follower {
        /// Bounds the large replies of all jobs in the node's message.
        replies: Arc<Pool>,
        /// How far that node's wall clock is ahead of this node's, in milliseconds.
        clock_skew_ms: i64,
    },
}

impl Origin {
    pub(crate) fn clock_skew_ms(&self) -> i64 {
        match self {
            Self::Connection => 0,
            Self::Follower { clock_skew_ms, .. } => *clock_skew_ms,
        }
    }
}

/// Waits for the response to a job.
pub(crate) struct Submitter {
    store: Store,
    until: Instant,
    state: Arc<AtomicU8>,
    response: oneshot::Receiver<Response>,
}

impl Job {
    pub(crate) fn new(
        request: Request,
        caller: Arc<KnownCaller>,
        deadline: Instant,
        origin: Origin,
    ) -> (Self, Submitter) {
        let ((sender, receiver), state) = (oneshot::channel(), Arc::new(AtomicU8::new(WAITING)));
        let job = Self {
            request,
            caller,
            deadline,
            origin,
            waits_since: Instant::now(),
            state: state.clone(),
            response: sender,
        };
        let submitter = Submitter { store: job.request.store, until: job.latest_response(), state, response: receiver };
        (job, submitter)
    }

    pub(crate) fn queue_id(&self) -> QueueId {
        (self.caller.scope(), self.request.store)
    }

    /// The latest time at which the leader decides the job. A delete of many keys gets its extra time twice: once to
    /// run and once to commit.
    pub(crate) fn latest_response(&self) -> Instant {
        let usual = self.deadline + self.request.commit_time;
        if self.request.has_extra_time { usual + 2 * delete_time(DELETE_KEYS_MAX) } else { usual }
    }

    /// Whether both jobs can be in one batch. A batch is one command of one API key, and all its jobs wait equally long.
    pub(crate) fn may_share_batch(&self, other: &Self) -> bool {
        !self.request.has_extra_time && other.may_join(&self.caller)
    }

    /// Whether the job can be in a batch of this caller that has the usual time.
    pub(crate) fn may_join(&self, caller: &KnownCaller) -> bool {
        self.caller.hash == caller.hash && !self.request.has_extra_time
    }

    pub(crate) fn is_withdrawn(&self) -> bool {
        self.state.load(Ordering::Acquire) == WITHDRAWN
    }

    /// Announces that the job may take effect from now on. Returns false if it was withdrawn, and must not.
    pub(crate) fn claim(&self) -> bool {
        change(&self.state, WAITING, CLAIMED)
    }

    /// Takes a claim back, once it is certain that the job had no effect.
    pub(crate) fn release(&self) {
        change(&self.state, CLAIMED, WAITING);
    }

    pub(crate) fn respond(self, response: Response) {
        // Sending fails only if the submitter has given up.
        drop(self.response.send(response));
    }
}

impl Submitter {
    /// `extend` moves a deadline past a stall of a store.
    pub(crate) async fn response(self, extend: impl Fn(Store, Instant) -> Instant) -> Response {
        let Self { store, until, state, response } = self;
        let mut response = pin!(response);
        let failure =
            |state| if change(state, WAITING, WITHDRAWN) { Failure::Overloaded } else { Failure::OutcomeUnknown };
        match stall::within(until + WAY_BACK, |at| extend(store, at), &mut response).await {
            Some(response) => response.unwrap_or_else(|_| Response::of(failure(&state))),
            None if failure(&state) == Failure::Overloaded => Response {
                timing: Timing { waiting_ns: u64::MAX, ..Timing::default() },
                ..Response::of(Failure::Overloaded)
            },
            None => match timeout_at(Instant::now() + WAY_BACK, response).await {
                Ok(Ok(response)) => response,
                Ok(Err(_)) | Err(_) => Response::of(failure(&state)),
            },
        }
    }
}

/// Gives each job the same error.
pub(crate) fn fail_all(jobs: Vec<Job>, error: &Error) {
    for job in jobs {
        let response = Response::failed(&job.request, error);
        job.respond(response);
    }
}

fn change(state: &AtomicU8, from: u8, to: u8) -> bool {
    state.compare_exchange(from, to, Ordering::AcqRel, Ordering::Acquire).is_ok()
}
