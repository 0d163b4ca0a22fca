//! A connection of a Redis client: reads commands, and sends replies.
//!
//! 1. The commands that have arrived are executed in order, and their replies are buffered.
//! 2. Replies are sent when no more commands are waiting, when the buffer is full, or when the oldest reply has waited
//!    too long. Nothing more is executed until they are sent, and a client that reads them may send a pipeline of any
//!    length. The [link](crate::link) keeps the commands of a client that does not.
//! 3. A connection has no idle timeout while its API key is valid. It releases its buffers while it is idle.
//! 4. A subscriber is sent its messages while the connection waits for commands.
//! 5. At a shutdown a connection is served once more, since the client may be sending a command. It is closed after
//!    the replies to that pipeline or transaction, or after a short silence. Clients do not repeat what is half answered.

mod flood;
mod other_protocol;
mod relaying;

use std::{
    io,
    panic::AssertUnwindSafe,
    pin::{Pin, pin},
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use commands::{ArgList, Command, Database, Op, connection::Local};
use executor::{Error, PIPELINE_GAP, Patience};
use futures_util::{
    FutureExt,
    future::{Abortable, OptionFuture},
};
use host::listen::{Connection, Stream, Times, close, told_to_stop};
use resp::{
    reply::Version,
    request::{Bounds, Next, Parser},
};
use service::{
    StreamSignal,
    admission::{
        callers::{KeyExpiry, KnownCaller},
        seat::Seat,
    },
    journal::WaitsFor,
    ledger::{Held, Resource, SMALL_HELD_BYTES},
};
use timing::{FAREWELL_TIME_MAX, LINGER_TIME_MAX, RETRY_PAUSE};
use tokio::{
    sync::watch,
    time::{Instant, Sleep, sleep, timeout},
};

use super::{
    Redis,
    link::Transport,
    pipeline::{Parsed, Pipeline},
    relay,
    session::Session,
};

/// The initial and the maximum size of one read, in bytes. A large command with a reservation is read in larger pieces.
const READ_BYTES_MIN: usize = 1_024;
const READ_BYTES_MAX: usize = 64 * 1024;
/// So many further reads may add to the commands that have arrived. Then the connection answers all, and waits for its turn.
const FURTHER_READS_MAX: usize = 32;
/// A connection releases its buffers after this long without input.
const IDLE_AFTER: Duration = Duration::from_secs(1);
/// A connection is *busy* after so many inputs in a row that each came within this time. It keeps the memory of its work between them.
const BUSY_INPUTS_MIN: u32 = 16;
const BUSY_GAP_MAX: Duration = Duration::from_millis(100);
/// The read timeout of an idle, authenticated connection. Nothing happens when it expires.
const IDLE_POLL_INTERVAL: Duration = Duration::from_secs(3_600);
/// How long the refusal of an address waits to see whether the connection is only a probe.
const PROBE_WAIT_MAX: Duration = Duration::from_millis(100);
/// The bytes allowed for a command's name, options and framing, in addition to its keys and values.
const SYNTAX_BYTES_MAX: usize = 64 * 1024;
/// The most bytes and arguments of a delete or a script call. They suffice for all keys of the largest reply to `KEYS`.
const MANY_KEYS_BYTES_MAX: usize = 32 << 20;
const ARGS_MAX: usize = 1 << 21;
/// The memory of an argument beside its bytes: its position in the parser, and its slice.
const ARG_OVERHEAD_BYTES: usize = 32;
/// A tenant with no more connections may wait for memory, however much the sockets of others hold.
const FEW_CONNECTIONS: u64 = 32;

/// Serves a connection until it is closed.
pub(super) async fn serve(redis: &Arc<Redis>, stream: Box<dyn Stream>, connection: Connection) {
    let Connection { peer, dialed, surplus, slots, times, shutdown } = connection;
    let (published, killed) = redis.service.open_connection(peer, "resp2");
    let session = Session::new(&redis.service, published, peer);
    let mut client = Serving {
        redis,
        times,
        shutdown,
        parser: Parser::default(),
        input: Vec::new(),
        read_bytes: READ_BYTES_MIN,
        reserved: Held::default(),
        silence: Box::pin(sleep(IDLE_AFTER)),
        silent_since: Instant::now(),
        quick_inputs: 0,
        has_read_ahead: false,
        farewell: None,
        database: Database::default(),
        pipeline: Pipeline::new(redis, Transport::Socket { stream, write_stall_max: times.write_stall_max }, session),
    };
    (client.pipeline.session.seat, client.pipeline.session.dialed) = (Seat::new(surplus), dialed);
    redis.service.metrics.redis_connections().inc();
    let mut moved = None;
    let serving = async {
        if let Err(refusal) = client.pipeline.session.check_address(&redis.service) {
            // A probe of the port closes without a word, and needs no refusal.
            if let Ok(Ok(0)) = timeout(PROBE_WAIT_MAX, client.pipeline.link.transport.read(&mut client.input)).await {
                return Ok(());
            }
            client.pipeline.refuse(&refusal);
            return client.pipeline.send().await;
        }
        client.run().await?;
        if client.pipeline.link.is_flooded {
            return Box::pin(client.refuse_flood()).await;
        }
        moved = client.pipeline.moved.take();
        let Some(moved) = &moved else { return Ok(()) };
        Box::pin(client.relay(moved, slots)).await
    };
    let ended = Abortable::new(serving, killed).await.unwrap_or_else(|_| Err(io::Error::other("it was killed")));
    redis.service.metrics.redis_connections().dec();
    let Pipeline { recorder, session, .. } = &mut client.pipeline;
    recorder.publish_traffic(session);
    let (commands, errors) = (recorder.commands, recorder.errors);
    let caller = session.caller.as_ref().or(moved.as_ref().map(|moved| &moved.caller));
    let caller = caller.map(|known| tracing::field::display(known.caller.id));
    let duration_ms = u64::try_from(session.began.elapsed().as_millis()).unwrap_or(u64::MAX);
    let reason = ended.as_ref().err().map(tracing::field::display);
    // Load balancers and the other nodes' Sentinels probe the port every second.
    if commands + errors > 0 || caller.is_some() || reason.is_some() {
        tracing::info!(commands, errors, duration_ms, caller, reason, "redis connection ended");
    }
    if let (Ok(()), Transport::Socket { stream, .. }) = (ended, client.pipeline.link.transport) {
        // Errors while closing do not matter.
        drop(timeout(LINGER_TIME_MAX, close(stream)).await);
    }
}

fn invalid(text: impl ToString) -> Error {
    commands::Error::invalid(text.to_string()).into()
}

/// Whether a command gets the larger bound on its size, which fits the keys of a bulk delete.
fn takes_many_keys(parsed: &Parsed<'_>) -> bool {
    parsed.as_ref().is_ok_and(|it| {
        it.op.runs_lua() || matches!(it.op, Op::Delete(_) | Op::Local(Local::LoadScript(_) | Local::Function(_)))
    })
}

/// The state of one connection.
struct Serving<'a> {
    redis: &'a Redis,
    times: Times,
    /// Becomes true when the connection must end: at a shutdown, or when it is [dismissed](crate::dismissal).
    shutdown: watch::Receiver<bool>,
    parser: Parser,
    /// Input that has not been parsed yet.
    input: Vec<u8>,
    /// How much to read next.
    read_bytes: usize,
    /// A large command's reservation of `body_bytes_in_flight_max`.
    reserved: Held,
    /// Ends a wait for input. Moving a timer is cheaper than starting one.
    silence: Pin<Box<Sleep>>,
    /// When the wait for input began.
    silent_since: Instant,
    /// How many inputs in a row have followed the last one closely.
    quick_inputs: u32,
    has_read_ahead: bool,
    /// When the connection first went on after it was told to end.
    farewell: Option<Instant>,
    /// The database whose signal `shutdown` is.
    database: Database,
    pipeline: Pipeline<'a>,
}

/// How a wait for input has ended.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Received {
    Input,
    /// The connection is busy no longer, or has another task than to wait.
    Nothing,
    /// The connection should be closed.
    End,
}

impl Serving<'_> {
    async fn run(&mut self) -> io::Result<()> {
        loop {
            let goes_on = match self.await_input().await? {
                // Boxed, so that an idle connection does not hold the memory of this future.
                Received::Input => Box::pin(self.serve_while_busy()).await?,
                Received::Nothing => true,
                Received::End => self.refuse_surplus().await?,
            };
            if !goes_on {
                return Ok(());
            }
        }
    }

    /// Serves the input that has arrived, and what follows it while the connection is busy. Returns whether the connection stays open.
    async fn serve_while_busy(&mut self) -> io::Result<bool> {
        while self.serve_input().await? {
            self.silent_since = fair::now();
            if !self.is_busy() {
                return Ok(true);
            }
            match self.await_input().await? {
                Received::Input => {}
                Received::Nothing => return Ok(true),
                Received::End => return self.refuse_surplus().await,
            }
        }
        Ok(false)
    }

    fn is_busy(&self) -> bool {
        self.quick_inputs >= BUSY_INPUTS_MIN && self.pipeline.session.subscriptions.is_none()
    }

    async fn await_input(&mut self) -> io::Result<Received> {
        if let Some(known) = &self.pipeline.session.caller {
            fair::work_for(&known.meter.share, self.pipeline.session.share_wait_max(known)).await;
        }
        self.pipeline.recorder.await_client(&self.pipeline.session);
        match self.pipeline.session.subscriptions {
            _ if self.has_read_ahead => Ok(Received::Input),
            None if self.pipeline.session.version == Version::Resp2 => self.receive().await,
            None => self.receive_unless_summoned().await,
            Some(_) => Box::pin(self.deliver_and_receive()).await,
        }
    }

    /// Tells a connection beyond the limit why it is closed. Returns false.
    async fn refuse_surplus(&mut self) -> io::Result<bool> {
        if self.pipeline.session.seat.is_surplus() {
            self.pipeline.refuse(&service::Error::Exhausted(Resource::Connections).into());
            Box::pin(self.pipeline.send()).await?;
        }
        Ok(false)
    }

    /// Executes the input, and sends the replies. Returns whether the connection stays open.
    async fn serve_input(&mut self) -> io::Result<bool> {
        if self.pipeline.recorder.commands == 0 && other_protocol::is_tls(&self.input) {
            // A TLS client cannot display the reply, but its library then reports that the port has no TLS.
            const MISTAKE: &str = "the client began a TLS handshake, but this port has no TLS";
            self.pipeline.refuse(&invalid(MISTAKE));
            self.pipeline.send().await?;
            return Err(io::Error::other(MISTAKE));
        }
        let now = fair::now();
        self.quick_inputs =
            if now < self.silent_since + BUSY_GAP_MAX { self.quick_inputs.saturating_add(1) } else { 0 };
        self.pipeline.context.received(self.silent_since, now);
        self.pipeline.recorder.received_at = now;
        self.pipeline.session.connection.wait_for(WaitsFor::Reply);
        fair::restart_lap_after(self.silent_since);
        let answered = AssertUnwindSafe(pin!(self.answer())).catch_unwind().await;
        let missing_bytes = answered.unwrap_or_else(|_| {
            self.pipeline.abandon();
            Ok(0)
        })?;
        if self.pipeline.moved.is_some() {
            return self.pipeline.send().await.map(|()| false);
        }
        if let Some(dismissal) = self.pipeline.session.dismissal.take().filter(|_| !*self.shutdown.borrow()) {
            (self.shutdown, self.database) = (dismissal, Database::default());
        }
        if std::mem::replace(&mut self.database, self.pipeline.session.database) != self.database {
            self.redis.follow_database(&self.pipeline.session, &mut self.shutdown);
        }
        self.has_read_ahead = self.pipeline.take_early(&mut self.input);
        if !self.has_read_ahead {
            let is_last = self.pipeline.context.skips_rest() || *self.shutdown.borrow();
            self.has_read_ahead = is_last && Box::pin(self.read_ahead()).await?;
        }
        if self.pipeline.session.tracking.is_some() {
            // A client learns of its own writes together with their replies.
            Box::pin(self.pipeline.deliver()).await?;
        }
        self.pipeline.send().await?;
        if self.pipeline.replies.are_last {
            return Ok(false);
        }
        if *self.shutdown.borrow() {
            let has_more = self.has_read_ahead || self.pipeline.link.early.bytes() > 0;
            let is_unfinished = has_more || self.pipeline.session.queue.is_some();
            if !is_unfinished || self.farewell.get_or_insert(now).elapsed() > FAREWELL_TIME_MAX {
                return Ok(false);
            }
        }
        self.reserve_input(missing_bytes).await?;
        if !self.input.is_empty() {
            // A long command may arrive in many pieces, with no other checkpoint between them.
            fair::checkpoint();
        }
        Ok(!self.pipeline.replies.are_last)
    }

    /// Waits briefly for more commands of a pipeline that has failed or is the last, and returns whether any input arrived.
    ///
    /// This happens before the replies are sent. Afterwards, the rest of the pipeline would look like the next command of a client
    /// that has read them.
    async fn read_ahead(&mut self) -> io::Result<bool> {
        if !self.input.is_empty() {
            return Ok(false);
        }
        self.input.reserve(self.read_bytes);
        let count = timeout(PIPELINE_GAP, self.pipeline.link.transport.read(&mut self.input)).await.unwrap_or(Ok(0))?;
        self.pipeline.recorder.traffic.input_bytes += count as u64;
        if count == 0 {
            self.pipeline.context.end_pipeline();
        }
        Ok(count > 0)
    }

    /// Executes the commands that have arrived. Returns a lower bound on the bytes that the next command still lacks.
    async fn answer(&mut self) -> io::Result<usize> {
        let mut input = std::mem::take(&mut self.input);
        let (mut received, mut reads_left) = (&input[..], FURTHER_READS_MAX);
        let (command_bytes_max, mut bounds) = self.bounds();
        let missing_bytes = loop {
            bounds.authenticated = self.pipeline.session.caller.is_some();
            let (received_bytes, mut now) = (received.len(), None);
            match self.parser.next(&mut received, &bounds) {
                Ok(Next::Request(request)) => {
                    let args: ArgList<'_> = request.iter().collect();
                    let parsed = Command::parse(&args);
                    self.pipeline.is_lone &= received.is_empty();
                    if !bounds.authenticated && other_protocol::is_http(&args) {
                        self.pipeline.settle().await;
                        self.pipeline.replies.bytes.extend_from_slice(other_protocol::HTTP_RESPONSE);
                        self.pipeline.recorder.errors += 1;
                        self.pipeline.replies.are_last = true;
                    } else if self.pipeline.recorder.commands == 0 && args[0] == relay::COMMAND.as_bytes() {
                        Box::pin(self.pipeline.answer_relay(&args)).await;
                    } else if received_bytes - received.len() <= command_bytes_max || takes_many_keys(&parsed) {
                        self.pipeline.is_last = received.is_empty() && self.reserved.bytes() > 0;
                        now = Some(self.pipeline.execute(&args, &parsed).await);
                        if self.pipeline.moved.is_some() {
                            // The target gets the handshake, and all that has followed it.
                            resp::request::write(&mut self.input, &args);
                            self.input.extend_from_slice(received);
                            while self.pipeline.take_early(&mut self.input) {}
                            return Ok(0);
                        }
                    } else {
                        self.pipeline.refuse_too_large(command_bytes_max).await;
                    }
                }
                Ok(Next::TooLarge { lacks_memory: true, .. }) => {
                    self.pipeline
                        .refuse_unparsed(service::Error::too_large(bounds.memory_bytes_max, Resource::Memory).into())
                        .await;
                }
                Ok(Next::TooLarge { .. }) => self.pipeline.refuse_too_large(bounds.request_bytes_max).await,
                Ok(Next::Incomplete { missing_bytes }) => {
                    self.pipeline.is_lone = false;
                    let may_have_more = !received.is_empty() || input.len() == input.capacity();
                    if !(may_have_more
                        && reads_left > 0
                        && !self.pipeline.is_last
                        && self.pipeline.is_gathering()
                        && received.len() + missing_bytes <= SMALL_HELD_BYTES)
                    {
                        break missing_bytes;
                    }
                    let parsed = input.len() - received.len();
                    input.drain(..parsed);
                    reads_left = if self.receive_more(&mut input) { reads_left - 1 } else { 0 };
                    received = &input;
                }
                Err(error) => {
                    self.pipeline.settle().await;
                    self.pipeline.refuse(&invalid(error));
                    self.pipeline.replies.are_last = true;
                }
            }
            if self.pipeline.replies.are_last {
                break 0;
            }
            // The last replies are left to the caller, which may have to read ahead first.
            if !received.is_empty() && self.pipeline.has_replies_due(now.unwrap_or_else(fair::checkpoint)) {
                self.pipeline.settle().await;
                Box::pin(self.pipeline.send()).await?;
                // A client that reads slowly does not make its next command slow.
                fair::lap(Instant::now());
            }
        };
        let parsed = input.len() - received.len();
        self.input = input;
        self.input.drain(..parsed);
        if std::mem::take(&mut self.pipeline.is_last) {
            // The gathered command has its own copy, which the reservation covers from here on.
            self.input.shrink_to(READ_BYTES_MAX);
        }
        self.pipeline.settle_gathered().await;
        self.pipeline.release();
        Ok(missing_bytes)
    }

    /// Reads input that has arrived already, so that it shares a commit with the gathered commands. Returns whether there was any.
    fn receive_more(&mut self, input: &mut Vec<u8>) -> bool {
        self.pipeline.has_all_scripts = false;
        if self.pipeline.take_early(input) {
            return true;
        }
        self.read_bytes = (4 * self.read_bytes).min(READ_BYTES_MAX);
        input.reserve_exact(self.read_bytes.saturating_sub(input.len()).max(READ_BYTES_MIN));
        // The end of the input, or its error, shows again when the connection reads next.
        let count = self.pipeline.link.transport.read(input).now_or_never().and_then(Result::ok).unwrap_or(0);
        self.pipeline.recorder.traffic.input_bytes += count as u64;
        count > 0
    }

    /// The most bytes of an ordinary command, and the bounds of one that takes many keys.
    fn bounds(&self) -> (usize, Bounds) {
        let service = &self.redis.service;
        let share_bytes = service.in_flight.body_bytes.share_max();
        let command_bytes_max = share_bytes.min(self.pipeline.session.capacity(service).bytes_max) + SYNTAX_BYTES_MAX;
        let request_bytes_max = MANY_KEYS_BYTES_MAX.min(share_bytes).max(command_bytes_max);
        let memory_bytes_max = service.in_flight.budget.idle_bytes();
        (command_bytes_max, Bounds { args_max: ARGS_MAX, request_bytes_max, memory_bytes_max, ..Bounds::REDIS })
    }

    /// Reads more input.
    async fn receive(&mut self) -> io::Result<Received> {
        if self.pipeline.take_early(&mut self.input) {
            return Ok(Received::Input);
        }
        if self.input.is_empty() && self.redis.service.in_flight.budget.is_full() {
            self.release_buffers(true);
        }
        self.input.reserve(self.read_bytes);
        let free_bytes = self.input.capacity() - self.input.len();
        let (is_stopping, is_between_commands) = (*self.shutdown.borrow(), self.input.is_empty());
        let wait_max = if is_stopping { FAREWELL_TIME_MAX } else { IDLE_AFTER };
        let (began, mut login): (_, Option<StreamSignal>) = (fair::now(), None);
        self.silence.as_mut().reset(began + wait_max);
        let count = loop {
            let read = tokio::select! {
                biased;
                read = self.pipeline.link.transport.read(&mut self.input) => Some(read),
                () = async { self.pipeline.is_lone = is_between_commands; (&mut self.silence).await } => None,
                Some(_) = OptionFuture::from(login.as_mut().map(|signal| Box::pin(signal.changed()))) => None,
                () = told_to_stop(&mut self.shutdown), if !is_stopping => {
                    // A command that is already on its way still gets its reply.
                    timeout(FAREWELL_TIME_MAX, self.pipeline.link.transport.read(&mut self.input)).await.ok()
                }
            };
            if let Some(count) = read {
                break count?;
            }
            if std::mem::take(&mut self.quick_inputs) >= BUSY_INPUTS_MIN && !*self.shutdown.borrow() {
                self.release_buffers(false);
                return Ok(Received::Nothing);
            }
            let (service, caller) = (&self.redis.service, &self.pipeline.session.caller);
            login = caller.as_ref().map(|known| service.signal_for(known));
            let has_ended = |known: &Arc<KnownCaller>| {
                let mut known = known.clone();
                matches!(service.callers.renew_with(&mut known, KeyExpiry::Checked), Err(service::Error::Unauthorized))
                    || known.caller.has_expired(|| service.env.unix_ms())
            };
            let is_logged_in = !caller.as_ref().is_none_or(has_ended);
            if *self.shutdown.borrow() || !self.may_be_silent(began.elapsed(), is_logged_in) {
                return Ok(Received::End);
            }
            let wait_max = self.release_buffers(is_logged_in);
            self.silence.as_mut().reset(Instant::now() + wait_max);
        };
        self.pipeline.recorder.traffic.input_bytes += count as u64;
        self.read_bytes = if count == free_bytes { (4 * free_bytes).min(READ_BYTES_MAX) } else { self.read_bytes };
        Ok(if count > 0 { Received::Input } else { Received::End })
    }

    /// As [`Serving::receive`], for a connection that can get invalidations without a subscription. It ends once it is asked to.
    async fn receive_unless_summoned(&mut self) -> io::Result<Received> {
        let connection = self.pipeline.session.connection.clone();
        tokio::select! {
            biased;
            () = connection.summoned() => {}
            received = self.receive() => return received,
        }
        // If it cannot join now, it is summoned again.
        self.pipeline.session.is_summoned = self.pipeline.session.join_hub(self.redis).is_ok();
        Ok(Received::Nothing)
    }

    /// As [`Serving::receive`], for a subscriber: it is sent its messages until input arrives.
    async fn deliver_and_receive(&mut self) -> io::Result<Received> {
        loop {
            self.pipeline.deliver().await?;
            self.pipeline.recorder.await_client(&self.pipeline.session);
            fair::lap(Instant::now());
            let Some(subscriptions) = &self.pipeline.session.subscriptions else { return self.receive().await };
            let (woken, is_stopping) = (subscriptions.woken(), *self.shutdown.borrow());
            tokio::select! {
                biased;
                received = self.receive() => return received,
                () = woken, if !is_stopping => {}
            }
        }
    }

    /// Whether `silence` is within the timeout that applies: for a partial command, or for an unauthenticated client.
    fn may_be_silent(&self, silence: Duration, is_logged_in: bool) -> bool {
        if self.pipeline.session.seat.is_surplus() {
            false
        } else if !self.input.is_empty() {
            silence < self.times.head_max
        } else {
            is_logged_in || silence < self.times.idle_max
        }
    }

    /// Frees the buffers of an idle connection. Returns the timeout for the next read.
    fn release_buffers(&mut self, is_logged_in: bool) -> Duration {
        self.pipeline.rest();
        if self.input.is_empty() {
            self.input = Vec::with_capacity(READ_BYTES_MIN / 4);
            self.read_bytes = READ_BYTES_MIN;
            self.parser.rest();
            if is_logged_in {
                return IDLE_POLL_INTERVAL;
            }
        } else if self.reserved.bytes() == 0 {
            self.input.shrink_to(self.input.len() + READ_BYTES_MIN);
        }
        self.times.idle_max.min(self.times.head_max)
    }

    /// Whether no further input may wait in the kernel, and the tenant has many connections.
    fn is_crowding_sockets(&self) -> bool {
        let connected = self.pipeline.session.caller.as_ref().map(|known| known.meter.redis.connected.load(Relaxed));
        self.redis.service.in_flight.budget.has_full_sockets() && connected.is_none_or(|count| count > FEW_CONNECTIONS)
    }

    /// Reserves memory for the rest of a large command, from a pool that all connections share. If the pool is
    /// exhausted, it waits, and finally closes the connection with an error.
    async fn reserve_input(&mut self, missing_bytes: usize) -> io::Result<()> {
        // Early input has its own reservation, which may leave nothing for a second one.
        let missing_bytes = missing_bytes.saturating_sub(self.pipeline.link.early.bytes());
        let bytes = self.input.len() + missing_bytes + ARG_OVERHEAD_BYTES * self.parser.pending_args();
        if bytes <= SMALL_HELD_BYTES {
            if std::mem::take(&mut self.reserved).bytes() > 0 {
                self.input.shrink_to(READ_BYTES_MAX);
                self.read_bytes = self.read_bytes.min(READ_BYTES_MAX);
                self.parser.rest();
            }
            return Ok(());
        }
        let wait_max = match self.pipeline.session.patience() {
            Patience::Tenant(patience) => patience.max(self.times.head_max),
            _ => self.times.head_max,
        };
        let pool = &self.redis.service.in_flight.body_bytes;
        let bytes = bytes.min(pool.share_max()).max(self.reserved.bytes());
        while let Err(error) = self.reserved.resize(pool, self.pipeline.session.scope_in_flight(), bytes) {
            if self.pipeline.link.early.bytes() > 0 {
                // The connection would wait for the memory of its own early input, which it frees only by going on.
                return Ok(());
            }
            let began = Instant::now();
            let is_late = began > self.pipeline.context.patient_since() + wait_max;
            if is_late || self.is_crowding_sockets() {
                self.pipeline.refuse(&error.into());
                self.pipeline.replies.are_last = true;
                return self.pipeline.send().await;
            }
            sleep(RETRY_PAUSE).await;
            self.pipeline.note_wait(fair::Wait::Memory, began);
        }
        if missing_bytes > self.input.capacity() {
            // A buffer that doubles as it fills would take up to twice what is reserved.
            self.input.reserve_exact(missing_bytes + READ_BYTES_MAX);
        }
        self.read_bytes = missing_bytes.clamp(READ_BYTES_MIN, 16 * READ_BYTES_MAX);
        Ok(())
    }
}
