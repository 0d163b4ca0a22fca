//! Carries out the commands that a client sends, in order.
//!
//! 1. A command is parsed, and its caller is checked. After `MULTI` it is queued.
//! 2. A command that uses keys takes a token of the rate limit, and waits briefly if there is none.
//! 3. It takes one of three routes: a [read], a write that reads nothing, or the executor. Consecutive commands are
//!    [gathered](gather), and executed together. A read runs at once if this node need not ask the leader for it.
//! 4. [Deletes of many keys](delete), [large trims](trim) and [blocking pops](pop) are loops over those routes.
//! 5. The connection itself executes the commands that [control] it, and those on its [own state](local).
//! 6. Calls, times and errors are [recorded](record) in the caller's journal, which clients can [inspect].

use std::{io, sync::Arc};

use commands::{Args, Command, ErrorKind, Op, Route, Spec, Step, Views, connection::Control};
use consensus::env::boottime_ns;
use executor::{Error, PAUSE};
use resp::reply::Writer;
use service::{
    Class,
    admission::{addresses::Client, callers::KnownCaller, seat::Seat},
    journal::WaitsFor,
    ledger::{Held, Reservation},
    stats::Refusal,
};
use state::ids::Store;
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};

use super::{Redis, link::Link, relay::Moved, session::Session, time_budget::TimeBudget};

mod control;
mod delete;
mod gather;
mod handshake;
mod inspect;
mod local;
mod multi;
mod once;
mod outlast;
mod parts;
mod pop;
mod read;
mod record;
mod relayed;
mod select;
mod submit;
mod subscribe;
mod track;
mod trim;

/// Replies are sent once the buffer holds this many bytes. It also keeps this capacity between pipelines.
const REPLIES_BYTES: usize = 64 * 1024;
/// Parsing and copying more arguments may take a command's whole time, and an idle node would call itself overloaded. So the time
/// of such a command begins afterwards.
const QUICK_ARGS_MAX: usize = 100_000;

/// The commands of one connection, and what they share.
pub(super) struct Pipeline<'a> {
    redis: &'a Arc<Redis>,
    pub(super) link: Link,
    /// Why replies could not be sent while commands were being executed.
    send_error: Option<io::Error>,
    pub(super) session: Session,
    pub(super) seat: Seat,
    /// The commands since `MULTI`, while a transaction is open.
    queue: Option<multi::Queue>,
    pub(super) client: Client,
    /// Input that has arrived while a command was blocked, and the memory reserved for it.
    pub(super) early_input: Vec<u8>,
    pub(super) early_reserved: Option<Reservation>,
    views: Views,
    /// Replies that have not been sent.
    pub(super) out: Vec<u8>,
    /// The memory reserved for the large replies among them.
    unread: Vec<Reservation>,
    gathered: gather::Gathered,
    recording: record::Recording,
    pub(super) budget: TimeBudget,
    slot: Option<Reservation>,
    /// Whether the connection is closed after the buffered replies: after `QUIT`, or after a fatal error.
    pub(super) is_over: bool,
    /// How many bytes of the replies are still sent, once the connection ends without answering a command.
    cut_at: Option<usize>,
    /// Set by a login: the signal that dismisses the connection, or the tenant for which it must be relayed.
    pub(super) dismissal: Option<watch::Receiver<bool>>,
    pub(super) moved: Option<Box<Moved>>,
    pub(super) commands: u64,
    pub(super) errors: u64,
    /// Why the last error reply was a refusal, if it was one.
    pub(super) last_refusal: Option<Refusal>,
    /// Whether a command has ended with an unknown outcome.
    pub(super) has_unknown_outcome: bool,
}

impl<'a> Pipeline<'a> {
    pub(super) fn new(redis: &'a Arc<Redis>, link: Link, session: Session) -> Self {
        let client = redis.service.addresses.networks().client(session.peer.ip(), std::iter::empty);
        Self {
            redis,
            link,
            send_error: None,
            session,
            seat: Seat::default(),
            queue: None,
            client,
            early_input: Vec::new(),
            early_reserved: None,
            views: Views::default(),
            out: Vec::new(),
            unread: Vec::new(),
            gathered: gather::Gathered::default(),
            recording: record::Recording::default(),
            budget: TimeBudget::new(Instant::now()),
            slot: None,
            is_over: false,
            cut_at: None,
            dismissal: None,
            moved: None,
            commands: 0,
            errors: 0,
            last_refusal: None,
            has_unknown_outcome: false,
        }
    }

    /// Checks the client's address, and that of its relay.
    ///
    /// # Errors
    /// When it is not permitted.
    pub(super) fn check_address(&self) -> Result<(), Error> {
        let networks = self.redis.service.addresses.networks();
        self.session.relayed.map_or(Ok(()), |relayed| networks.admit(relayed.relay))?;
        Ok(networks.admit(self.client)?)
    }

    /// Carries out one command. Its reply is in `out` after the next [`Pipeline::settle`]. It ends with a checkpoint, and
    /// returns that time.
    pub(super) async fn execute(&mut self, args: Args<'_>) -> Instant {
        self.count_command();
        if let Err(error) = self.dispatch(args).await {
            // Other errors may skip the rest of the pipeline, which must not include the earlier commands.
            if !error.fails_alone() {
                self.settle().await;
            }
            self.refuse(&error);
        }
        let now = fair::checkpoint();
        self.record_command(args, now);
        self.budget.end_command();
        now
    }

    /// Answers with an error.
    pub(super) fn refuse(&mut self, error: &Error) {
        self.refuse_for(false, error);
    }

    /// Answers with an error. The command may be an `EXEC` that `is_watching` keys.
    fn refuse_for(&mut self, is_watching: bool, error: &Error) {
        self.count_error(error.refusal());
        self.has_unknown_outcome |= error.is_outcome_unknown();
        if error.ends_pipeline() {
            self.budget.skip_rest();
        }
        if self.ends_for_relay(error) {
            self.hang_up();
        }
        let is_slowed = matches!(error, Error::Service(service::Error::Overloaded))
            && self.caller().is_ok_and(|caller| caller.meter.share.was_slowed());
        let error =
            if is_slowed { &service::Error::Exhausted(service::ledger::Resource::ProcessorTime).into() } else { error };
        let start = self.out.len();
        error.write_for(is_watching, &mut self.reply());
        self.note_error(record::Failed::new(&self.out[start..], error.refusal()));
    }

    /// Ends the connection after the replies so far. Later commands are skipped, and get no reply.
    fn hang_up(&mut self) {
        (self.cut_at, self.is_over) = (self.cut_at.or(Some(self.out.len())), true);
        self.budget.skip_rest();
    }

    fn count_command(&mut self) {
        self.commands += 1;
        self.session.meter.pending.commands += 1;
        self.redis.service.metrics.observe_redis_command(self.class());
    }

    fn count_error(&mut self, refusal: Option<Refusal>) {
        self.errors += 1;
        self.last_refusal = refusal;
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
        let value_bytes_max = self.redis.service.bounds.value_bytes_max;
        let text = format!(
            "the command is over {bytes_max} bytes: a value may have {value_bytes_max} bytes (max_value_size), \
             and a long list of keys must be split"
        );
        self.refuse(&commands::Error::of(ErrorKind::TooLarge, text).into());
        self.flush_recording();
    }

    async fn dispatch(&mut self, args: Args<'_>) -> Result<(), Error> {
        let command = Command::parse(args).inspect_err(|error| {
            let named = Spec::named(args).or_else(|_| Spec::named(&args[..args.len().min(1)]));
            self.recording.name = named.map_or(record::UNKNOWN, |spec| spec.name);
            if error.kind == ErrorKind::Discarded { self.end_transaction() } else { self.spoil_queue() }
        })?;
        self.begin_command(&command);
        if !matches!(command.op, Op::Control(Control::Auth(_) | Control::Hello(_) | Control::Quit | Control::Reset)) {
            self.check_caller().inspect_err(|_| self.note_refusal(&command))?;
            let is_permitted = command.check_rights(&self.caller()?.caller.rights);
            is_permitted.and_then(|()| self.check_database(&command)).inspect_err(|_| self.spoil_queue())?;
        }
        if self.session.tracking.is_some() {
            self.decide_caching(&command);
            if self.queue.is_none() {
                self.track(&command);
            }
        } else if self.session.subscriptions.is_some() && self.restrict(&command)? {
            return Ok(());
        }
        if let Op::Control(control) = command.op {
            return Box::pin(self.control(control)).await;
        }
        if self.queue.is_some() {
            return self.enqueue(&command);
        }
        if command.spec.is_rate_limited() {
            self.admit().await?;
        }
        match &command.op {
            Op::Invalid(error) => Err(error.clone().into()),
            Op::Local(local) => Box::pin(self.local(*local)).await,
            Op::Pop(pop) => Box::pin(self.pop(pop, args)).await,
            Op::Flush => Box::pin(self.flush()).await,
            Op::Delete(names) if delete::is_bulk(names) => Box::pin(self.delete(names)).await,
            _ => self.route(&command).await,
        }
    }

    /// Sends a command on its route. It is gathered with its neighbours, unless it is a read that need not or cannot wait.
    async fn route(&mut self, command: &Command<'_>) -> Result<(), Error> {
        let (service, database) = (&self.redis.service, self.session.database);
        match command.route() {
            Route::Read if !command.spec.names_keys() => return self.read_alone(command).await,
            Route::Read if self.gathered.is_empty() && self.views.has(database) => return self.read(command).await,
            Route::Read if self.gathered.is_empty() && service.leads(database) => {
                return Box::pin(self.read_on_new_view(command)).await;
            }
            Route::Read => self.gathered.push_read(command, self.out.len()),
            Route::Write => self.gathered.push_write(command, service.bounds.value_bytes_max, self.out.len())?,
            Route::Executor => {
                let step = Step::Single(self.part(command)?);
                self.gathered.push(command.spec.name, step, command.load(), self.out.len());
                if command.args.len() > QUICK_ARGS_MAX {
                    self.budget.sent();
                }
            }
        }
        self.settle_if_full().await;
        Ok(())
    }

    /// The deadline of a further attempt, after one that a long entry in the store's log may have delayed.
    fn retry_deadline(&mut self, store: Store) -> Instant {
        self.budget.delay(|deadline| self.redis.service.extend(store, deadline))
    }

    /// The authenticated caller.
    fn caller(&self) -> Result<&Arc<KnownCaller>, Error> {
        self.session.caller.as_ref().ok_or(Error::NoAuth)
    }

    /// Reserves memory for what the client has sent.
    fn hold(&self, held: &mut Held, bytes: usize) -> Result<(), Error> {
        Ok(held.resize(&self.redis.service.in_flight.body_bytes, self.session.scope_in_flight(), bytes)?)
    }

    /// A writer of the next reply.
    fn reply(&mut self) -> Writer<'_> {
        Writer::new(&mut self.out, self.session.version)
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
            Box::pin(sleep(PAUSE)).await;
            fair::edit_lap(|lap| lap.explain_idle(0, u64::MAX));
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
            Store::Values => Class::Values,
            Store::Cache => Class::Cache,
        }
    }

    /// Whether the buffered replies must be sent before further commands are executed.
    pub(super) fn has_replies_due(&self, now: Instant) -> bool {
        self.out.len() >= REPLIES_BYTES || self.budget.is_reply_old(now)
    }

    /// Sends the buffered replies, and releases their memory.
    pub(super) async fn send(&mut self) -> io::Result<()> {
        self.send_error.take().map_or(Ok(()), Err)?;
        if let Some(bytes) = &mut self.cut_at {
            self.out.truncate(std::mem::take(bytes));
        }
        self.flush_recording();
        self.publish_status();
        self.session.connection.wait_for(WaitsFor::Read);
        self.link.write(&self.out).await?;
        self.session.connection.wait_for(WaitsFor::Reply);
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
            self.lose_link(error);
        }
    }

    /// Ends the connection with `error`, without a further command or reply.
    pub(super) fn lose_link(&mut self, error: io::Error) {
        self.send_error = Some(error);
        self.is_over = true;
        self.budget.skip_rest();
    }

    /// Frees the buffers of an idle connection.
    pub(super) fn rest(&mut self) {
        (self.out, self.gathered) = Default::default();
    }

    /// Releases the views and the in-flight slot, once all received commands are answered.
    pub(super) fn end(&mut self) {
        self.views.clear();
        self.slot = None;
    }
}
