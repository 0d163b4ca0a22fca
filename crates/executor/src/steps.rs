//! The [operation](Operation) of commands that run in the executor's queues.

use std::{mem, sync::Arc};

use commands::{Load, Outcome, Part, Step, Views};
use consensus::deadline::Delay;
use state::ids::{ScopeId, Store};
use timing::RETRY_PAUSE;
use tokio::time::Instant;

use crate::{
    Executor,
    batch::REPLIES_BYTES_MAX,
    deadlines::latest_attempt,
    error::Error,
    job::Submitter,
    request::{Failure, Progress, Request, Response},
    reserve_reply, scripts,
    submit::{Attempt, Attempted, Client, Operation, Patience, Safeguard},
    summons::Summons,
};

/// Steps for the executor's queues. Each submission answers the first of those that are left, or all of them.
pub struct Steps<'a> {
    executor: &'a Arc<Executor>,
    all: Request,
    /// The request for the next steps.
    next: Request,
    answered: usize,
    /// The attempt that has an unknown outcome, as long as there is only one. If the request has a receipt, this attempt has left it.
    doubt: Option<Doubt>,
    /// The position of the connection's last message in the log of each store, or 0.
    pub published: [u64; 2],
    /// Whether the steps certainly change nothing.
    pub only_reads: bool,
    /// Whether a step has asked for another store than that of the selected database.
    pub has_changed_store: bool,
    /// The summons that the next attempt answers.
    pub summons: Option<Summons>,
    /// Whether the first attempt is a [trial](crate::trial).
    has_trial: bool,
}

/// Where the replies of an attempt with an unknown outcome may still come from.
enum Doubt {
    /// It waits for a former leader.
    Stranded(Submitter),
    /// It has run on this node.
    Unconfirmed(Box<Response>),
}

impl<'a> Steps<'a> {
    /// The steps of a request. If it has a progress, they are recorded under that idempotency key.
    pub fn new(executor: &'a Arc<Executor>, mut all: Request, patience: Patience, published: [u64; 2]) -> Self {
        // Messages alone go through the Cache's log, which waits for no disk, unless they need a receipt.
        let is_message = |step: &Step| matches!(step, Step::Single(Part::Publish(..)));
        let needs_receipt = || patience != Patience::None && !executor.service.values().is_alone();
        if all.progress.is_none() && all.steps.iter().all(is_message) && !needs_receipt() {
            all.store = Store::Cache;
        }
        let next = all.clone();
        let has_trial = all.load == Load::Script
            && all.progress.is_none()
            && all.scripts.is_empty()
            && Step::may_only_read(&all.steps);
        Self {
            executor,
            next,
            all,
            answered: 0,
            doubt: None,
            published,
            only_reads: false,
            has_changed_store: false,
            summons: None,
            has_trial,
        }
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
            (Failure::NeedsReplyMemory(bytes), _) => {
                // Another client may have taken the element, and the next one is no smaller for that.
                self.next.reply_bytes = self.next.reply_bytes.max(self.reply_bytes(bytes));
                return Ok(());
            }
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

    /// The memory for the replies to the next request, if the first has `bytes`.
    fn reply_bytes(&self, bytes: usize) -> usize {
        let spare_max = self.executor.service.in_flight.answer_bytes.share_max() / 4;
        if self.next.steps.len() > 1 { bytes.max(REPLIES_BYTES_MAX.min(spare_max)) } else { bytes }
    }

    /// The response in the receipt of a large request that is in doubt.
    async fn recorded<C: Client>(&self, request: &Request, client: &mut C, attempt: &Attempt) -> Attempted<Response> {
        let (Some(progress), caller) = (request.progress, client.caller()?) else { return Ok(None) };
        let name = (caller.scope(), progress.receipt_name());
        let receipt = self.executor.receipt_of_large(attempt.policy.store, name, request.bytes(), attempt.deadline);
        let Some(receipt) = receipt.await? else { return Ok(None) };
        let mut response = progress.replay(&receipt, &request.steps);
        let pool = &self.executor.service.in_flight.answer_bytes;
        response.reserved.extend(reserve_reply(pool, caller.scope_in_flight(), response.replies.len())?);
        Ok(Some(response))
    }

    /// Queues a request, and waits for its response.
    async fn execute<C: Client>(
        &mut self,
        request: Request,
        client: &mut C,
        attempt: &Attempt,
    ) -> Result<Response, Error> {
        let (mut response, stranded) = self.executor.execute((request, self.summons.take()), client, attempt).await?;
        let doubt = stranded.map(Doubt::Stranded).or(response.unconfirmed.take().map(Doubt::Unconfirmed));
        if response.failure == Some(Failure::OutcomeUnknown) {
            // With an idempotency key, another request may have left the receipt.
            self.doubt = doubt.filter(|_| !attempt.is_in_doubt && matches!(attempt.safeguard, Safeguard::Receipt(_)));
        }
        Ok(response)
    }

    /// The whole response of the attempt that has left a receipt without some replies.
    async fn recover(&mut self, recorded: &Response) -> Option<Response> {
        let response = match self.doubt.take()? {
            Doubt::Stranded(submitter) => self.executor.response(&submitter).await,
            Doubt::Unconfirmed(response) => *response,
        };
        response.completes(recorded).then_some(response)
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
        if mem::take(&mut self.has_trial) {
            let began = Instant::now();
            let response = Box::pin(executor.try_as_read(self.all.clone(), caller.clone())).await;
            attempt.delay(Delay::Trial(began.elapsed()));
            return Ok(response);
        }
        if attempt.is_repeat {
            // The leader does not tell a request with a receipt that its tenant has moved.
            executor.check_caller(caller)?;
        }
        if !self.next.scripts.is_empty() && !scripts::share_commit(&self.next) {
            Box::pin(executor.store_scripts(&mut self.next.scripts, client, attempt)).await?;
            self.all.scripts.clear();
        }
        (attempt.policy.store, attempt.load) = (store, self.all.load);
        let request = Request {
            progress: self.progress(client.caller()?.scope(), attempt),
            commit_time: attempt.commit_time(),
            is_patient: attempt.is_patient(),
            published_before: self.published[Views::other(store) as usize],
            ..self.next.clone()
        };
        self.doubt.take_if(|_| !attempt.is_in_doubt);
        let recorded =
            if attempt.is_in_doubt { Box::pin(self.recorded(&request, client, attempt)).await? } else { None };
        let mut response = match recorded {
            Some(response) => response,
            None => self.execute(request, client, attempt).await?,
        };
        if attempt.is_in_doubt && response.lacks_replies() {
            response = Box::pin(self.recover(&response)).await.unwrap_or(response);
        }
        self.published[store as usize] = response.published.unwrap_or(self.published[store as usize]);
        let done = response.ended.len();
        if done == 0 {
            self.adjust(&response, attempt)?;
            if response.failure == Some(Failure::NeedsTime) {
                client.send_replies().await;
                attempt.begin_heavy_work();
            }
            return Ok(None);
        }
        self.answered += done;
        // A step that the quota has refused has had no commit.
        if response.ended.iter().any(|ended| ended.outcome != Outcome::Error) {
            self.all.scripts.clear();
        }
        if self.answered < self.all.steps.len() {
            // Whatever ended this request early may end the next one too, so that one is not much longer.
            self.next = self.all.part(self.answered..self.all.steps.len().min(self.answered + 4 * done));
            if let Some(Failure::NeedsReplyMemory(bytes)) = response.failure {
                self.next.reply_bytes = self.reply_bytes(bytes);
            }
        }
        Ok(Some(response))
    }
}
