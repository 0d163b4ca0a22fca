//! The two ways in which a connection's writes reach the log, as [operations](Operation) that can be submitted.

use std::sync::Arc;

use commands::{Database, Part, Step, Views};
use service::{WriteRequest, Written};
use state::{
    command::{Atomic, Mode, Write},
    ids::{ScopeId, Store},
};
use timing::RETRY_PAUSE;
use tokio::time::Instant;

use crate::{
    Executor,
    deadlines::latest_attempt,
    error::Error,
    request::{Failure, Progress, Request, Response},
    submit::{Attempt, Attempted, Client, Operation, Patience, Safeguard},
};

/// Writes that read nothing first, and go straight into the log. With a receipt they are atomic, whatever their mode.
pub struct Writes<'a>(pub &'a Executor, pub Database, pub Arc<[Write]>, pub Mode);

impl<C: Client> Operation<C> for Writes<'_> {
    type Reply = Written;

    async fn attempt(&mut self, client: &mut C, attempt: &mut Attempt) -> Attempted<Written> {
        let (Self(executor, database, writes, mode), caller, store) = (self, client.caller()?, attempt.policy.store);
        caller.caller.entity.databases.admit(*database).map_err(commands::Error::from)?;
        let once = attempt.name(executor, caller.scope(), store);
        let mode = if once.is_some() { Mode::Atomic(Atomic { once, ..Atomic::default() }) } else { mode.clone() };
        let deadline = attempt.deadline + attempt.commit_time();
        // Writes that are submitted too late would have an unknown outcome.
        if Instant::now() + RETRY_PAUSE >= deadline {
            return Err(service::Error::Overloaded.into());
        }
        let request = WriteRequest::new(caller, store, deadline);
        let written = executor.service.write(request, writes.clone(), mode).await.map_err(|failed| failed.error);
        // The receipt has the refusal too, so no earlier attempt takes effect.
        attempt.is_in_doubt &= !matches!(written, Err(service::Error::Refused { .. }));
        Ok(Some(written?))
    }
}

/// Steps for the executor's queues. Each submission answers the first of those that are left, or all of them.
pub struct Steps<'a> {
    executor: &'a Arc<Executor>,
    all: Request,
    /// The request for the next steps.
    next: Request,
    answered: usize,
    /// The position of the connection's last message in the log of each store, or 0.
    pub published: [u64; 2],
    /// Whether the steps certainly change nothing.
    pub only_reads: bool,
    /// Whether a step has asked for another store than that of the selected database.
    pub has_changed_store: bool,
}

impl<'a> Steps<'a> {
    /// The steps of a request. If it has a progress, they are recorded under that idempotency key.
    pub fn new(executor: &'a Arc<Executor>, mut all: Request, patience: Patience, published: [u64; 2]) -> Self {
        // Messages alone go through the Cache's log, which waits for no disk, unless they need a receipt.
        let is_message = |step: &Step| matches!(step, Step::Single(Part::Publish(..)));
        if all.progress.is_none() && patience == Patience::None && all.steps.iter().all(is_message) {
            all.store = Store::Cache;
        }
        Self { executor, next: all.clone(), all, answered: 0, published, only_reads: false, has_changed_store: false }
    }

    /// Replaces the only step, as for the next attempt of a blocking pop.
    pub fn replace(&mut self, step: Step) {
        self.all.steps = Arc::new([step]);
        self.next.steps = self.all.steps.clone();
    }

    /// Changes the next request as a response without replies asks for.
    ///
    /// # Errors
    /// Its failure, if it asks for no such change.
    fn adjust(&mut self, response: &Response, attempt: &mut Attempt) -> Result<(), Error> {
        let has_own_name = matches!(attempt.safeguard, Safeguard::Receipt(_));
        match (response.failure.unwrap_or(Failure::OutcomeUnknown), response.exhausted) {
            (Failure::OtherStore, _)
                if Instant::now() + RETRY_PAUSE < latest_attempt(attempt.load, attempt.deadline) =>
            {
                // Only in the selected database does a receipt say that the step has left the store, which stops a lost attempt.
                if has_own_name && attempt.is_in_doubt && self.next.store != self.all.database.store() {
                    return Err(Error::Contended);
                }
                attempt.is_in_doubt &= !has_own_name;
                (self.next.store, self.has_changed_store) = (Views::other(self.next.store), true);
            }
            (Failure::NeedsTime, _) if !self.next.has_extra_time => self.next = self.next.clone().with_extra_time(),
            // An earlier process of this node has used a higher number.
            (Failure::RequestReused, _) if has_own_name => return Err(service::Error::Overloaded.into()),
            (_, Some(share)) => return Err(service::Error::Exhausted(share).into()),
            (failure, None) => return Err(failure.into()),
        }
        // The receipt of a lost attempt may have replies to all its steps.
        if !attempt.is_in_doubt {
            self.next.steps = self.next.steps[..1].into();
        }
        Ok(())
    }

    fn progress(&self, scope: ScopeId, attempt: &mut Attempt) -> Option<Progress> {
        if let Some(first) = self.all.progress {
            attempt.safeguard = Safeguard::IdempotencyKey;
            return Some(Progress { position: first.position + self.answered as u32, ..first });
        } else if self.only_reads {
            attempt.only_reads();
            return None;
        }
        // The receipt of a repeat stops the lost attempt, if that has not run yet.
        let once = attempt.name(self.executor, scope, self.next.store)?;
        Some(Progress { once, position: 0, records_reads: attempt.is_in_doubt })
    }
}

impl<C: Client> Operation<C> for Steps<'_> {
    /// At least one step has ended.
    type Reply = Response;

    async fn attempt(&mut self, client: &mut C, attempt: &mut Attempt) -> Attempted<Response> {
        let (executor, caller, store) = (self.executor, client.caller()?, self.next.store);
        if attempt.is_repeat {
            // The leader does not tell a request with a receipt that its tenant has moved.
            executor.check_caller(caller)?;
        }
        (attempt.policy.store, attempt.load) = (store, self.all.load);
        let request = Request {
            progress: self.progress(caller.scope(), attempt),
            commit_time: attempt.commit_time(),
            published_before: self.published[Views::other(store) as usize],
            ..self.next.clone()
        };
        let response = executor.execute(request, caller.clone(), attempt.deadline).await;
        self.published[store as usize] = response.published.unwrap_or(self.published[store as usize]);
        let done = response.ended.len();
        if done == 0 {
            self.adjust(&response, attempt)?;
            if response.failure == Some(Failure::NeedsTime) {
                client.send_replies().await;
                attempt.renew();
            }
            return Ok(None);
        }
        self.answered += done;
        if let Some(rest) = self.all.steps.get(self.answered..).filter(|rest| !rest.is_empty()) {
            // Whatever ended this request early may end the next one too, so that one is not much longer.
            self.next = Request { steps: rest[..rest.len().min(4 * done)].into(), ..self.all.clone() };
        }
        Ok(Some(response))
    }
}
