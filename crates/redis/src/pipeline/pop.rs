//! Blocking pops outside a transaction: a loop of attempts in the executor, between which the client is [`Blocked`].
//!
//! The connection reads from its client all the while. Only so does it learn that the client has gone, because the end of
//! a stream comes after all its data. A client that has gone makes no further attempt.

use std::{future::pending, io, pin::pin, sync::Arc, time::Duration};

use commands::{Args, Arguments, BlockingPop, Command, Load, Op, Part, Step};
use executor::{Blocked, Error, Failure, Progress, Request, Response, Retry};
use futures_util::FutureExt;
use service::{
    OUTAGE_TIME_MAX,
    journal::WaitsFor,
    ledger::{Held, Reservation},
};
use tokio::{task::coop::unconstrained, time::Instant};

use super::{Pipeline, record::Failed};

/// The pause between attempts during an outage.
pub(super) const OUTAGE_PAUSE: Duration = Duration::from_millis(50);
/// So much input is read before the first attempt. Twice as much needs no reservation.
const SMALL_INPUT_BYTES: usize = 64 * 1024;

/// Why a pop ends before it has a reply from the executor.
enum Ended {
    /// The client has gone, and gets no reply.
    Gone(io::Error),
    Failed(Error),
}

impl From<Error> for Ended {
    fn from(error: Error) -> Self {
        Self::Failed(error)
    }
}

/// The memory that a blocked client takes for each key, besides its name.
const WAITER_BYTES: usize = 256;

/// Whether an attempt has found no element.
pub(super) fn is_empty_reply(reply: &[u8]) -> bool {
    matches!(reply, b"*-1\r\n" | b"$-1\r\n" | b"_\r\n")
}

impl Pipeline<'_> {
    pub(super) async fn pop(&mut self, pop: &BlockingPop<'_>, args: Args<'_>) -> Result<(), Error> {
        if pop.is_relative() {
            return self.pin_and_pop(pop, args).await;
        }
        let mut held = Held::default();
        self.hold(&mut held, args.iter().map(|key| WAITER_BYTES + key.len()).sum())?;
        let mut blocked = Blocked::new(&self.redis.executor, self.session.database, self.caller()?.scope(), pop)?;
        match self.pop_until_answered(&mut blocked, &Arguments::new(args)).await {
            Ok(()) => Ok(()),
            Err(Ended::Failed(error)) => Err(self.hang_up_if_leaving(error).await),
            Err(Ended::Gone(error)) => {
                self.settle().await;
                self.lose_link(error);
                Ok(())
            }
        }
    }

    /// Waits for the entries after those that the streams have now.
    async fn pin_and_pop(&mut self, pop: &BlockingPop<'_>, args: Args<'_>) -> Result<(), Error> {
        self.await_earlier().await?;
        let mut pinned = Arguments::new(&[]);
        self.read_with(&mut |transaction, _| pop.pin(args, transaction).map(|args| pinned = args)).await?;
        let args = pinned.split();
        let Op::Pop(pop) = Command::parse(&args)?.op else { unreachable!("only its ids have changed") };
        Box::pin(self.pop(&pop, &args)).await
    }

    async fn pop_until_answered(&mut self, blocked: &mut Blocked<'_>, args: &Arguments) -> Result<(), Ended> {
        let step = |blocked: &Blocked<'_>| Step::Single(Part::Pop(args.clone(), blocked.waiter()));
        // A client may send a long pipeline whose pops all find elements, so this does not read on without a bound.
        self.read_arrived(SMALL_INPUT_BYTES)?;
        if !self.gathered.is_empty() {
            // The first attempt joins the batch of the earlier commands, which saves a round through the log.
            self.gathered.push(self.recording.name, step(blocked), Load::Light, self.out.len());
            if !self.settle().await {
                return Ok(());
            }
        } else if self.attempt(blocked, step).await? {
            return Ok(());
        }
        loop {
            blocked.missed();
            if !self.wait(blocked).await? {
                self.reply().null_array();
                return Ok(());
            }
            if self.attempt(blocked, step).await? {
                return Ok(());
            }
        }
    }

    /// Makes an attempt. Returns whether the pop has its reply.
    async fn attempt(&mut self, blocked: &Blocked<'_>, step: impl Fn(&Blocked<'_>) -> Step) -> Result<bool, Ended> {
        let mut in_doubt = None;
        match self.repeat_through_outage(blocked, step, &mut in_doubt).await {
            Err(Ended::Failed(_)) if in_doubt.is_some() => Err(Error::from(Failure::OutcomeUnknown).into()),
            result => result,
        }
    }

    /// Repeats an attempt until it has a reply. `in_doubt` is its name once it may have taken an element.
    async fn repeat_through_outage(
        &mut self,
        blocked: &Blocked<'_>,
        step: impl Fn(&Blocked<'_>) -> Step,
        in_doubt: &mut Option<Progress>,
    ) -> Result<bool, Ended> {
        let (mut retry, mut outage_since) = (Retry::every(OUTAGE_PAUSE), None);
        loop {
            let name = in_doubt.or_else(|| blocked.name_attempt());
            let error = match blocked.confirm_leader().await {
                Err(error) => error,
                Ok(()) => match self.execute_attempt(step(blocked), name, blocked.waiter().has_waited).await? {
                    Response { failure: Some(Failure::OutcomeUnknown), .. }
                        if name.is_some() || blocked.only_reads() =>
                    {
                        // The repeat's receipt stops the lost attempt, if that has not run yet.
                        *in_doubt = name.map(|name| Progress { records_reads: true, ..name });
                        Failure::NoLeader.into()
                    }
                    Response { failure: Some(Failure::Contended), .. } => Failure::Overloaded.into(),
                    Response { failure: Some(failure), .. } => failure.into(),
                    response if is_empty_reply(&response.replies) => return Ok(false),
                    response => {
                        self.hang_up_for_relay(&response.replies, &response);
                        self.out.extend_from_slice(&response.replies);
                        if let Some(refusal) = response.errors.first() {
                            self.note_error(Failed::new(&response.replies, *refusal));
                        }
                        self.count_response(response);
                        return Ok(true);
                    }
                },
            };
            if error.is_transient() {
                blocked.check_may_wait()?;
                self.begin_waiting().await?;
            }
            let since = *outage_since.get_or_insert_with(Instant::now);
            // An element that may have been taken matters more than the client's timeout. So does a Celery worker, which exits at
            // an error.
            let is_patient = in_doubt.is_some() || self.is_patient_redis_py();
            let until = if is_patient { since + OUTAGE_TIME_MAX } else { blocked.outage_end(since) };
            retry.after(error, self.unless_leaving(until)).await?;
            self.end_waiting();
        }
    }

    async fn execute_attempt(
        &mut self,
        step: Step,
        name: Option<Progress>,
        has_waited: bool,
    ) -> Result<Response, Ended> {
        self.read_arrived(if has_waited { usize::MAX } else { SMALL_INPUT_BYTES })?;
        self.check_caller()?;
        self.views.clear();
        let mut request = Request::new(Arc::new([step]), self.session.database, self.session.version, Load::Light);
        request.progress = name;
        loop {
            let (caller, deadline) = (self.caller()?.clone(), self.budget.deadline());
            let response = self.redis.executor.execute(request.clone(), caller, deadline).await;
            if response.failure != Some(Failure::NeedsTime) || request.has_extra_time {
                return Ok(response);
            }
            request = request.with_extra_time();
        }
    }

    /// Waits until an attempt is due, and passes messages on meanwhile. Returns false at the client's timeout.
    async fn wait(&mut self, blocked: &mut Blocked<'_>) -> Result<bool, Ended> {
        blocked.check_may_wait()?;
        self.begin_waiting().await?;
        let _counted = self.session.meter.count_blocked();
        let is_due = loop {
            // The client does not sleep while it is sent messages, so that a slow one keeps no other from its element.
            self.deliver().await.map_err(Ended::Gone)?;
            self.session.connection.wait_for(WaitsFor::Element);
            if let Some(is_due) = self.sleep(blocked).await.transpose() {
                break is_due;
            }
        };
        self.end_waiting();
        self.session.connection.wait_for(WaitsFor::Reply);
        fair::restart_lap();
        blocked.check_may_wait()?;
        is_due
    }

    /// As [`Blocked::sleep`], but returns `None` when there may be a message for the client.
    async fn sleep(&mut self, blocked: &mut Blocked<'_>) -> Result<Option<bool>, Ended> {
        let woken = self.session.subscriptions.as_ref().map(|subscriptions| subscriptions.woken());
        let mut message = pin!(async { if let Some(woken) = woken { woken.await } else { pending().await } });
        let mut sleep = pin!(blocked.sleep());
        loop {
            tokio::select! {
                biased;
                read = self.read_early() => read?,
                is_due = &mut sleep => return Ok(Some(is_due?)),
                () = &mut message => return Ok(None),
            }
        }
    }

    /// Sends the earlier replies, and releases what a running command holds.
    async fn begin_waiting(&mut self) -> Result<(), Ended> {
        if self.budget.skips_rest() {
            return Err(Error::Skipped.into());
        }
        self.send().await.map_err(Ended::Gone)?;
        self.end();
        Ok(())
    }

    /// Gives the next attempt, and the commands after it, their whole time budget.
    fn end_waiting(&mut self) {
        self.budget.sent();
        self.session.meter.received_at = Some(Instant::now());
    }

    /// Reads the input that has arrived, until `bytes_max` are waiting.
    fn read_arrived(&mut self, bytes_max: usize) -> Result<(), Ended> {
        while self.early_input.len() < bytes_max
            && let Some(read) = unconstrained(self.read_early()).now_or_never()
        {
            read?;
        }
        Ok(())
    }

    /// Reads further commands, which wait until the pop has its reply. If their memory cannot be reserved, the pop fails,
    /// because it could no longer tell whether its client is there.
    async fn read_early(&mut self) -> Result<(), Ended> {
        if self.early_input.len() >= SMALL_INPUT_BYTES {
            self.early_input.reserve(SMALL_INPUT_BYTES);
        }
        let count = match self.link.read(&mut self.early_input).await {
            Ok(0) => return Err(Ended::Gone(io::ErrorKind::UnexpectedEof.into())),
            read => read.map_err(Ended::Gone)?,
        };
        self.session.meter.pending.input_bytes += count as u64;
        if self.early_input.len() > 2 * SMALL_INPUT_BYTES {
            let (pool, scope) = (&self.redis.service.in_flight.body_bytes, self.caller()?.scope_in_flight().cloned());
            self.early_reserved.get_or_insert_with(|| Reservation::new(pool, scope)).add(count).map_err(|_| {
                Error::from(commands::Error::text(
                    "too many commands were sent after a blocking pop; nothing was popped. Use a connection of its own",
                ))
            })?;
        }
        Ok(())
    }
}
