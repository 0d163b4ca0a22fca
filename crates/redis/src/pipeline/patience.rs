//! Submits a connection's commands to the executor, and chooses their [`Patience`].
//!
//! A tenant's limit covers all its commands. Without one, only blocking pops, subscriptions and tracking outlast a failover, and the commands that
//! the client's library [is known to await](commands::client_library::Habits).
//!
//! If the client can find another node, a node that stops or is cut off closes the connection in place of such a command's error.

use std::{future::pending, sync::Arc, time::Duration};

use commands::{Command, Load, Op, Part, Step, connection::Control};
use executor::{Attempt, Attempted, Class, Client, Context, Error, Obstacle, Operation, Patience, Policy, Time};
use service::{admission::callers::KnownCaller, ledger::Resource};
use timing::{OUTAGE_PAUSE, OUTAGE_TIME_MAX};
use tokio::time::{Instant, sleep, timeout};

use super::Pipeline;
use crate::{link::CHUNK_BYTES, session::Session};

/// A step on the connection itself that reserves memory.
struct Reserving<F>(F);

impl<T, F: FnMut(&mut Pipeline<'_>) -> Result<T, Error> + Send> Operation<Pipeline<'_>> for Reserving<F> {
    type Reply = T;

    async fn attempt(&mut self, pipeline: &mut Pipeline<'_>, _: &mut Attempt) -> Attempted<T> {
        self.0(pipeline).map(Some)
    }
}

impl Client for Pipeline<'_> {
    fn context(&mut self) -> &mut Context {
        &mut self.context
    }

    fn caller(&mut self) -> Result<&mut Arc<KnownCaller>, Error> {
        self.session.caller.as_mut().ok_or(Error::NoAuth)
    }

    /// If that fails, no further command is executed.
    async fn send_replies(&mut self) {
        // The buffer has gaps for the replies of gathered commands.
        if self.gathered.is_empty()
            && let Err(error) = Box::pin(self.send()).await
        {
            self.lose_link(error);
        }
    }

    async fn wait(&mut self, pause: Duration, is_in_doubt: bool) -> bool {
        // A client that loses its connection may send the command again, so a patient tenant's write stays until it is settled.
        let is_patient = self.session.patience() != Patience::None;
        let leaves = self.is_leaving() && !(is_patient && is_in_doubt);
        self.session.is_sent_away = leaves && is_patient;
        if leaves || self.context.skips_rest() {
            return false;
        }
        self.views.clear();
        if !is_patient {
            sleep(pause).await;
            return true;
        }
        self.send_replies().await;
        let watch = async {
            // The end of a longer pipeline goes unnoticed, and the node executes the pipeline as Redis would.
            while self.link.early.bytes() < CHUNK_BYTES {
                self.link.read_early().await?;
            }
            pending::<std::io::Result<()>>().await
        };
        if let Ok(Err(error)) = timeout(pause, watch).await {
            self.lose_link(error);
        }
        !self.context.skips_rest()
    }
}

impl Pipeline<'_> {
    /// Runs a step, and repeats it within the command's patience while the node's budget refuses its memory.
    pub(super) async fn with_memory<T: Send>(
        &mut self,
        mut step: impl FnMut(&mut Pipeline<'_>) -> Result<T, Error> + Send,
    ) -> Result<T, Error> {
        match step(self) {
            Err(Error::Service(service::Error::Exhausted(Resource::Memory))) => self.views.clear(),
            done => return done,
        }
        Box::pin(self.submit(&mut Reserving(step), self.policy())).await
    }

    /// The policy of a command on the selected database.
    pub(super) fn policy(&self) -> Policy {
        Policy { store: self.session.database.store(), time: Time::Usual, patience: self.session.patience() }
    }

    pub(super) fn submit<O: Operation<Self>>(
        &mut self,
        operation: &mut O,
        policy: Policy,
    ) -> impl Future<Output = Result<O::Reply, Error>> {
        self.redis.executor.submit(operation, policy, self)
    }

    /// The patience of gathered steps.
    pub(super) fn patience_of(&self, steps: &[Step], load: Load) -> Patience {
        let outlasts = match self.awaits_transactions_and_pops() {
            true => matches!(steps, [Step::Exec { watched, .. }] if watched.is_empty()),
            false => {
                load == Load::Script
                    && self.session.library.habits().awaits_scripts
                    && !steps.iter().any(|step| matches!(step, Step::Single(Part::Pop(..))))
            }
        };
        if outlasts { self.at_least(Patience::Outage) } else { self.session.patience() }
    }

    /// The policy of a command that begins to listen. Sending it again does no harm.
    pub(super) fn listening_policy(&self) -> Policy {
        Policy { patience: self.at_least(Patience::Outage), ..self.policy() }
    }

    /// After a passing error, Lettuce and Redisson do not subscribe again, and redis-py caches without tracking. On a new connection they do both right.
    #[cold]
    pub(super) fn refuse_or_hang_up(&mut self, command: Option<&Command<'_>>, error: &Error) {
        let control = command
            .filter(|_| !self.session.is_http)
            .and_then(|it| if let Op::Control(control) = &it.op { Some(control) } else { None });
        match control {
            Some(Control::Subscribe(..) | Control::Track(Some(_))) if error.class().ends_pipeline() => self.hang_up(),
            Some(Control::Track(Some(_))) if error.class() != Class::Refused => {
                self.refuse(error);
                self.hang_up();
            }
            _ => self.refuse(error),
        }
    }

    /// The patience of a blocking pop with this timeout.
    pub(super) fn patience_of_pop(&self, until: Option<Instant>) -> Patience {
        self.at_least(Patience::Pop(until.filter(|_| !self.awaits_transactions_and_pops())))
    }

    /// The patience of a command that outlasts a short outage even without its tenant's limit.
    fn at_least(&self, usual: Patience) -> Patience {
        match self.session.patience() {
            Patience::Tenant(time) => Patience::Tenant(time.max(OUTAGE_TIME_MAX)),
            _ => usual,
        }
    }

    /// A client that cannot find another node gets its reply within a second, because a program may resend after a short timeout.
    fn awaits_transactions_and_pops(&self) -> bool {
        self.session.library.habits().awaits_transactions_and_pops && self.can_fail_over()
    }

    fn can_fail_over(&self) -> bool {
        let Session { caller, relayed, is_http, .. } = &self.session;
        let can = |known: &Arc<KnownCaller>| self.redis.can_fail_over(&known.caller.entity, relayed.is_some());
        !is_http && caller.as_ref().map_or(self.redis.options.has_sentinel || relayed.is_some(), can)
    }

    /// Whether the connection is [dismissed](crate::dismissal), so that its client goes to another node.
    pub(super) fn is_leaving(&self) -> bool {
        let (service, store) = (&self.redis.service, self.session.database.store());
        self.can_fail_over() && (*service.stream_signal().borrow() || service.sends_clients_away(store))
    }

    /// Keeps the error of a short outage from a client that is leaving. To know that, it waits until the node has been in touch with
    /// the Value Store once more, or counts as out of touch.
    pub(super) async fn hang_up_if_leaving(&mut self, error: &Error, patience: Patience) {
        let since = Instant::now();
        let is_outage = matches!(error.class(), Class::TryAgain(Obstacle::Outage) | Class::Unknown);
        while is_outage && matches!(patience, Patience::Outage | Patience::Pop(_)) && self.can_fail_over() {
            if self.is_leaving() {
                return self.hang_up();
            } else if self.redis.service.values().touch_age().is_some_and(|age| age < since.elapsed()) {
                return;
            }
            sleep(OUTAGE_PAUSE).await;
        }
    }
}
