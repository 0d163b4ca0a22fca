//! Blocking pops outside a transaction. The connection waits on its own node, and holds no slot and no view meanwhile.
//!
//! 1. An *attempt* is the same command without the waiting, which the executor runs like any other. So an element goes to
//!    one client, and nothing is ever reserved in the log.
//! 2. If the attempt finds no element for this waiter, the connection follows the keys in its node's feed.
//! 3. After a change it reads their lengths from the node's replica. It makes the next attempt only if its
//!    [line](crate::lines) says that an element is for this waiter.
//! 4. It reads from its client all the while, so that a client that has gone makes no further attempt.

use std::{io, sync::Arc, time::Duration};

use feed::{Cursor, Feed, Filter};
use futures_util::{FutureExt, future::select_all};
use resp::reply::Writer;
use service::{Consistency, OUTAGE_TIME_MAX, StreamSignal};
use state::{
    collection::Kind,
    ids::{Keyspace, ScopeId},
    kv::Key,
};
use tokio::{
    io::AsyncReadExt,
    time::{Instant, sleep, sleep_until},
};

use super::{Args, Error, Load, Pipeline, Words, gather};
use crate::{
    Redis,
    commands::blocking::Blocking,
    executor::{Failure, Part, Request, Response, Step},
    lines::{GRACE, LineId, PLACE_TIME_MAX, Waiter},
};

/// The pause between attempts during an outage.
const OUTAGE_PAUSE: Duration = Duration::from_millis(50);
/// How long an idle waiter waits for proof that its node reaches the leader.
const CONFIRM_TIME_MAX: Duration = Duration::from_secs(1);
/// The most bytes of further commands that are read while a pop waits.
const EARLY_INPUT_BYTES_MAX: usize = 64 * 1024;

/// A blocked client. Dropping it gives up its places on this node.
struct Blocked<'a> {
    redis: &'a Redis,
    place: (Keyspace, ScopeId),
    kind: Kind,
    keys: Vec<(Key, LineId)>,
    waiter: Waiter,
    /// Whether the next attempt only renews the waiter's place, because this node has seen no element for it.
    is_idle: bool,
    /// The client's timeout.
    until: Option<Instant>,
    following: Option<(Arc<Feed>, Vec<Cursor>)>,
    signal: StreamSignal,
}

/// What a node's replica says about a waiter's keys.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Found {
    Nothing,
    /// Elements for waiters before this one, who may have gone.
    ForOthers,
    ForThis,
}

impl Pipeline<'_> {
    /// Executes a blocking pop, once the earlier commands are answered.
    pub(super) async fn pop(&mut self, args: Args<'_>) -> Result<(), Error> {
        let mut blocked = Blocked::new(self.redis, (self.session.database, self.scope()?), args)?;
        let (words, mut outage_since) = (Words::new(args), None);
        if !self.gathered.is_empty() && self.attempt_with_earlier(&words, &blocked).await {
            return Ok(());
        }
        self.settle_earlier().await;
        loop {
            if self.budget.skips_rest() {
                return Err(Error::Skipped);
            }
            let (response, attempted_at) = (self.attempt(words.clone(), &mut blocked).await?, Instant::now());
            let is_stopping = *blocked.signal.borrow();
            match response.failure.map(Error::from) {
                Some(error) if error.is_transient() || response.failure == Some(Failure::Contended) => {
                    let since = *outage_since.get_or_insert(attempted_at);
                    if attempted_at >= since + OUTAGE_TIME_MAX || blocked.has_timed_out() || is_stopping {
                        return Err(error);
                    }
                    blocked.check_may_wait()?;
                    self.begin_waiting().await;
                    sleep(OUTAGE_PAUSE).await;
                }
                Some(error) => return Err(error),
                None if !is_null(&response.replies) => {
                    self.out.extend_from_slice(&response.replies);
                    self.count_response(response);
                    return Ok(());
                }
                None if is_stopping => return Err(service::Error::NoLeader.into()),
                None => {
                    blocked.check_may_wait()?;
                    (outage_since, blocked.waiter.has_waited) = (None, true);
                    self.begin_waiting().await;
                    let _counted = self.session.meter.count_blocked();
                    let has_turn = self.await_turn(&mut blocked, attempted_at + PLACE_TIME_MAX - OUTAGE_TIME_MAX).await;
                    self.end_waiting();
                    blocked.check_may_wait()?;
                    if !has_turn? {
                        Writer::new(&mut self.out, self.session.version).null_array();
                        return Ok(());
                    }
                }
            }
            self.end_waiting();
        }
    }

    /// Makes the first attempt in the turn of the gathered commands, which saves a round through the log. Returns whether the
    /// pop is answered.
    async fn attempt_with_earlier(&mut self, words: &Words, blocked: &Blocked<'_>) -> bool {
        self.last_reply_bytes = 0;
        self.gather(
            Step::Single(Part::Pop { words: words.clone(), waiter: blocked.waiter() }),
            gather::Kind::Other(Load::Light),
        )
        .await;
        self.settle().await;
        let start = self.out.len().saturating_sub(self.last_reply_bytes);
        let is_empty = is_null(&self.out[start..]);
        if is_empty {
            self.out.truncate(start);
        }
        !is_empty
    }

    async fn attempt(&mut self, words: Words, blocked: &mut Blocked<'_>) -> Result<Response, Error> {
        if blocked.is_idle && !blocked.reaches_leader().await {
            return Ok(Response { failure: Some(Failure::NoLeader), ..Response::default() });
        }
        while let Some(read) = self.read_early().now_or_never() {
            read?;
        }
        self.check_caller()?;
        self.views.clear();
        let (database, version) = (self.session.database, self.session.version);
        let steps = Arc::new([Step::Single(Part::Pop { words, waiter: blocked.waiter() })]);
        let mut request = Request {
            steps,
            database,
            store: database,
            version,
            load: Load::Light,
            has_extra_time: false,
            published_before: 0,
        };
        loop {
            let caller = self.session.caller.clone().ok_or(Error::NoAuth)?;
            let response = self.redis.execute(request.clone(), caller, self.budget.deadline()).await;
            if response.failure != Some(Failure::NeedsTime) || request.has_extra_time {
                return Ok(response);
            }
            (request.load, request.has_extra_time) = (Load::Scan, true);
        }
    }

    /// Sends the earlier replies, and releases what a running command holds.
    async fn begin_waiting(&mut self) {
        self.send_early().await;
        self.end();
    }

    /// Gives the next attempt, and the commands after it, their whole time budget.
    fn end_waiting(&mut self) {
        self.budget.sent();
        self.session.meter.received_at = Some(Instant::now());
    }

    /// Waits until an attempt is due, and at most until `renew_at`. Returns false at the client's timeout.
    async fn await_turn(&mut self, blocked: &mut Blocked<'_>, renew_at: Instant) -> Result<bool, Error> {
        // After an attempt, the next one waits for a change since the last look. Otherwise a replica that lags, or a line
        // that differs from the leader's, would repeat it without a pause.
        let mut found = if blocked.following.is_some() { Found::ForOthers } else { blocked.look().await? };
        while found != Found::ForThis && Instant::now() < renew_at {
            let look_at = if found == Found::ForOthers { Instant::now() + GRACE / 4 } else { renew_at };
            let wake_at = blocked.until.map_or(look_at, |until| until.min(look_at));
            let Blocked { following, signal, .. } = blocked;
            let cursors = following.iter().flat_map(|(_, cursors)| cursors);
            tokio::select! {
                biased;
                read = self.read_early() => read?,
                // An API key or a right may have ended, or the node's lease. An attempt finds out.
                _ = signal.changed() => break,
                _ = select_all(cursors.map(|cursor| Box::pin(cursor.changed()))) => {}
                () = sleep_until(wake_at) => {}
            }
            if blocked.has_timed_out() {
                return Ok(false);
            }
            found = blocked.look().await?;
        }
        blocked.is_idle = found != Found::ForThis;
        Ok(true)
    }

    /// Reads further commands, which wait until the pop has its reply. Fails once the client has gone.
    async fn read_early(&mut self) -> Result<(), Error> {
        if self.early_input.len() >= EARLY_INPUT_BYTES_MAX {
            return std::future::pending().await;
        }
        match self.stream.read_buf(&mut self.early_input).await {
            Ok(0) => self.lose_stream(io::ErrorKind::UnexpectedEof.into()),
            Err(error) => self.lose_stream(error),
            Ok(count) => {
                self.session.meter.pending.input_bytes += count as u64;
                return Ok(());
            }
        }
        // Nobody reads this error, and it counts as no refusal.
        Err(Error::NoAuth)
    }
}

impl<'a> Blocked<'a> {
    fn new(redis: &'a Redis, place: (Keyspace, ScopeId), args: Args<'_>) -> Result<Self, Error> {
        let (service, Blocking { keys, kind, timeout }) = (&redis.service, Blocking::parse(args)?);
        let key =
            |key: &&[u8]| Ok((Key::new(*key, service.bounds.value_bytes_max)?, redis.lines.id(place.1, place.0, key)));
        let keys = keys.iter().map(key).collect::<Result<_, Error>>()?;
        let ticket = redis.lines.ticket(service.now_ms(place.0)?, service.values().member().node.0);
        let (waiter, until) =
            (Waiter { ticket, wait_ms: 0, has_waited: false }, timeout.and_then(|it| Instant::now().checked_add(it)));
        Ok(Self {
            redis,
            place,
            kind,
            keys,
            waiter,
            is_idle: false,
            until,
            following: None,
            signal: service.stream_signal(),
        })
    }

    fn check_may_wait(&self) -> Result<(), Error> {
        Ok(self.redis.service.check_may_wait(self.place.0)?)
    }

    /// An attempt that is lost on its way has an unknown outcome. A read has none, so an idle waiter tries that first.
    async fn reaches_leader(&self) -> bool {
        let deadline = Instant::now() + CONFIRM_TIME_MAX;
        Box::pin(self.redis.service.reader(self.place.0, Consistency::Linearizable, deadline)).await.is_ok()
    }

    fn has_timed_out(&self) -> bool {
        self.until.is_some_and(|until| Instant::now() >= until)
    }

    /// The waiter, with the time that it still waits.
    fn waiter(&self) -> Waiter {
        let left = self.until.map_or(PLACE_TIME_MAX, |until| until.saturating_duration_since(Instant::now()));
        Waiter { wait_ms: left.min(PLACE_TIME_MAX).as_millis() as u64, ..self.waiter }
    }

    /// Moves the cursors past all changes, and then reads the keys. So any later change wakes a cursor.
    async fn look(&mut self) -> Result<Found, Error> {
        let (service, (store, scope)) = (&self.redis.service, self.place);
        while !self
            .following
            .as_mut()
            .is_some_and(|(feed, cursors)| service.has_feed(store, feed) && cursors.iter_mut().all(catch_up))
        {
            let filters: Vec<_> = self.keys.iter().map(|(key, _)| Filter::Exact(key.as_bytes().into())).collect();
            self.following = Some(service.follow_locally(self.place, filters.into_iter()).await?);
        }
        let (reader, mut found) = (service.local_reader(store).ok_or(service::Error::NoLeader)?, Found::Nothing);
        for (key, line) in &self.keys {
            let summary = reader.get(scope, key)?.and_then(|stored| stored.summary());
            let length = summary.filter(|summary| summary.kind == self.kind).map_or(0, |summary| summary.length);
            found = found.max(match self.redis.lines.is_turn(*line, self.waiter(), length) {
                true => Found::ForThis,
                false if length > 0 => Found::ForOthers,
                false => Found::Nothing,
            });
        }
        Ok(found)
    }
}

fn is_null(reply: &[u8]) -> bool {
    matches!(reply, b"*-1\r\n" | b"$-1\r\n" | b"_\r\n")
}

/// Returns false if the cursor has fallen too far behind.
fn catch_up(cursor: &mut Cursor) -> bool {
    loop {
        match cursor.read(usize::MAX) {
            Ok(_) if cursor.up_to_date().is_some() => return true,
            Ok(_) => {}
            Err(_) => return false,
        }
    }
}

impl Drop for Blocked<'_> {
    fn drop(&mut self) {
        self.redis.lines.leave(self.keys.iter().map(|(_, line)| *line), self.waiter.ticket);
    }
}
