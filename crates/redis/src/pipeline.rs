//! Carries out the commands that a client sends, in order.
//!
//! 1. A command is looked up, and its caller is checked. After `MULTI` it is queued.
//! 2. A command that uses keys takes a token of the rate limit, and waits briefly if there is none.
//! 3. Consecutive commands that use keys are [gathered](gather), and executed together.
//! 4. A read runs at once if nothing is gathered, and if this node need not ask the leader for it.
//! 5. Scans, [deletes of many keys](delete) and [blocking pops](pop) run alone, after the gathered commands.

use std::{io, sync::Arc, time::Duration};

use consensus::env::boottime_ns;
use host::listen::Stream;
use resp::reply::Writer;
use service::{
    Class,
    admission::{addresses::Client, in_flight::Reservation},
    stats::Refusal,
};
use state::ids::Keyspace;
use tokio::{
    io::AsyncWriteExt,
    time::{sleep, timeout},
};

use self::gather::Kind;
use super::{
    Redis,
    commands::{self, Answer, Args, Call, Command, CommandFn, Handler, Plain, Special, transactions::Queue},
    errors::Error,
    executor::{Part, Step},
    load::Load,
    session::Session,
    store::is_failed_condition,
    time_budget::TimeBudget,
    transaction::{BULK_KEYS_MIN, Transaction},
    views::{Abort, Views},
    words::Words,
};

mod delete;
mod gather;
mod handshake;
mod multi;
mod pop;
mod read;
mod scripts;
mod submit;
mod subscribe;

/// How long a command waits before it retries for a rate token, an in-flight slot or a leader.
const PAUSE: Duration = Duration::from_millis(5);
/// Replies are sent once the buffer holds this many bytes. It also keeps this capacity between pipelines.
const REPLIES_BYTES: usize = 64 * 1024;
/// A `DEL` whose keys have more bytes than this is not gathered.
const GATHERED_KEY_BYTES_MAX: usize = 1 << 20;

/// The commands of one connection, and what they share.
pub(super) struct Pipeline<'a> {
    redis: &'a Arc<Redis>,
    pub(super) stream: Box<dyn Stream>,
    /// How long the client may go without reading any byte of a reply.
    write_stall_max: Duration,
    /// Why replies could not be sent while commands were being executed.
    send_error: Option<io::Error>,
    pub(super) session: Session,
    /// The commands since `MULTI`, while a transaction is open.
    queue: Option<Queue>,
    pub(super) client: Client,
    /// Input that has arrived while a command was blocked.
    pub(super) early_input: Vec<u8>,
    views: Views,
    /// Replies that have not been sent.
    pub(super) out: Vec<u8>,
    /// The memory reserved for the large replies among them.
    unread: Vec<Reservation>,
    gathered: gather::Gathered,
    /// The size of the executor's reply to the last gathered command.
    last_reply_bytes: usize,
    pub(super) budget: TimeBudget,
    slot: Option<Reservation>,
    /// Whether the connection is closed after the buffered replies: after `QUIT`, or after a fatal error.
    pub(super) is_over: bool,
    pub(super) commands: u64,
    pub(super) errors: u64,
}

impl<'a> Pipeline<'a> {
    pub(super) fn new(
        redis: &'a Arc<Redis>,
        stream: Box<dyn Stream>,
        write_stall_max: Duration,
        session: Session,
    ) -> Self {
        let client = redis.service.addresses.networks().client(session.peer.ip(), std::iter::empty);
        Self {
            redis,
            stream,
            write_stall_max,
            send_error: None,
            session,
            queue: None,
            client,
            early_input: Vec::new(),
            views: Views::default(),
            out: Vec::new(),
            unread: Vec::new(),
            gathered: gather::Gathered::default(),
            last_reply_bytes: 0,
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
            // Other errors may skip the rest of the pipeline, which must not include the earlier commands.
            if !matches!(error, Error::Invalid(..)) {
                self.settle().await;
            }
            self.refuse(&error);
        }
        self.budget.end_command();
    }

    /// Answers with an error.
    pub(super) fn refuse(&mut self, error: &Error) {
        self.refuse_for(false, error);
    }

    /// Answers with an error. The command may be an `EXEC` that `is_watching` keys.
    fn refuse_for(&mut self, is_watching: bool, error: &Error) {
        self.count_error(error.refusal());
        if error.ends_pipeline() {
            self.budget.skip_rest();
        }
        error.write_for(is_watching, &mut Writer::new(&mut self.out, self.session.version));
    }

    fn count_error(&mut self, refusal: Option<Refusal>) {
        self.errors += 1;
        self.session.meter.pending.errors += 1;
        self.redis.service.metrics.observe_redis_error(self.class(), refusal == Some(Refusal::RateLimited));
        if let (Some(caller), Some(refusal)) = (&self.session.caller, refusal) {
            caller.count_refusal(refusal);
        }
    }

    /// Ends the connection after a command has panicked. The first command without a reply gets an error.
    pub(super) fn abandon(&mut self) {
        self.out.truncate(self.gathered.abandon().unwrap_or(usize::MAX));
        self.refuse(&service::Error::OutcomeUnknown.into());
        self.is_over = true;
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
        if self.session.subscriptions.is_some() && self.restrict(command, args)? {
            return Ok(());
        }
        if let Handler::Connection(special) = command.handler {
            return Box::pin(self.special(special, args)).await;
        }
        if self.queue.is_some() {
            return self.enqueue(command, args);
        }
        if command.is_of_data() {
            self.admit().await?;
        }
        if let Handler::Script = command.handler {
            let invocation = self.invocation(args).await?;
            self.gather(Step::Single(Part::Script(invocation)), Kind::Other(Load::Script)).await;
            return Ok(());
        }
        if let Handler::Publish = command.handler {
            self.gather(Step::Single(self.publication(args)?), Kind::Other(Load::Light)).await;
            return Ok(());
        }
        if let Handler::Blocking(_) = command.handler {
            return Box::pin(self.pop(args)).await;
        }
        if let Some(kind) = self.kind_to_gather(command, args)? {
            self.gather(Step::Single(Part::Command(Words::new(args))), kind).await;
            return Ok(());
        }
        if command.is_of_data() || matches!(command.handler, Handler::Select(_) | Handler::Replicas(_)) {
            self.settle_earlier().await;
        }
        if self.budget.skips_rest() && command.is_of_data() {
            return Err(Error::Skipped);
        }
        self.run_here(command, args).await
    }

    /// What the command does, if it is gathered with its neighbours.
    fn kind_to_gather(&self, command: &Command, args: Args<'_>) -> Result<Option<Kind>, Error> {
        let (service, database) = (&self.redis.service, self.session.database);
        let plain = match command.handler {
            Handler::Run(_) if !command.names_keys() => return Ok(None),
            Handler::Run(_) if command.is_readonly() => {
                let runs_now = self.gathered.is_empty() && (self.views.has(database) || service.leads(database));
                return Ok((!runs_now).then_some(Kind::Read));
            }
            Handler::Run(_) => None,
            Handler::Write(as_write, _) => as_write(args, service.bounds.value_bytes_max)?,
            Handler::Delete(_) if args.len() > 2 => {
                let bytes = || args.iter().map(|key| key.len()).sum::<usize>();
                let is_small = args.len() <= BULK_KEYS_MIN && bytes() <= GATHERED_KEY_BYTES_MAX;
                return Ok(is_small.then_some(Kind::Other(Load::Light)));
            }
            Handler::Delete(_) => commands::delete::as_write(args, service.bounds.value_bytes_max)?,
            _ => return Ok(None),
        };
        Ok(Some(plain.map_or(Kind::Other(Load::Light), Kind::Write)))
    }

    /// Executes a command that needs no turn of the executor.
    async fn run_here(&mut self, command: &Command, args: Args<'_>) -> Result<(), Error> {
        match command.handler {
            Handler::Run(run) | Handler::Session(run) | Handler::Select(run) => self.read(run, args).await,
            Handler::Scan(run) => Box::pin(self.scan(run, args)).await,
            Handler::Replicas(run) => Box::pin(self.read_replicas(run, args)).await,
            Handler::LoadScript => Box::pin(self.load_script(args)).await,
            Handler::Delete(_) => Box::pin(self.delete(args)).await,
            Handler::Flush(_) => Box::pin(self.flush(args)).await,
            Handler::Census(topic) => Box::pin(self.census(topic, args)).await,
            Handler::Write(..) | Handler::Blocking(_) | Handler::Script | Handler::Publish | Handler::Connection(_) => {
                unreachable!("it is dispatched elsewhere")
            }
        }
    }

    async fn special(&mut self, special: Special, args: Args<'_>) -> Result<(), Error> {
        use Special::{Auth, Hello, Subscribe, Unsubscribe};
        if self.queue.is_some() && matches!(special, Auth | Hello | Subscribe(_) | Unsubscribe(_)) {
            self.spoil_queue();
            return Err(Error::invalid("Command not allowed inside a transaction".to_owned()));
        }
        if !matches!(special, Special::Multi | Special::Exec | Special::Discard) {
            self.settle().await;
        }
        let said = match special {
            Special::Auth => return self.auth(args).await,
            Special::Hello => return self.hello(args).await,
            Special::Exec => return self.exec().await,
            Special::Subscribe(kind) => return self.subscribe(kind, &args[1..]).await,
            Special::Unsubscribe(kind) => {
                self.unsubscribe(kind, &args[1..]).await;
                return Ok(());
            }
            Special::Multi => self.multi().map(|()| "OK")?,
            Special::Discard => self.discard().map(|()| "OK")?,
            Special::Reset => {
                self.queue = None;
                self.session.reset();
                "RESET"
            }
            Special::Quit => {
                self.is_over = true;
                "OK"
            }
        };
        Writer::new(&mut self.out, self.session.version).simple(said);
        Ok(())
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
    pub(super) async fn admit(&mut self) -> Result<(), Error> {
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

    /// Whether the buffered replies must be sent before further commands are executed.
    pub(super) fn has_replies_due(&self) -> bool {
        self.out.len() >= REPLIES_BYTES || self.budget.is_reply_old()
    }

    /// Sends the buffered replies, and releases their memory.
    pub(super) async fn send(&mut self) -> io::Result<()> {
        self.send_error.take().map_or(Ok(()), Err)?;
        write_all(&mut self.stream, &self.out, self.write_stall_max).await?;
        self.session.meter.pending.output_bytes += self.out.len() as u64;
        self.session.meter.publish();
        self.out.clear();
        self.out.shrink_to(REPLIES_BYTES);
        self.unread.clear();
        self.budget.sent();
        Ok(())
    }

    /// Sends the replies to the first of the gathered commands. If that fails, no further command is executed.
    async fn send_early(&mut self) {
        if let Err(error) = self.send().await {
            self.lose_stream(error);
        }
    }

    /// Ends the connection with `error`, without a further command or reply.
    fn lose_stream(&mut self, error: io::Error) {
        self.send_error = Some(error);
        self.is_over = true;
        self.budget.skip_rest();
    }

    /// Releases the views and the in-flight slot, once all received commands are answered.
    pub(super) fn end(&mut self) {
        self.views.clear();
        self.slot = None;
    }
}

/// Sends `bytes`. Fails if the client reads none of them for `stall_max`.
async fn write_all(stream: &mut Box<dyn Stream>, bytes: &[u8], stall_max: Duration) -> io::Result<()> {
    let mut sent = 0;
    while sent < bytes.len() {
        match timeout(stall_max, stream.write(&bytes[sent..])).await?? {
            0 => return Err(io::ErrorKind::WriteZero.into()),
            count => sent += count,
        }
    }
    if sent > 0 {
        timeout(stall_max, stream.flush()).await??;
    }
    Ok(())
}
