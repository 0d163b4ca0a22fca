//! A connection of a Redis client: reads commands, and sends replies.
//!
//! 1. The commands that have arrived are carried out one after the other, and their replies are gathered.
//! 2. Replies are sent when there are no more commands, when they are many, or when the first has waited for a while. Until
//!    the client has taken them, nothing more is read. So a pipeline may be of any length, and a slow client costs no more
//!    than a buffer.
//! 3. A connection may be idle for as long as it likes, once the client has authenticated. Then it holds no buffers.
//! 4. At a shutdown a connection is served once more, since the client may be sending just then. After these replies, or
//!    a moment of silence, it is closed.

use std::{io, panic::AssertUnwindSafe, time::Duration};

use futures_util::FutureExt;
use host::listen::{Connection, FAREWELL_TIME_MAX, LINGER_TIME_MAX, Stream, Times, close, told_to_stop};
use resp::request::{Bounds, Next, Parser};
use service::admission::in_flight::Reservation;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    sync::watch,
    time::{Instant, sleep, timeout},
};

use super::{Redis, commands::Command, errors::Error, pipeline::Pipeline, session::Session, time_budget::PIPELINE_GAP};

/// What is read at a time, at first and at most, in bytes.
const READ_BYTES_MIN: usize = 1_024;
const READ_BYTES_MAX: usize = 64 * 1024;
/// Replies are sent when there are so many bytes of them.
const REPLIES_BYTES: usize = 64 * 1024;
/// A connection that is silent for so long gives its buffers back.
const IDLE_AFTER: Duration = Duration::from_secs(1);
/// How often an idle connection is looked at: there is nothing to do.
const IDLE_LOOK: Duration = Duration::from_secs(3_600);
/// How long a large command waits before it asks again for room.
const PAUSE: Duration = Duration::from_millis(5);
/// What a command takes beside its keys and values, in bytes.
const SYNTAX_BYTES_MAX: usize = 64 * 1024;
/// The most bytes and arguments of a delete or a script call. That is room for the keys of the largest reply to `KEYS`.
const MANY_KEYS_BYTES_MAX: usize = 32 << 20;
const ARGS_MAX: usize = 1 << 21;

/// Serves a connection to its end.
pub(super) async fn serve(redis: &Redis, stream: impl Stream, connection: Connection) {
    let Connection { peer, is_surplus, times, shutdown } = connection;
    let session = Session::new(redis.next_id(), peer);
    let mut client = Serving {
        redis,
        stream,
        times,
        shutdown,
        parser: Parser::default(),
        input: Vec::new(),
        read_bytes: READ_BYTES_MIN,
        reserved: None,
        pipeline: Pipeline::new(redis, session),
    };
    let refusal = if is_surplus {
        Some(Error::invalid("max number of clients reached".to_owned()))
    } else {
        client.pipeline.check_address().err()
    };
    redis.service.metrics.redis_connections().inc();
    let ended = match refusal {
        Some(refusal) => {
            client.pipeline.refuse(&refusal);
            client.send().await
        }
        None => client.run().await,
    };
    redis.service.metrics.redis_connections().dec();
    let Pipeline { commands, errors, session, .. } = &client.pipeline;
    let caller = session.caller.as_ref().map(|known| tracing::field::display(known.caller.id));
    let duration_ms = u64::try_from(session.began.elapsed().as_millis()).unwrap_or(u64::MAX);
    let reason = ended.as_ref().err().map(tracing::field::display);
    tracing::info!(commands, errors, duration_ms, caller, reason, "redis connection ended");
    if ended.is_ok() {
        // Whatever fails now, the connection is over.
        drop(timeout(LINGER_TIME_MAX, close(client.stream)).await);
    }
}

/// A connection that is served.
struct Serving<'a, S> {
    redis: &'a Redis,
    stream: S,
    times: Times,
    shutdown: watch::Receiver<bool>,
    parser: Parser,
    /// What has arrived and is not parsed.
    input: Vec<u8>,
    /// How much to read next.
    read_bytes: usize,
    /// What a large command takes of the node's room for them, and how many bytes that are.
    reserved: Option<(Reservation, usize)>,
    pipeline: Pipeline<'a>,
}

impl<S: Stream> Serving<'_, S> {
    async fn run(&mut self) -> io::Result<()> {
        let mut has_read_ahead = false;
        loop {
            let silent_since = Instant::now();
            if !has_read_ahead && !self.receive().await? {
                return Ok(());
            }
            self.pipeline.budget.received(silent_since.elapsed());
            // In a box, so that an idle connection is small.
            let answered = AssertUnwindSafe(Box::pin(self.answer())).catch_unwind().await;
            let missing_bytes = answered.unwrap_or_else(|_| {
                // A bug. Replies that are there are sent, and the client learns of the command that has failed.
                self.pipeline.refuse(&service::Error::OutcomeUnknown.into());
                self.pipeline.is_over = true;
                Ok(0)
            })?;
            has_read_ahead = self.pipeline.budget.skips_rest() && Box::pin(self.read_ahead()).await?;
            self.send().await?;
            if self.pipeline.is_over || *self.shutdown.borrow() {
                return Ok(());
            }
            self.make_room(missing_bytes).await?;
            if self.pipeline.is_over {
                return Ok(());
            }
        }
    }

    /// Finds out whether a failed pipeline goes on, and returns whether more of it was read.
    ///
    /// This happens before the error is sent. Afterwards, the rest of the pipeline would look like the next command of a client
    /// that has read the error.
    async fn read_ahead(&mut self) -> io::Result<bool> {
        if !self.input.is_empty() {
            return Ok(false);
        }
        self.input.reserve(self.read_bytes);
        let count = timeout(PIPELINE_GAP, self.stream.read_buf(&mut self.input)).await.unwrap_or(Ok(0))?;
        self.pipeline.session.meter.pending.input_bytes += count as u64;
        if count == 0 {
            self.pipeline.budget.end_pipeline();
        }
        Ok(count > 0)
    }

    /// Carries out the commands that have arrived. Returns how many bytes the next one lacks at least.
    async fn answer(&mut self) -> io::Result<usize> {
        let input = std::mem::take(&mut self.input);
        let mut received = &input[..];
        let (command_bytes_max, mut bounds) = self.bounds();
        let missing_bytes = loop {
            bounds.authenticated = self.pipeline.session.caller.is_some();
            let received_bytes = received.len();
            match self.parser.next(&mut received, &bounds) {
                Ok(Next::Request(request)) => {
                    let args: Vec<&[u8]> = request.iter().collect();
                    if received_bytes - received.len() <= command_bytes_max
                        || Command::find(&args).is_ok_and(Command::takes_many_keys)
                    {
                        self.pipeline.execute(&args).await;
                    } else {
                        self.pipeline.refuse_too_large(command_bytes_max).await;
                    }
                }
                Ok(Next::TooLarge { .. }) => self.pipeline.refuse_too_large(bounds.request_bytes_max).await,
                Ok(Next::Incomplete { missing_bytes }) => break missing_bytes,
                Err(error) => {
                    self.pipeline.settle().await;
                    self.pipeline.refuse(&Error::invalid(error.to_string()));
                    self.pipeline.is_over = true;
                }
            }
            if self.pipeline.is_over {
                break 0;
            }
            // The last replies are left to the caller, which may have to read ahead first.
            if !received.is_empty() && (self.pipeline.out.len() >= REPLIES_BYTES || self.pipeline.budget.is_reply_old())
            {
                self.pipeline.settle().await;
                send(&mut self.stream, &mut self.pipeline, self.times.write_stall_max).await?;
            }
        };
        self.pipeline.settle().await;
        self.pipeline.end();
        let parsed = input.len() - received.len();
        self.input = input;
        self.input.drain(..parsed);
        Ok(missing_bytes)
    }

    /// The most bytes of an ordinary command, and the bounds of one that takes many keys.
    fn bounds(&self) -> (usize, Bounds) {
        let service = &self.redis.service;
        let command_bytes_max = 3 * service.bounds.value_bytes_max + SYNTAX_BYTES_MAX;
        let request_bytes_max =
            MANY_KEYS_BYTES_MAX.min(service.in_flight.body_bytes.share_max()).max(command_bytes_max);
        (command_bytes_max, Bounds { args_max: ARGS_MAX, request_bytes_max, ..Bounds::REDIS })
    }

    async fn send(&mut self) -> io::Result<()> {
        send(&mut self.stream, &mut self.pipeline, self.times.write_stall_max).await
    }

    /// Reads what comes next. Returns false when the connection is over.
    async fn receive(&mut self) -> io::Result<bool> {
        self.input.reserve(self.read_bytes);
        let room = self.input.capacity() - self.input.len();
        let is_stopping = *self.shutdown.borrow();
        let mut wait_max = if is_stopping { FAREWELL_TIME_MAX } else { IDLE_AFTER };
        let mut silence = Duration::ZERO;
        let count = loop {
            let read = tokio::select! {
                read = timeout(wait_max, self.stream.read_buf(&mut self.input)) => read,
                () = told_to_stop(&mut self.shutdown), if !is_stopping => {
                    // What the client is sending just now is still answered.
                    timeout(FAREWELL_TIME_MAX, self.stream.read_buf(&mut self.input)).await
                }
            };
            if let Ok(count) = read {
                break count?;
            }
            silence += wait_max;
            if *self.shutdown.borrow() || !self.may_be_silent(silence) {
                return Ok(false);
            }
            wait_max = self.rest();
        };
        self.pipeline.session.meter.pending.input_bytes += count as u64;
        self.read_bytes = if count == room { (4 * room).min(READ_BYTES_MAX) } else { self.read_bytes };
        Ok(count > 0)
    }

    /// Whether the client may say nothing for so long.
    fn may_be_silent(&self, silence: Duration) -> bool {
        if !self.input.is_empty() {
            silence < self.times.head_max
        } else {
            self.pipeline.session.caller.is_some() || silence < self.times.idle_max
        }
    }

    /// Gives back what an idle connection does not need. Returns how long to wait before the next look.
    fn rest(&mut self) -> Duration {
        if self.input.is_empty() {
            self.input = Vec::with_capacity(READ_BYTES_MIN / 4);
            self.read_bytes = READ_BYTES_MIN;
            self.pipeline.out = Vec::new();
            self.parser.rest();
            if self.pipeline.session.caller.is_some() {
                return IDLE_LOOK;
            }
        }
        self.times.idle_max.min(self.times.head_max)
    }

    /// Makes room for the rest of a large command. All connections together have so much, and where there is none, the client
    /// waits.
    async fn make_room(&mut self, missing_bytes: usize) -> io::Result<()> {
        let bytes = self.input.len() + missing_bytes;
        if bytes <= READ_BYTES_MAX {
            self.reserved = None;
            return Ok(());
        }
        let (mut reserved, before) = self.reserved.take().unwrap_or_else(|| {
            let caller = self.pipeline.session.caller.as_ref();
            let scope_in_flight = caller.and_then(|known| known.scope_in_flight().cloned());
            (Reservation::new(&self.redis.service.in_flight.body_bytes, scope_in_flight), 0)
        });
        let until = Instant::now() + self.times.head_max;
        while reserved.add(bytes.saturating_sub(before)).is_err() {
            if Instant::now() > until {
                self.pipeline.refuse(&service::Error::Overloaded.into());
                self.pipeline.is_over = true;
                return self.send().await;
            }
            sleep(PAUSE).await;
        }
        self.reserved = Some((reserved, bytes.max(before)));
        self.read_bytes = missing_bytes.clamp(READ_BYTES_MIN, 16 * READ_BYTES_MAX);
        Ok(())
    }
}

/// Sends the replies. A client that takes nothing for too long is cut off.
async fn send(stream: &mut impl Stream, pipeline: &mut Pipeline<'_>, stall_max: Duration) -> io::Result<()> {
    let mut sent = 0;
    while sent < pipeline.out.len() {
        match timeout(stall_max, stream.write(&pipeline.out[sent..])).await?? {
            0 => return Err(io::ErrorKind::WriteZero.into()),
            count => sent += count,
        }
    }
    if sent > 0 {
        timeout(stall_max, stream.flush()).await??;
    }
    pipeline.sent();
    Ok(())
}
