//! Carries out the commands that a client sends, in order.
//!
//! 1. A command is looked up, and its caller is checked. After `MULTI` it is queued.
//! 2. A command that uses keys takes a token of the rate limit, and waits briefly if there is none.
//! 3. Commands that are single writes are gathered, and go to the store together before the next other command.
//! 4. Deletes of several keys go to the store without a read: see [`delete`].
//! 5. Any other command runs on a view of the store: see [`Pipeline::attempt`].

use std::time::Duration;

use consensus::env::boottime_ns;
use resp::reply::Writer;
use service::{
    Class, Consistency,
    admission::{addresses::Client, in_flight::Reservation},
};
use state::ids::Keyspace;
use tokio::time::{Instant, sleep, timeout_at};

use super::{
    Redis,
    commands::{
        self, Answer, Args, AsWrite, Call, Command, CommandFn, Handler, Plain, Special, script,
        transactions::{self, Queue},
    },
    errors::Error,
    session::{Session, Watched},
    store::is_failed_condition,
    time_budget::TimeBudget,
    transaction::Transaction,
    views::{Abort, Views},
};

mod attempt;
mod delete;
mod gather;
mod handshake;
mod submit;

use self::attempt::Load;

/// How long a command waits before it retries for a rate token, an in-flight slot or a leader.
const PAUSE: Duration = Duration::from_millis(5);
/// A script stops waiting for other scripts on the same keys this long before its latest start.
const TURN_TIME_MIN: Duration = Duration::from_millis(100);
/// How long `INFO` waits for this node's replicas to catch up.
const CATCH_UP_TIME_MAX: Duration = Duration::from_millis(100);
/// An `EXEC` that deletes more keys than this runs like a scan, so that it does not block other connections.
const LIGHT_DELETES_MAX: usize = 1_000;
/// The capacity that the reply buffer keeps between pipelines.
const REPLIES_BYTES_KEPT: usize = 64 * 1024;

/// The commands of one connection, and what they share.
pub(super) struct Pipeline<'a> {
    redis: &'a Redis,
    pub(super) session: Session,
    /// The commands since `MULTI`, while a transaction is open.
    queue: Option<Queue>,
    client: Client,
    views: Views,
    /// Replies that have not been sent.
    pub(super) out: Vec<u8>,
    /// The memory reserved for the large replies among them.
    unread: Vec<Reservation>,
    gathered: gather::Gathered,
    pub(super) budget: TimeBudget,
    slot: Option<Reservation>,
    /// Whether the connection is closed after the buffered replies: after `QUIT`, or after a fatal error.
    pub(super) is_over: bool,
    pub(super) commands: u64,
    pub(super) errors: u64,
}

impl<'a> Pipeline<'a> {
    pub(super) fn new(redis: &'a Redis, session: Session) -> Self {
        let client = redis.service.addresses.networks().client(session.peer.ip(), std::iter::empty);
        Self {
            redis,
            session,
            queue: None,
            client,
            views: Views::default(),
            out: Vec::new(),
            unread: Vec::new(),
            gathered: gather::Gathered::default(),
            budget: TimeBudget::new(),
            slot: None,
            is_over: false,
            commands: 0,
            errors: 0,
        }
    }

    /// Checks the client's address.
    ///
    /// # Errors
    /// When it is not permitted.
    pub(super) fn check_address(&self) -> Result<(), Error> {
        Ok(self.redis.service.addresses.networks().admit(self.client)?)
    }

    /// Carries out one command. Its reply is in `out` after the next [`Pipeline::settle`].
    pub(super) async fn execute(&mut self, args: Args<'_>) {
        self.commands += 1;
        self.session.meter.pending.commands += 1;
        self.redis.service.metrics.observe_redis_command(self.class());
        if let Err(error) = self.dispatch(args).await {
            self.settle().await;
            self.refuse(&error);
        }
        self.budget.end_command();
    }

    /// Answers with an error.
    pub(super) fn refuse(&mut self, error: &Error) {
        self.errors += 1;
        self.session.meter.pending.errors += 1;
        self.redis.service.metrics.observe_redis_error(self.class(), matches!(error.cause(), Error::RateLimited));
        if error.ends_pipeline() {
            self.budget.skip_rest();
        }
        error.write(&mut Writer::new(&mut self.out, self.session.version));
    }

    /// Answers a command that is larger than `bytes_max`.
    pub(super) async fn refuse_too_large(&mut self, bytes_max: usize) {
        self.settle().await;
        self.spoil_queue();
        self.refuse(&Error::too_large(bytes_max, self.redis.service.bounds.value_bytes_max));
    }

    async fn dispatch(&mut self, args: Args<'_>) -> Result<(), Error> {
        let command = Command::find(args).inspect_err(|error| match error {
            Error::Invalid("EXECABORT", _) => self.end_transaction(),
            _ => self.spoil_queue(),
        })?;
        if !command.is_open() {
            self.check_caller()?;
            let rights = &self.session.caller.as_ref().ok_or(Error::NoAuth)?.caller.rights;
            command.check_rights(args, rights).inspect_err(|_| self.spoil_queue())?;
        }
        if let Handler::Connection(special) = command.handler {
            self.settle().await;
            return Box::pin(self.special(special, args)).await;
        }
        if let Some(queue) = &mut self.queue {
            let (service, caller) = (&self.redis.service, self.session.caller.as_ref());
            let reserve = || {
                Reservation::new(
                    &service.in_flight.body_bytes,
                    caller.and_then(|known| known.scope_in_flight().cloned()),
                )
            };
            transactions::enqueue(queue, command, args, 3 * service.bounds.value_bytes_max, reserve)?;
            Writer::new(&mut self.out, self.session.version).simple("QUEUED");
            return Ok(());
        }
        if command.is_of_data() {
            self.admit().await?;
        }
        let as_write: Option<AsWrite> = match command.handler {
            Handler::Write(as_write, _) => Some(as_write),
            Handler::Delete(_) => Some(commands::delete::as_write),
            _ => None,
        };
        if let Some(as_write) = as_write
            && let Some(plain) = as_write(args, self.redis.service.bounds.value_bytes_max)?
        {
            self.gather(plain).await;
            return Ok(());
        }
        self.settle().await;
        if self.budget.skips_rest() && command.is_of_data() {
            return Err(Error::Skipped);
        }
        match command.handler {
            Handler::Run(run) | Handler::Write(_, run) => {
                let run = |call: &mut Call<'_>| run(call, args);
                Box::pin(self.attempt(!command.is_readonly(), Load::Light, &run)).await
            }
            Handler::Scan(run) => {
                let run = |call: &mut Call<'_>| run(call, args);
                Box::pin(self.attempt(!command.is_readonly(), Load::Scan, &run)).await
            }
            Handler::Script(run) => Box::pin(self.run_script(run, args)).await,
            Handler::Delete(_) => Box::pin(self.delete(args)).await,
            Handler::Flush(_) => Box::pin(self.flush(args)).await,
            Handler::Local(run) => Box::pin(self.run_local(run, args)).await,
            Handler::Connection(_) => unreachable!("it was done above"),
        }
    }

    async fn run_local(&mut self, run: CommandFn, args: Args<'_>) -> Result<(), Error> {
        // The replicas may be ahead of the views, and the next read must not be older.
        self.views.clear();
        let deadline = Instant::now() + CATCH_UP_TIME_MAX;
        for keyspace in [Keyspace::Values, Keyspace::Cache] {
            // Without a leader the command reports what the node has.
            drop(self.redis.service.reader(keyspace, Consistency::Linearizable, deadline).await);
        }
        self.attempt(false, Load::Light, &|call: &mut Call<'_>| run(call, args)).await
    }

    async fn run_script(&mut self, run: CommandFn, args: Args<'_>) -> Result<(), Error> {
        let scripts = &self.redis.scripts;
        let scope = self.session.caller.as_ref().ok_or(Error::NoAuth)?.scope();
        let turn = scripts.key_locks.lock(scope, self.session.database, script::split(args)?.0);
        // After a timeout the script runs without the key locks. If the cause is a missing leader, the store reports that.
        let wait_until = Load::Script.latest_begin(self.budget.deadline()) - TURN_TIME_MIN;
        let turn = timeout_at(wait_until, turn).await.ok();
        let run = |call: &mut Call<'_>| run(call, args);
        let done = self.attempt(true, Load::Script, &run).await;
        drop(turn);
        done
    }

    async fn special(&mut self, special: Special, args: Args<'_>) -> Result<(), Error> {
        if self.queue.is_some() && matches!(special, Special::Auth | Special::Hello) {
            self.spoil_queue();
            return Err(Error::invalid("Command not allowed inside a transaction".to_owned()));
        }
        let said = match special {
            Special::Auth => return self.auth(args).await,
            Special::Hello => return self.hello(args).await,
            Special::Exec => return self.exec().await,
            Special::Reset => {
                self.queue = None;
                self.session.reset();
                "RESET"
            }
            Special::Quit => {
                self.is_over = true;
                "OK"
            }
            Special::Multi if self.queue.is_some() => {
                return Err(Error::invalid("MULTI calls can not be nested".to_owned()));
            }
            Special::Multi => {
                self.queue = Some(Queue::default());
                "OK"
            }
            Special::Discard => {
                let queue = self.queue.take();
                queue.ok_or_else(|| Error::invalid("DISCARD without MULTI".to_owned()))?;
                self.session.watched.clear();
                "OK"
            }
        };
        Writer::new(&mut self.out, self.session.version).simple(said);
        Ok(())
    }

    /// Discards the queued commands and ends the watch.
    fn end_transaction(&mut self) {
        self.queue = None;
        self.session.watched.clear();
    }

    /// Makes `EXEC` fail, because a command could not be queued.
    fn spoil_queue(&mut self) {
        if let Some(queue) = &mut self.queue {
            queue.is_spoilt = true;
        }
    }

    async fn exec(&mut self) -> Result<(), Error> {
        let (queue, watched) = transactions::take(&mut self.queue, &mut self.session)?;
        let done = self.run_queue(&queue, &watched).await;
        if watched.is_empty() { done } else { done.map_err(Error::after_watch) }
    }

    async fn run_queue(&mut self, queue: &Queue, watched: &[Watched]) -> Result<(), Error> {
        self.admit().await?;
        let commands = &queue.commands;
        let has = |is_one: fn(&Handler) -> bool| commands.iter().any(|queued| is_one(&queued.command.handler));
        let load = if has(|handler| matches!(handler, Handler::Script(_))) {
            Load::Script
        } else if has(|handler| matches!(handler, Handler::Scan(_) | Handler::Flush(_)))
            || queue.deleted_keys() > LIGHT_DELETES_MAX
        {
            Load::Scan
        } else {
            Load::Light
        };
        let run = |call: &mut Call<'_>| transactions::execute(call, commands, watched);
        self.attempt(true, load, &run).await
    }

    /// Checks that the client has authenticated, and that its API key is still valid.
    fn check_caller(&mut self) -> Result<(), Error> {
        let caller = self.session.caller.as_mut().ok_or(Error::NoAuth)?;
        match self.redis.service.callers.renew(caller).map_err(Error::from) {
            // Without a lease the API key cannot be checked. Commands that use keys check it again.
            Ok(()) | Err(Error::Service(service::Error::NoLeader)) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Takes a slot among the requests in flight and a token of the rate limit. Waits briefly for them.
    async fn admit(&mut self) -> Result<(), Error> {
        if self.budget.skips_rest() {
            return Err(Error::Skipped);
        }
        if self.slot.is_none() {
            // Check the address once per batch of received commands: a reload may have changed the permitted networks.
            self.check_address()?;
        }
        let mut admitted = self.try_admit();
        if admitted.is_err() {
            self.settle().await;
        }
        while admitted.is_err() && self.budget.admits(PAUSE) {
            sleep(PAUSE).await;
            admitted = self.try_admit();
        }
        admitted
    }

    fn try_admit(&mut self) -> Result<(), Error> {
        let service = &self.redis.service;
        let caller = self.session.caller.as_ref().ok_or(Error::NoAuth)?;
        if self.slot.is_none() {
            let mut slot = Reservation::new(&service.in_flight.slots, caller.scope_in_flight().cloned());
            slot.add(1)?;
            self.slot = Some(slot);
        }
        service.addresses.take(self.client, self.class())?;
        Ok(caller.take_token(boottime_ns(&*service.env))?)
    }

    fn class(&self) -> Class {
        match self.session.database {
            Keyspace::Values => Class::Values,
            Keyspace::Cache => Class::Cache,
        }
    }

    /// Records that the buffered replies were written to the socket, and releases their memory.
    pub(super) fn sent(&mut self) {
        self.session.meter.pending.output_bytes += self.out.len() as u64;
        self.session.meter.publish();
        self.out.clear();
        self.out.shrink_to(REPLIES_BYTES_KEPT);
        self.unread.clear();
        self.budget.sent();
    }

    /// Releases the views and the in-flight slot, once all received commands are answered.
    pub(super) fn end(&mut self) {
        self.views.clear();
        self.slot = None;
    }
}
