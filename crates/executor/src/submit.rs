//! The one loop that repeats a client's command: [`Executor::submit`].
//!
//! The [class](Class) of an attempt's error and the command's [`Patience`] decide what follows:
//!
//! | the error | without patience | with patience |
//! | --- | --- | --- |
//! | refused, or try again after a limit | the command ends | the command ends |
//! | try again after an overload | a further attempt before the deadline | the same, and then with a new deadline |
//! | try again after an outage | a further attempt before the deadline | a further attempt with a new deadline |
//! | unknown | the command ends | as after an outage if it has a [receipt](crate::receipts) or only reads; else it ends |
//!
//! After an unknown outcome the command is *in doubt*. It keeps the name of its receipt, and if it ends with any error, that
//! is an unknown outcome too.
//!
//! A patient command is never repeated because its commit is slow. Each attempt may take all of the patience that is left
//! (`Attempt::outlast`). A repeat would find a receipt that lacks a long reply, and would send a long value again.

use std::{pin::Pin, sync::Arc, time::Duration};

use commands::Load;
use consensus::deadline::Delay;
use service::admission::callers::KnownCaller;
use state::{
    command::Once,
    ids::{ScopeId, Store},
};
use timing::{OUTAGE_PAUSE, OUTAGE_TIME_MAX, REQUEST_TIME_MAX, RETRY_PAUSE};
use tokio::time::{Instant, sleep, timeout_at};

use crate::{
    Context, Executor,
    deadlines::latest_attempt,
    error::{Class, Error, Obstacle},
    mailbox::Whereabouts,
    receipts::Name,
};

/// How long a command may take.
#[derive(Clone, Copy)]
pub struct Policy {
    /// The store that it waits for.
    pub store: Store,
    /// The time of its first attempt.
    pub time: Time,
    /// How much longer it waits.
    pub patience: Patience,
}

/// The time of a first attempt.
#[derive(Clone, Copy)]
#[non_exhaustive]
pub enum Time {
    /// It waits for nothing, so only a patient command tries again.
    None,
    /// It lasts until the deadline of the command's [`Context`].
    Usual,
    /// It lasts longer.
    More(Delay),
}

/// Whether a command waits beyond its deadline.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Patience {
    /// It does not, because its client may give up after a second and send it again.
    None,
    /// It waits through a short outage.
    Outage,
    /// A blocking pop waits through a short outage, but only until its client's timeout unless it is in doubt. Its attempts on the
    /// leader itself leave no receipt.
    Pop(Option<Instant>),
    /// It waits as long as its tenant's limit says.
    Tenant(Duration),
}

/// The connection whose command is submitted.
pub trait Client: Send {
    /// The context of its command.
    fn context(&mut self) -> &mut Context;

    /// The authenticated caller.
    ///
    /// # Errors
    /// If there is none.
    fn caller(&mut self) -> Result<&mut Arc<KnownCaller>, Error>;

    /// Sends the replies to the earlier commands, because this one takes long.
    fn send_replies(&mut self) -> impl Future<Output = ()> + Send;

    /// Pauses between two attempts of a patient command. Returns false if the client has gone, or is better off at another node.
    fn wait(&mut self, pause: Duration, is_in_doubt: bool) -> impl Future<Output = bool> + Send;
}

/// Something that [`Executor::submit`] attempts until it has a reply.
pub trait Operation<C>: Send {
    /// What it returns.
    type Reply;

    /// Makes one attempt.
    fn attempt(&mut self, client: &mut C, attempt: &mut Attempt)
    -> impl Future<Output = Attempted<Self::Reply>> + Send;
}

/// The reply of an operation. `None` says that the operation has changed itself, and goes on at once.
pub type Attempted<T> = Result<Option<T>, Error>;

/// A function is an operation that needs no client.
impl<C: Send, F, R, T, E: Into<Error>> Operation<C> for F
where
    F: FnMut(&Attempt) -> R + Send,
    R: Future<Output = Result<T, E>> + Send,
{
    type Reply = T;

    async fn attempt(&mut self, _: &mut C, attempt: &mut Attempt) -> Attempted<T> {
        self(attempt).await.map(Some).map_err(E::into)
    }
}

/// The attempts of one operation.
pub struct Attempt {
    /// When the current attempt must be answered.
    pub deadline: Instant,
    /// The same without the delay by a stall.
    unstalled: Instant,
    pub(crate) policy: Policy,
    pub(crate) load: Load,
    /// When the patience ends, and how much of it earlier operations of the command have spent.
    until: Instant,
    spent: Duration,
    pub(crate) safeguard: Safeguard,
    pub(crate) is_repeat: bool,
    pub(crate) is_in_doubt: bool,
    /// The last error that said more than an overload.
    outage: Option<Error>,
}

/// Why an operation can be repeated after an unknown outcome.
pub(crate) enum Safeguard {
    None,
    OnlyReads,
    /// Its client has named it.
    IdempotencyKey,
    Receipt(Name),
}

/// What follows a failed attempt.
#[derive(Debug)]
pub(crate) enum Next {
    Sleep,
    /// A pause in which the client is watched, and whether the next attempt gets a new deadline.
    Wait {
        pause: Duration,
        renews: bool,
    },
    End(Error),
}

impl Executor {
    /// Attempts an operation until it has a reply.
    ///
    /// # Errors
    /// The error that its client gets.
    pub async fn submit<C: Client, O: Operation<C>>(
        &self,
        operation: &mut O,
        policy: Policy,
        client: &mut C,
    ) -> Result<O::Reply, Error> {
        let mut attempt = Attempt::first(policy, client.context());
        loop {
            let error = match operation.attempt(client, &mut attempt).await {
                Ok(Some(reply)) => return Ok(reply),
                Ok(None) => continue,
                Err(error) => error,
            };
            let store = attempt.policy.store;
            attempt.deadline = self.service.extend(store, attempt.unstalled);
            if matches!(policy.patience, Patience::Pop(_)) && self.check_may_block(store).is_err() {
                attempt.until = Instant::now();
            }
            let cause = error.wait();
            let end = match attempt.after(error) {
                Next::Sleep => {
                    Box::pin(sleep(RETRY_PAUSE)).await;
                    None
                }
                Next::Wait { pause, renews } => {
                    let goes_on = Box::pin(client.wait(pause, attempt.is_in_doubt)).await;
                    if renews {
                        attempt.delay(Delay::Renewal);
                    }
                    (!goes_on).then(|| attempt.explain(service::Error::Overloaded.into()))
                }
                Next::End(error) => Some(error),
            };
            if let (Some(cause), Ok(caller)) = (cause, client.caller()) {
                caller.meter.note_wait(cause, Duration::MAX);
            }
            end.map_or(Ok(()), Err)?;
        }
    }
}

impl Attempt {
    pub(crate) fn first(policy: Policy, context: &mut Context) -> Self {
        let deadline = match policy.time {
            Time::None => Instant::now(),
            Time::Usual => context.deadline(),
            Time::More(delay) => delay.apply(context.deadline()),
        };
        let (until, spent) = match policy.patience {
            Patience::None => (deadline, Duration::ZERO),
            Patience::Outage | Patience::Pop(_) => (context.patient_since() + OUTAGE_TIME_MAX, Duration::ZERO),
            Patience::Tenant(patience) => {
                let since = context.patient_since();
                (deadline.max(since + patience), fair::now() - since)
            }
        };
        Self {
            deadline,
            unstalled: deadline,
            policy,
            load: Load::Light,
            until,
            spent,
            safeguard: Safeguard::None,
            is_repeat: false,
            is_in_doubt: false,
            outage: None,
        }
    }

    /// Decides what follows an error.
    pub(crate) fn after(&mut self, error: Error) -> Next {
        let (patience, now) = (self.policy.patience, Instant::now());
        let is_patient = patience != Patience::None;
        let (error, is_outage) = match error.class() {
            Class::TryAgain(Obstacle::Outage) => (error, true),
            Class::TryAgain(Obstacle::Overload) => (error, false),
            Class::TryAgain(Obstacle::Contention) if is_patient => (service::Error::Overloaded.into(), false),
            Class::Unknown if is_patient && !matches!(self.safeguard, Safeguard::None) => {
                self.is_in_doubt = !matches!(self.safeguard, Safeguard::OnlyReads);
                (service::Error::NoLeader.into(), true)
            }
            Class::Refused | Class::TryAgain(_) | Class::Unknown => return Next::End(self.explain(error)),
        };
        let is_late = now + RETRY_PAUSE >= latest_attempt(self.load, self.deadline);
        let pause = if is_outage { OUTAGE_PAUSE } else { RETRY_PAUSE };
        let is_over = match patience {
            Patience::None => is_late,
            Patience::Pop(Some(timeout)) if !self.is_in_doubt => now + pause >= self.until.min(timeout),
            Patience::Outage | Patience::Pop(_) | Patience::Tenant(_) => now + pause >= self.until,
        };
        if is_over {
            return Next::End(self.explain(error));
        } else if !is_crowded(&error) {
            self.outage = Some(error);
        }
        self.is_repeat = true;
        // An overload keeps the deadline, because a pop leaves elements to blocked clients only while it has much time left.
        if is_patient { Next::Wait { pause, renews: is_outage || is_late } } else { Next::Sleep }
    }

    /// The error that the operation ends with. If an outage or an exhausted share has used up the time, that is why the last
    /// attempt was too late or met a conflict.
    fn explain(&mut self, error: Error) -> Error {
        match self.outage.take() {
            _ if self.is_in_doubt => service::Error::OutcomeUnknown.into(),
            Some(outage) if is_crowded(&error) => outage,
            Some(_) | None => error,
        }
    }

    /// Moves the deadline of the next attempt.
    pub(crate) fn delay(&mut self, delay: Delay) {
        self.unstalled = delay.apply(self.unstalled);
        self.deadline = self.deadline.max(self.unstalled);
    }

    /// Gives heavy work its whole time, however long its admission took. With less it would be stopped, and that error is final.
    pub(crate) fn begin_heavy_work(&mut self) {
        self.until += std::mem::take(&mut self.spent);
        self.delay(Delay::Renewal);
    }

    /// Says that the operation changes nothing, and so can always be repeated.
    pub fn only_reads(&mut self) {
        self.safeguard = Safeguard::OnlyReads;
    }

    /// Names a write to this store, if the patience needs a receipt for it.
    pub(crate) fn name(&mut self, executor: &Executor, scope: ScopeId, store: Store) -> Option<Once> {
        if !self.is_in_doubt {
            let needs_receipt = match self.policy.patience {
                Patience::None => false,
                Patience::Outage => true,
                Patience::Pop(_) => !executor.service.leads(store),
                // A single node has no failover.
                Patience::Tenant(_) => !executor.service.values().is_alone(),
            };
            // The last name is free for the new one.
            self.safeguard = Safeguard::None;
            if needs_receipt && let Some(name) = Name::new(executor, scope, store) {
                self.safeguard = Safeguard::Receipt(name);
            }
        }
        if let Safeguard::Receipt(name) = &self.safeguard { Some(name.once) } else { None }
    }

    /// How long the attempt may take beyond its deadline, once it has begun in time.
    pub(crate) fn commit_time(&self) -> Duration {
        let left = self.until.saturating_duration_since(self.deadline);
        match (self.policy.patience, &self.safeguard) {
            (Patience::None, _) | (Patience::Outage | Patience::Pop(_), Safeguard::OnlyReads) => Duration::ZERO,
            // A script that begins late would be stopped early, with an error that is final.
            (Patience::Tenant(_), _) if self.load != Load::Light => left.max(REQUEST_TIME_MAX),
            (Patience::Tenant(_) | Patience::Outage | Patience::Pop(_), _) => left,
        }
    }

    /// Whether the tenant's own limit sets the patience.
    pub(crate) fn is_patient(&self) -> bool {
        matches!(self.policy.patience, Patience::Tenant(_))
    }

    /// Awaits an attempt, and attends to its client once the deadline has passed. Returns `None` if the client leaves, or if the attempt
    /// is stranded and can be repeated.
    pub(crate) async fn outlast<C: Client, F: Future>(
        &self,
        client: &mut C,
        mut under_way: Pin<&mut F>,
        whereabouts: impl Fn() -> Whereabouts,
    ) -> Option<F::Output> {
        if self.commit_time().is_zero() {
            return Some(under_way.await);
        }
        let mut until = self.deadline;
        loop {
            if let Ok(output) = timeout_at(until, &mut under_way).await {
                return Some(output);
            }
            Box::pin(client.send_replies()).await;
            let goes_on = match whereabouts() {
                Whereabouts::Stranded if !matches!(self.safeguard, Safeguard::None) => false,
                // A client that has only closed its sending side still reads the reply. But a repeat may still be waiting for a
                // leader, and must not outlive its client.
                Whereabouts::Stranded | Whereabouts::Sent if self.is_patient() && !self.is_repeat => true,
                place => Box::pin(client.wait(Duration::ZERO, self.is_in_doubt || place != Whereabouts::Queued)).await,
            };
            if !goes_on {
                return None;
            }
            until = Instant::now() + OUTAGE_PAUSE;
        }
    }
}

fn is_crowded(error: &Error) -> bool {
    matches!(error, Error::Service(service::Error::Overloaded) | Error::Contended)
}
