//! Blocking pops outside a transaction: a series of attempts in the executor, between which the client is [`Blocked`].
//!
//! The connection reads from its client all the while. A client that has gone makes no further attempt.

use std::{
    future::{pending, ready},
    io,
    pin::pin,
};

use commands::{Args, Arguments, BlockingPop, Command, Load, Op, Outcome, Part, Step};
use executor::{
    Attempt, Attempted, Blocked, Class, Client, Error, Obstacle, Operation, Patience, Policy, Response, Steps, Time,
};
use futures_util::FutureExt;
use service::{journal::WaitsFor, ledger::Held};
use tokio::{task::coop::unconstrained, time::Instant};

use super::Pipeline;
use crate::{link::CHUNK_BYTES, session::Counted};

/// The memory that a blocked client takes for each key, besides its name.
const WAITER_BYTES: usize = 256;

/// Tries once to take an element.
struct Pop<'p> {
    blocked: &'p Blocked<'p>,
    args: &'p Arguments,
    steps: Steps<'p>,
}

impl Operation<Pipeline<'_>> for Pop<'_> {
    type Reply = Response;

    async fn attempt(&mut self, pipeline: &mut Pipeline<'_>, attempt: &mut Attempt) -> Attempted<Response> {
        let attempted = async {
            self.blocked.confirm_leader().await?;
            // A client may send a long pipeline whose pops all find elements, so this does not read on without a bound.
            let bytes_max = if self.blocked.waiter().has_waited { usize::MAX } else { CHUNK_BYTES };
            pipeline.read_arrived(bytes_max)?.map_err(|error| pipeline.lose_link(error))?;
            pipeline.redis.executor.check_caller(pipeline.caller()?)?;
            pipeline.views.clear();
            self.steps.replace(step(self.blocked, self.args));
            self.steps.attempt(pipeline, attempt).await
        };
        let attempted = attempted.await;
        if attempted.is_err() {
            // A pop that waits through an outage holds back nothing.
            pipeline.send_replies().await;
            pipeline.release();
        }
        attempted
    }
}

fn step(blocked: &Blocked<'_>, args: &Arguments) -> Step {
    Step::Single(Part::Pop(args.clone(), blocked.waiter()))
}

impl Pipeline<'_> {
    pub(super) async fn pop(&mut self, pop: &BlockingPop<'_>, args: Args<'_>) -> Result<(), Error> {
        if pop.is_relative() {
            return self.pin_and_pop(pop, args).await;
        }
        let mut held = Held::default();
        self.hold(&mut held, args.iter().map(|key| WAITER_BYTES + key.len()).sum())?;
        let (database, caller) = (self.session.database, self.session.caller()?.clone());
        let (executor, policy) = (&self.redis.executor, Policy { time: Time::None, ..self.policy() });
        let mut blocked =
            self.submit(&mut |_: &Attempt| ready(Blocked::new(executor, database, &caller, pop)), policy).await?;
        match self.pop_until_answered(&mut blocked, &Arguments::new(args)).await {
            // A client that has gone has not been refused.
            Err(error) if self.link.error.is_none() => {
                self.hang_up_if_leaving(&error, self.patience_of_pop(blocked.until)).await;
                Err(error)
            }
            Ok(()) | Err(_) => Ok(()),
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

    async fn pop_until_answered(&mut self, blocked: &mut Blocked<'_>, args: &Arguments) -> Result<(), Error> {
        let mut outcome = if self.gathered.is_empty() {
            Some(self.try_pop(blocked, args).await?)
        } else if let Err(error) = self.read_arrived(CHUNK_BYTES)? {
            self.settle().await;
            return Err(self.lose_link(error));
        } else {
            // The first attempt joins the batch of the earlier commands, which saves a round through the log.
            self.gather(step(blocked, args), Load::Light);
            self.settle().await
        };
        while outcome == Some(Outcome::WouldBlock) {
            blocked.missed();
            if !self.block(blocked).await? {
                self.reply().null_array();
                break;
            }
            if self.session.tracking.is_some() {
                // A change that was no element has ended the tracking of its key.
                self.track(&Command::parse(&args.split())?, false);
            }
            outcome = Some(self.try_pop(blocked, args).await?);
        }
        Ok(())
    }

    async fn try_pop(&mut self, blocked: &mut Blocked<'_>, args: &Arguments) -> Result<Outcome, Error> {
        let policy = Policy { patience: self.patience_of_pop(blocked.until), ..self.policy() };
        let mut steps = self.steps(self.request(Part::Pop(args.clone(), blocked.waiter()), Load::Light), policy);
        (steps.only_reads, steps.summons) = (blocked.only_reads(), blocked.summons.take());
        let response = self.submit(&mut Pop { blocked, args, steps }, policy).await?;
        let (ended, reply) = response.first();
        if ended.outcome != Outcome::WouldBlock {
            self.take_reply(ended, reply);
            self.take_rest(response);
        }
        Ok(ended.outcome)
    }

    /// Waits until an attempt is due, and passes messages on meanwhile. Returns false at the client's timeout.
    async fn block(&mut self, blocked: &mut Blocked<'_>) -> Result<bool, Error> {
        self.check_may_block()?;
        self.check_goes_on()?;
        self.send().await.map_err(|error| self.lose_link(error))?;
        self.check_goes_on()?;
        self.release();
        let _counted = Counted::new(self.session.caller()?, |meter| &meter.redis.blocked);
        let is_due = loop {
            // The client does not sleep while it is sent messages, so that a slow one keeps no other from its element.
            self.deliver().await.map_err(|error| self.lose_link(error))?;
            self.session.connection.wait_for(WaitsFor::Element);
            if let Some(is_due) = self.sleep(blocked).await.transpose() {
                break is_due;
            }
        };
        // The next attempt, and the commands after it, have their whole time.
        self.context.restart();
        self.recorder.received_at = Instant::now();
        self.session.connection.wait_for(WaitsFor::Reply);
        fair::restart_lap();
        self.check_may_block()?;
        // The attempt waits for the store.
        let waits = |error: &Error| {
            error.class() == Class::TryAgain(Obstacle::Outage) && self.session.patience() != Patience::None
        };
        is_due.or_else(|error| if waits(&error) { Ok(true) } else { Err(error) })
    }

    /// A patient tenant's client stays at a node that has lost touch, until an attempt has used up the patience.
    fn check_may_block(&self) -> Result<(), Error> {
        let is_stopping = *self.redis.service.stream_signal().borrow();
        if self.session.patience() != Patience::None && !is_stopping {
            return Ok(());
        }
        self.redis.executor.check_may_block(self.session.database.store())
    }

    /// As [`Blocked::sleep`], but returns `None` when there may be a message for the client.
    async fn sleep(&mut self, blocked: &mut Blocked<'_>) -> Result<Option<bool>, Error> {
        let woken = self.session.subscriptions.as_ref().map(|subscriptions| subscriptions.woken());
        let mut message = pin!(async { if let Some(woken) = woken { woken.await } else { pending().await } });
        let mut sleep = pin!(blocked.sleep());
        loop {
            tokio::select! {
                biased;
                read = self.link.read_early() => match read {
                    Ok(()) => self.reserve_early()?,
                    Err(error) => return Err(self.lose_link(error)),
                },
                is_due = &mut sleep => return is_due.map(Some),
                () = &mut message => return Ok(None),
            }
        }
    }

    /// Reads the input that has arrived, until `bytes_max` are waiting. The inner error says that the client has gone.
    fn read_arrived(&mut self, bytes_max: usize) -> Result<io::Result<()>, Error> {
        while self.link.early.bytes() < bytes_max
            && let Some(read) = unconstrained(self.link.read_early()).now_or_never()
        {
            match read {
                Ok(()) => self.reserve_early()?,
                Err(error) => return Ok(Err(error)),
            }
        }
        Ok(Ok(()))
    }

    /// Reserves the memory of commands that wait until the pop has its reply. Without it the pop fails, because it could no longer
    /// tell whether its client is there.
    fn reserve_early(&mut self) -> Result<(), Error> {
        const TOO_MANY: commands::Error = commands::Error::text(
            "too many commands were sent after a blocking pop; nothing was popped. Use a connection of its own",
        );
        let account = self.session.input_account(&self.redis.service).ok_or(Error::NoAuth)?;
        Ok(self.link.early.reserve(account).map_err(|_| TOO_MANY)?)
    }
}
