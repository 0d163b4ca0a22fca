//! Carries out the commands that a client sends, in order.
//!
//! 1. A command's caller is checked. After `MULTI` the command is queued.
//! 2. A command that uses keys is [admitted](admit).
//! 3. It takes one of two routes: a [read], or the executor. Consecutive commands are
//!    [gathered](gather), and [submitted](patience) together. A read runs at once if this node need not ask the leader for it.
//! 4. [Deletes of many keys](delete), [large trims](trim) and [blocking pops](pop) take those routes several times.
//! 5. The connection itself executes the commands that [control] it, and those on its [own state](local).

use std::io;

use commands::{Args, Command, ErrorKind, Op, Route, Spec, Step, Views, connection::Control};
use executor::{Class, Context, Error, Obstacle, Patience};
use resp::reply::Writer;
use service::{
    journal::WaitsFor,
    ledger::{Held, Reservation, Resource},
};
use tokio::time::Instant;

use crate::{
    Redis,
    link::{FLOODED, FULL, Link, Transport},
    recorder::{Recorder, UNKNOWN},
    relay::Moved,
    replies::{REPLIES_BYTES, Replies},
    session::Session,
};

mod admit;
mod control;
mod delete;
mod functions;
mod gather;
mod handshake;
mod local;
mod multi;
mod mute;
mod once;
mod order;
mod parts;
mod patience;
mod pop;
mod read;
mod relayed;
mod scripts;
mod subscribe;
mod track;
mod trim;

/// Parsing and copying more arguments may take a command's whole time, and an idle node would call itself overloaded. So the time
/// of such a command begins afterwards.
const QUICK_ARGS_MAX: usize = 100_000;

/// A command, or why it is refused.
pub(super) type Parsed<'a> = Result<Command<'a>, commands::Error>;

/// The commands of one connection, and what they share.
pub(super) struct Pipeline<'a> {
    redis: &'a Redis,
    pub(super) link: Link,
    pub(super) session: Session,
    pub(super) replies: Replies,
    pub(super) recorder: Recorder<'a>,
    pub(super) context: Context,
    /// Set by a login whose connection must be relayed.
    pub(super) moved: Option<Box<Moved>>,
    gathered: gather::Gathered,
    /// The views and the in-flight slot that the received commands share.
    views: Views,
    slot: Option<Reservation>,
    /// Whether this node's replica has caught up with the scripts since the last input arrived.
    pub(super) has_all_scripts: bool,
    /// Whether the current command is the last of its input, which the connection frees before it settles.
    pub(super) is_last: bool,
    /// Whether the current command has arrived alone, after all earlier replies were sent.
    pub(super) is_lone: bool,
}

impl<'a> Pipeline<'a> {
    pub(super) fn new(redis: &'a Redis, transport: Transport, session: Session) -> Self {
        let (link, recorder, context) =
            (Link::new(transport), Recorder::new(&redis.service), Context::new(Instant::now()));
        let (replies, moved, gathered, views, slot) = Default::default();
        Self {
            redis,
            link,
            session,
            replies,
            recorder,
            context,
            moved,
            gathered,
            views,
            slot,
            has_all_scripts: false,
            is_last: false,
            is_lone: false,
        }
    }

    /// Carries out one command. It has its reply after the next [`Pipeline::settle`]. Returns the time at its end.
    pub(super) async fn execute(&mut self, args: Args<'_>, parsed: &Parsed<'_>) -> Instant {
        self.recorder.count_command(&self.session);
        let done = match parsed {
            Ok(command) => self.dispatch(command).await,
            Err(error) => Err(self.note_malformed(args, error)),
        };
        if let Err(error) = done {
            // Other errors may skip the rest of the pipeline, which must not include the earlier commands.
            if !matches!(&error, Error::Command(error) if error.fails_alone()) {
                self.settle().await;
            }
            self.refuse_or_hang_up(parsed.as_ref().ok(), &error);
        }
        let now = if self.gathered.is_empty() { fair::checkpoint() } else { self.gathered.pace() };
        match self.gathered.is_empty() {
            true => {
                self.context.next_turn();
                self.recorder.record_command(&self.session, args, now);
            }
            false => self.recorder.record_call(&self.session, args),
        }
        if self.replies.is_muted() {
            Box::pin(self.count_muted()).await;
        }
        now
    }

    #[cold]
    fn note_malformed(&mut self, args: Args<'_>, error: &commands::Error) -> Error {
        let named = Spec::named(args).or_else(|_| Spec::named(&args[..args.len().min(1)]));
        self.recorder.name = named.map_or(UNKNOWN, |spec| spec.name);
        self.session.lacks_database |= self.recorder.name == "select";
        if error.kind == ErrorKind::Discarded {
            self.session.end_transaction()
        } else {
            self.session.spoil_queue()
        }
        error.clone().into()
    }

    async fn dispatch(&mut self, command: &Command<'_>) -> Result<(), Error> {
        let Self { redis, session, replies, recorder, .. } = self;
        recorder.begin_command(session, command);
        if !matches!(command.op, Op::Control(Control::Auth(_) | Control::Hello(_) | Control::Quit | Control::Reset)) {
            let caller = session.caller.as_mut().ok_or(Error::NoAuth);
            caller
                .and_then(|caller| redis.executor.check_caller(caller))
                .inspect_err(|_| session.note_refusal(command))?;
            let is_permitted = command.check_rights(&session.caller()?.caller.rights);
            is_permitted.and_then(|()| session.check_database(command)).inspect_err(|_| session.spoil_queue())?;
        }
        if session.subscriptions.is_some() {
            let restricted = session.restrict(command, replies.writer(session.version));
            if restricted.inspect_err(|_| session.note_refusal(command))? {
                return Ok(());
            }
            session.decide_caching(command);
            let is_observed = self.observes(command);
            match &mut self.session.queue {
                Some(queue) => queue.is_observed |= is_observed,
                None => self.track(command, is_observed),
            }
        }
        if let Op::Control(control) = &command.op {
            return Box::pin(self.control(control.clone())).await;
        }
        if self.session.queue.is_some() {
            return self.enqueue(command).await;
        }
        if command.spec.is_rate_limited() {
            self.admit().await?;
        }
        match &command.op {
            Op::Invalid(error) => Err(error.clone().into()),
            Op::Local(local) => Box::pin(self.local(*local)).await,
            Op::Pop(pop) => Box::pin(self.pop(pop, command.args)).await,
            Op::Flush => Box::pin(self.flush()).await,
            Op::FlushAll => Box::pin(self.flush_all()).await,
            Op::Delete(names) if delete::is_bulk(names) => Box::pin(self.delete(names)).await,
            _ => self.route(command).await,
        }
    }

    /// Sends a command on its route. It is gathered with its neighbours, unless it is a read that need not or cannot wait.
    async fn route(&mut self, command: &Command<'_>) -> Result<(), Error> {
        let (service, store, offset) = (&self.redis.service, self.session.database.store(), self.replies.bytes.len());
        match command.route() {
            Route::Read if !command.spec.names_keys() => return self.read_alone(command).await,
            Route::Read if self.gathered.is_empty() && self.views.has(store) => return self.read(command).await,
            Route::Read if self.gathered.is_empty() && service.leads(store) => {
                return self.read_on_new_view(command).await;
            }
            Route::Read => self.gathered.push_read(command, offset),
            _ if self.observes(command) => {
                self.settle_earlier().await;
                let step = Step::Single(self.part(command).await?);
                Box::pin(self.observe(step, command.load())).await;
            }
            Route::Write => self.gathered.push_write(command, offset),
            Route::Executor => {
                let step = Step::Single(self.part(command).await?);
                self.gather(step, command.load());
                if command.args.len() > QUICK_ARGS_MAX {
                    self.context.renew();
                }
            }
        }
        self.settle_if_full().await;
        Ok(())
    }

    /// Whether further commands could still share a commit with earlier ones.
    pub(super) fn is_gathering(&self) -> bool {
        !self.gathered.is_empty() && !self.replies.are_last
    }

    /// Answers with an error.
    pub(super) fn refuse(&mut self, error: &Error) {
        self.refuse_for(false, error);
    }

    /// Answers with an error. The command may be an `EXEC` that `is_watching` keys.
    fn refuse_for(&mut self, is_watching: bool, error: &Error) {
        let class = error.class();
        self.recorder.has_unknown_outcome |= class == Class::Unknown;
        if class.ends_pipeline() {
            self.context.skip_rest();
        }
        let has_waited = class == Class::TryAgain(Obstacle::Outage) && self.session.patience() != Patience::None;
        // The client's next connection is relayed, or goes to another node.
        if (matches!(error, Error::Service(service::Error::Absent(_))) && self.has_relay())
            || (has_waited && self.is_leaving())
            || self.session.is_sent_away
        {
            self.hang_up();
        }
        let is_slowed = matches!(error, Error::Service(service::Error::Overloaded))
            && self.session.caller().is_ok_and(|caller| caller.meter.share.was_slowed());
        let error = if is_slowed { &service::Error::Exhausted(Resource::ProcessorTime).into() } else { error };
        let start = self.replies.bytes.len();
        error.write_for(is_watching, &mut self.reply());
        self.recorder.count_error(&self.session, &self.replies.bytes[start..], error.refusal());
    }

    /// Answers a command that is larger than `bytes_max`.
    pub(super) async fn refuse_too_large(&mut self, bytes_max: usize) {
        let value_bytes_max = self.session.sizes(&self.redis.service).value_bytes_max;
        let text = format!(
            "the command is over {bytes_max} bytes: a value may have {value_bytes_max} bytes (max_value_size), \
             and a long list of keys must be split"
        );
        self.refuse_unparsed(commands::Error::over(text, value_bytes_max).into()).await;
    }

    /// Answers a command that was skipped while it arrived.
    pub(super) async fn refuse_unparsed(&mut self, error: Error) {
        self.settle().await;
        self.session.spoil_queue();
        self.refuse(&error);
        self.recorder.flush(&self.session);
        self.count_muted().await;
    }

    /// Ends the connection after the replies so far. Later commands are skipped, and get no reply.
    fn hang_up(&mut self) {
        self.replies.cut();
        self.context.skip_rest();
    }

    /// Ends the connection with `error`, without a further command or reply. Returns the error of those commands.
    pub(super) fn lose_link(&mut self, error: io::Error) -> Error {
        self.link.error = Some(error);
        self.hang_up();
        Error::Skipped
    }

    /// Ends the connection after a command has panicked. The first command without a reply gets an error.
    pub(super) fn abandon(&mut self) {
        self.replies.bytes.truncate(self.gathered.abandon().unwrap_or(usize::MAX));
        self.refuse(&service::Error::OutcomeUnknown.into());
        self.replies.are_last = true;
    }

    /// Reserves memory for what the client has sent.
    fn hold(&self, held: &mut Held, bytes: usize) -> Result<(), Error> {
        Ok(held.resize(&self.redis.service.in_flight.body_bytes, self.session.scope_in_flight(), bytes)?)
    }

    /// A writer of the next reply.
    fn reply(&mut self) -> Writer<'_> {
        self.replies.writer(self.session.version)
    }

    /// Whether the buffered replies must be sent before further commands are executed.
    pub(super) fn has_replies_due(&self, now: Instant) -> bool {
        self.replies.bytes.len() >= REPLIES_BYTES || self.context.is_reply_old(now)
    }

    /// Checks that a further command may be executed.
    fn check_goes_on(&self) -> Result<(), Error> {
        match () {
            () if self.link.is_flooded => Err(FLOODED.into()),
            () if self.link.is_full() => Err(FULL.into()),
            () if self.context.skips_rest() => Err(Error::Skipped),
            () => Ok(()),
        }
    }

    /// Sends the buffered replies, and releases their memory. If the client floods the link, the rest stays, and they are the last.
    pub(super) async fn send(&mut self) -> io::Result<()> {
        let Self { redis, link, session, replies, recorder, views, .. } = self;
        link.error.take().map_or(Ok(()), Err)?;
        recorder.flush(session);
        recorder.publish_status(session);
        session.connection.wait_for(WaitsFor::Read);
        if let Transport::Collected(collected) = &mut link.transport {
            collected.adopt(&mut replies.reserved);
        }
        // A view that waited for the client would keep the old versions of all tenants' rows.
        let sent = link.write(replies.unsent(), session.input_account(&redis.service), || views.clear()).await?;
        session.connection.wait_for(WaitsFor::Reply);
        recorder.traffic.output_bytes += sent as u64;
        recorder.publish_traffic(session);
        if link.is_flooded {
            replies.keep_after(sent);
        } else {
            replies.clear();
        }
        self.context.renew_at(fair::now());
        Ok(())
    }

    /// Moves the next chunk of early input to the end of `input`. Returns false if there is none.
    pub(super) fn take_early(&mut self, input: &mut Vec<u8>) -> bool {
        let bytes = self.link.early.take_chunk(input);
        self.recorder.traffic.input_bytes += bytes as u64;
        bytes > 0
    }

    /// Frees the buffers of an idle connection.
    pub(super) fn rest(&mut self) {
        (self.replies.bytes, self.gathered) = Default::default();
        self.context.rest();
    }

    /// Releases the views and the in-flight slot, once all received commands are answered or one of them waits.
    pub(super) fn release(&mut self) {
        self.views.clear();
        self.slot = None;
        self.has_all_scripts = false;
    }
}
