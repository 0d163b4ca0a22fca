//! A request in a queue, and the task that waits for its response.
//!
//! The submitter must answer its client in time, and must say truthfully whether the request may have taken effect. So the
//! worker *claims* a job before its writes leave the node or enter the log, and a submitter that gives up *withdraws* it.
//! Only one of the two succeeds.

use std::{
    mem,
    sync::{
        Arc,
        atomic::{AtomicU8, AtomicU32, AtomicU64, Ordering},
    },
    time::Duration,
};

use commands::delete_time;
use consensus::deadline::{self, Delay};
use service::{admission::callers::KnownCaller, ledger::Pool};
use state::{
    bounds::DELETE_KEYS_MAX,
    ids::{ScopeId, Store},
};
use timing::{REQUEST_TIME_MAX, STALL_DELAY_MAX, WAY_BACK};
use tokio::{
    sync::oneshot,
    time::{Instant, timeout_at},
};

use crate::{
    error::Error,
    request::{Failure, Request, Response},
    summons::Muster,
};

const WAITING: u8 = 0;
const CLAIMED: u8 = 1;
const WITHDRAWN: u8 = 2;

/// The delay of a job whose worker has not begun.
const DELAY_UNKNOWN: u32 = u32::MAX;

/// What a job and its submitter share.
#[derive(Default)]
pub(crate) struct State {
    stage: AtomicU8,
    /// How long the job's new worker has waited for a thread.
    delay_ms: AtomicU32,
    /// The term of the leader to which the job was forwarded, or 0.
    forwarded_in: AtomicU64,
}

/// Where an attempt is that has no response yet.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Whereabouts {
    /// It can still be withdrawn.
    Queued,
    /// It has left the node, or entered the log.
    Sent,
    /// It was forwarded to a leader that has been replaced since. That node may still answer.
    Stranded,
}

impl State {
    /// `term` is that of the store's leader, if one is known.
    pub(crate) fn whereabouts(&self, term: Option<u64>) -> Whereabouts {
        match self.forwarded_in.load(Ordering::Acquire) {
            _ if self.stage.load(Ordering::Acquire) == WAITING => Whereabouts::Queued,
            forwarded_in @ 1.. if term.is_some_and(|term| term != forwarded_in) => Whereabouts::Stranded,
            _ => Whereabouts::Sent,
        }
    }
}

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
    /// The clients that were summoned together with its own.
    pub(crate) muster: Option<Muster>,
    renewed_at: Instant,
    state: Arc<State>,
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
    pub(crate) store: Store,
    until: Instant,
    /// How much longer it waits for a job that is claimed.
    claimed_wait_max: Duration,
    pub(crate) state: Arc<State>,
    response: oneshot::Receiver<Response>,
}

impl Job {
    pub(crate) fn new(
        request: Request,
        caller: Arc<KnownCaller>,
        deadline: Instant,
        origin: Origin,
    ) -> (Self, Submitter) {
        let ((sender, receiver), state, now) = (oneshot::channel(), Arc::<State>::default(), Instant::now());
        // Without its tenant's patience, a job must begin by its deadline. Only its commit may take longer.
        let claimed_time = if request.is_patient { Duration::ZERO } else { request.commit_time };
        let job = Self {
            request,
            caller,
            deadline,
            origin,
            waits_since: now,
            muster: None,
            renewed_at: now,
            state: state.clone(),
            response: sender,
        };
        let submitter = Submitter {
            store: job.request.store,
            until: job.latest_response() - claimed_time,
            claimed_wait_max: claimed_time + WAY_BACK,
            state,
            response: receiver,
        };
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

    /// Moves the deadline as [`Submitter::allow_delay`] has asked, now that the worker has begun.
    pub(crate) fn end_delay(&mut self) {
        if self.state.delay_ms.load(Ordering::Acquire) == DELAY_UNKNOWN {
            let delay_ms = self.waits_since.elapsed().min(STALL_DELAY_MAX).as_millis() as u32;
            self.deadline = Delay::Thread(Duration::from_millis(delay_ms.into())).apply(self.deadline);
            self.state.delay_ms.store(delay_ms, Ordering::Release);
        }
    }

    /// Moves a patient job's deadline by the time that it has waited for other commits, and takes that from its commit time. If it were
    /// refused as late, its repeat would be last in the queue, and late again.
    pub(crate) fn renew(&mut self, now: Instant) {
        if self.request.is_patient {
            let spare = self.request.commit_time.saturating_sub(REQUEST_TIME_MAX);
            let waited = spare.min(now - mem::replace(&mut self.renewed_at, now));
            self.deadline = Delay::Queue(waited).apply(self.deadline);
            self.request.commit_time -= waited;
        }
    }

    /// Notes the term of the leader to which the job is sent.
    pub(crate) fn note_forwarded(&self, term: u64) {
        self.state.forwarded_in.store(term, Ordering::Release);
    }

    pub(crate) fn is_withdrawn(&self) -> bool {
        self.state.stage.load(Ordering::Acquire) == WITHDRAWN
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
    /// Does not count the time until the job's new worker begins, and leaves it to the worker to give a commit up. A worker without
    /// other jobs is late only if it waits for the submitter's own thread, so an error would come no sooner than the reply.
    pub(crate) fn allow_delay(&mut self) {
        self.claimed_wait_max += STALL_DELAY_MAX;
        self.state.delay_ms.store(DELAY_UNKNOWN, Ordering::Release);
    }

    /// Returns `None` if the job is withdrawn, because it has not begun in time. `extend` moves a deadline past a stall of the store. It is
    /// safe to cancel.
    pub(crate) async fn response(&mut self, extend: impl Fn(Instant) -> Instant) -> Option<Response> {
        let delayed = |at: Instant| match self.state.delay_ms.load(Ordering::Acquire) {
            DELAY_UNKNOWN => Delay::Thread((Instant::now() + WAY_BACK).duration_since(at)).apply(at),
            delay_ms => extend(Delay::Thread(Duration::from_millis(delay_ms.into())).apply(at)),
        };
        let response = match deadline::within(self.until + WAY_BACK, delayed, &mut self.response).await {
            None if !self.withdraw() => {
                timeout_at(Instant::now() + self.claimed_wait_max, &mut self.response).await.ok()
            }
            response => response,
        };
        response.and_then(Result::ok).or_else(|| (!self.withdraw()).then(|| Response::of(Failure::OutcomeUnknown)))
    }

    /// Returns false if the job may have taken effect.
    pub(crate) fn withdraw(&self) -> bool {
        change(&self.state, WAITING, WITHDRAWN) || self.state.stage.load(Ordering::Acquire) == WITHDRAWN
    }
}

/// Gives each job the same error.
pub(crate) fn fail_all(jobs: Vec<Job>, error: &Error) {
    for job in jobs {
        let response = Response::failed(&job.request, error);
        job.respond(response);
    }
}

fn change(state: &State, from: u8, to: u8) -> bool {
    state.stage.compare_exchange(from, to, Ordering::AcqRel, Ordering::Acquire).is_ok()
}
