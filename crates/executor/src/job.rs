//! A request in a queue, and the task that waits for its response.

use std::{
    mem,
    sync::{Arc, atomic::Ordering},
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
use tokio::time::{Instant, timeout_at};

use crate::{
    error::Error,
    mailbox::{Mailbox, Sender},
    request::{Failure, Request, Response},
    summons::Muster,
};

/// A blind write of this size shares no batch with a transaction, which would copy it.
const LARGE_WRITE_BYTES: usize = 64 * 1024;

/// The delay of a job whose worker has not begun.
const DELAY_UNKNOWN: u32 = u32::MAX;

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
    sender: Sender,
}

/// What jobs are taken for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    Batch,
    Message,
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
    pub(crate) mailbox: Arc<Mailbox>,
}

impl Job {
    pub(crate) fn new(
        request: Request,
        caller: Arc<KnownCaller>,
        deadline: Instant,
        origin: Origin,
        mailbox: Arc<Mailbox>,
    ) -> (Self, Submitter) {
        let now = fair::now();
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
            sender: Sender::new(mailbox.clone()),
        };
        let submitter = Submitter {
            store: job.request.store,
            until: job.latest_response() - claimed_time,
            claimed_wait_max: claimed_time + WAY_BACK,
            mailbox,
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

    /// Whether the job can be in a [blind](crate::blind) batch.
    pub(crate) fn is_blind(&self) -> bool {
        let Request { is_blind, progress, is_observed, has_extra_time, .. } = self.request;
        is_blind && progress.is_none() && !is_observed && !has_extra_time
    }

    /// Whether the job is blind, and its last write is large. A connection gathers few commands after such a one.
    pub(crate) fn is_large_write(&self) -> bool {
        self.is_blind() && self.request.steps.last().is_some_and(|step| step.bytes() >= LARGE_WRITE_BYTES)
    }

    /// Whether the job can only be in a blind batch.
    pub(crate) fn is_apart(&self) -> bool {
        self.request.plain.is_some() || self.is_large_write()
    }

    /// How many commands of its kind are worth [gathering](crate::worker::gather) for one batch. Beyond that, the measured rate falls.
    pub(crate) fn worth_gathering(&self) -> usize {
        if self.request.plain.is_some() || (self.is_blind() && self.request.store == Store::Cache) { 24 } else { 64 }
    }

    /// Moves the deadline as [`Submitter::allow_delay`] has asked, now that the worker has begun.
    pub(crate) fn end_delay(&mut self) {
        if self.sender.mailbox().delay_ms.load(Ordering::Acquire) == DELAY_UNKNOWN {
            let delay_ms = (fair::now() - self.waits_since).min(STALL_DELAY_MAX).as_millis() as u32;
            self.deadline = Delay::Thread(Duration::from_millis(delay_ms.into())).apply(self.deadline);
            self.sender.mailbox().delay_ms.store(delay_ms, Ordering::Release);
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
        self.sender.mailbox().forwarded_in.store(term, Ordering::Release);
    }

    pub(crate) fn is_withdrawn(&self) -> bool {
        self.sender.mailbox().is_withdrawn()
    }

    /// Announces that the job may take effect from now on. Returns false if it was withdrawn, and must not.
    pub(crate) fn claim(&self) -> bool {
        self.sender.mailbox().claim()
    }

    /// Takes a claim back, once it is certain that the job had no effect.
    pub(crate) fn release(&self) {
        self.sender.mailbox().release();
    }

    /// An empty response, with room for the outcomes of so many steps.
    pub(crate) fn draft(&self, steps: usize) -> Response {
        let mut response = self.sender.draft();
        response.ended.reserve_exact(steps);
        response
    }

    pub(crate) fn respond(mut self, response: Response) {
        self.sender.close(Some(response));
    }
}

impl Submitter {
    /// Does not count the time until the job's new worker begins, and leaves it to the worker to give a commit up. A worker without
    /// other jobs is late only if it waits for the submitter's own thread, so an error would come no sooner than the reply.
    pub(crate) fn allow_delay(&mut self) {
        self.claimed_wait_max += STALL_DELAY_MAX;
        self.mailbox.delay_ms.store(DELAY_UNKNOWN, Ordering::Release);
    }

    /// Returns `None` if the job is withdrawn, because it has not begun in time. `extend` moves a deadline past a stall of the store. It is
    /// safe to cancel.
    pub(crate) async fn response(&self, extend: impl Fn(Instant) -> Instant) -> Option<Response> {
        let delayed = |at: Instant| match self.mailbox.delay_ms.load(Ordering::Acquire) {
            DELAY_UNKNOWN => Delay::Thread((Instant::now() + WAY_BACK).duration_since(at)).apply(at),
            delay_ms => extend(Delay::Thread(Duration::from_millis(delay_ms.into())).apply(at)),
        };
        if deadline::within(self.until + WAY_BACK, delayed, self.mailbox.closed()).await.is_none() && !self.withdraw() {
            drop(timeout_at(Instant::now() + self.claimed_wait_max, self.mailbox.closed()).await);
        }
        self.mailbox.take().or_else(|| (!self.withdraw()).then(|| Response::of(Failure::OutcomeUnknown)))
    }

    /// Returns false if the job may have taken effect.
    pub(crate) fn withdraw(&self) -> bool {
        self.mailbox.withdraw()
    }
}

/// Gives each job the same error.
pub(crate) fn fail_all(jobs: Vec<Job>, error: &Error) {
    for job in jobs {
        let response = Response::failed(&job.request, error);
        job.respond(response);
    }
}
