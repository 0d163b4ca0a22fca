//! The messages that wait for one subscriber's connection to send them.

use std::{collections::VecDeque, fmt, io, ops::Range, sync::Arc, time::Duration};

use commands::channels::INVALIDATIONS;
use parking_lot::Mutex;
use resp::reply::{Sink, Version, Writer};
use service::ledger::Reservation;
use state::{databases::Database, kv::Key};
use tokio::{sync::Notify, time::Instant};

use crate::{Kind, Name};

/// A subscriber with this many bytes in its mailbox is disconnected by the next message. Redis has the same limit.
const QUEUED_BYTES_MAX: usize = 32 << 20;
/// A prompt subscriber has at most this many bytes in its mailbox, and is sent each message within this time.
const PROMPT_BYTES_MAX: usize = 4 << 20;
const PROMPT_TIME_MAX: Duration = Duration::from_secs(1);
/// The memory of a message's entry in one mailbox, including the queue's spare capacity.
pub(crate) const DELIVERY_BYTES: usize = 2 * size_of::<Delivery>();
/// An empty mailbox keeps capacity for this many messages.
const KEPT_CAPACITY: usize = 16;

/// A message that is encoded once for all its receivers.
pub struct Encoded {
    /// The channel and the payload, which are the last two elements of a push in both protocol versions.
    pub tail: Vec<u8>,
    /// Where the channel is in `tail`.
    channel: Range<usize>,
    /// The key that a notification or an invalidation names.
    pub(crate) key: Option<Key>,
    /// The database that a notification names.
    pub(crate) database: Option<Database>,
    arrived_at: Instant,
    /// The message's memory, as unread answer bytes. It is released when the last receiver has sent the message.
    pub(crate) reserved: Option<Reservation>,
}

impl Encoded {
    pub(crate) fn new(channel: &[u8], payload: &[u8], key: Option<(Database, &Key)>) -> Self {
        let (database, key) = key.unzip();
        const FRAMING_BYTES_MAX: usize = 32;
        let mut tail = Vec::with_capacity(channel.len() + payload.len() + FRAMING_BYTES_MAX);
        Writer::new(&mut tail, Version::Resp2).bytes(channel);
        let channel_end = tail.len() - b"\r\n".len();
        Writer::new(&mut tail, Version::Resp2).bytes(payload);
        let channel = channel_end - channel.len()..channel_end;
        Self { tail, channel, key: key.cloned(), database, arrived_at: Instant::now(), reserved: None }
    }

    /// The invalidation of a key, or of all keys. That has no tail, because its null depends on the protocol.
    pub(crate) fn invalidation(key: Option<&Key>) -> Self {
        let mut encoded = Self { key: key.cloned(), ..Self::empty() };
        if let Some(key) = key {
            let mut writer = Writer::new(&mut encoded.tail, Version::Resp2);
            writer.array(1);
            writer.bytes(key.as_bytes());
        }
        encoded
    }

    /// The id of a connection.
    pub(crate) fn id(id: u64) -> Self {
        let mut encoded = Self::empty();
        Writer::new(&mut encoded.tail, Version::Resp2).integer(id.cast_signed());
        encoded
    }

    fn empty() -> Self {
        Self { tail: Vec::new(), channel: 0..0, key: None, database: None, arrived_at: Instant::now(), reserved: None }
    }

    /// The key of a keyspace notification.
    pub fn notified_key(&self) -> Option<&Key> {
        self.database.and(self.key.as_ref())
    }

    pub(crate) fn channel(&self) -> &[u8] {
        &self.tail[self.channel.clone()]
    }

    /// The key or channel that a receiver must have the right to read.
    pub(crate) fn subject(&self) -> &[u8] {
        self.key.as_ref().map_or_else(|| self.channel(), Key::as_bytes)
    }

    /// The memory that the message takes.
    pub(crate) fn bytes(&self) -> usize {
        size_of::<Self>() + self.tail.capacity() + self.key.as_ref().map_or(0, |key| key.as_bytes().len())
    }
}

/// A message for one subscription.
pub struct Delivery {
    /// The message.
    pub message: Arc<Encoded>,
    pub(crate) cause: Cause,
}

/// Why a connection gets a message.
pub(crate) enum Cause {
    Channel(Kind),
    Pattern(Name),
    Tracking,
    /// Another connection tracks keys for this one.
    Redirect,
    /// The connection for which this one tracks keys does not listen.
    Broken,
}

impl Delivery {
    /// Writes the push up to the message's [tail](Encoded::tail).
    pub fn write_head(&self, reply: &mut Writer<'_>) {
        let (length, head): (_, &[&[u8]]) = match &self.cause {
            Cause::Channel(Kind::Shard) => (3, &[b"smessage"]),
            Cause::Channel(_) => (3, &[b"message"]),
            Cause::Pattern(pattern) => (4, &[b"pmessage", pattern]),
            Cause::Redirect if reply.version() == Version::Resp2 => (3, &[b"message", INVALIDATIONS]),
            Cause::Tracking | Cause::Redirect => (2, &[b"invalidate"]),
            Cause::Broken => (2, &[b"tracking-redir-broken"]),
        };
        reply.push(length);
        head.iter().for_each(|element| reply.bytes(element));
        if self.is_flush() {
            reply.null();
        }
    }

    fn is_flush(&self) -> bool {
        self.message.tail.is_empty()
    }
}

/// Why a subscriber is disconnected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the texts say it")]
pub enum Closed {
    TooSlow,
    Missed,
    CostlyPattern,
    NotPermitted,
    LostTouch,
    LostRoute,
}

impl fmt::Display for Closed {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::TooSlow => "the subscriber has fallen too far behind",
            Self::Missed => "the subscriber may have missed a message",
            Self::CostlyPattern => "a pattern of the subscriber takes too long to match",
            Self::NotPermitted => "the subscriber's API key or right has ended",
            Self::LostRoute => "the target of its REDIRECT cannot be reached",
            Self::LostTouch => "the subscriber's node has lost touch with a store",
        })
    }
}

impl From<Closed> for io::Error {
    fn from(closed: Closed) -> Self {
        Self::other(closed.to_string())
    }
}

/// A queue of deliveries, bounded in bytes.
pub struct Mailbox {
    queue: Mutex<Result<Queue, Closed>>,
    /// Notified when the queue stops being empty, and when it is closed.
    changed: Notify,
}

#[derive(Default)]
struct Queue {
    deliveries: VecDeque<Delivery>,
    bytes: usize,
    /// When the oldest message arrived that the connection has taken and not yet sent.
    sending_since: Option<Instant>,
}

impl Mailbox {
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Self { queue: Mutex::new(Ok(Queue::default())), changed: Notify::new() })
    }

    pub(crate) fn push(&self, delivery: Delivery) {
        let mut guard = self.queue.lock();
        let Ok(queue) = &mut *guard else { return };
        let was_empty = queue.deliveries.is_empty();
        if delivery.is_flush() && queue.deliveries.back().is_some_and(Delivery::is_flush) {
            return;
        }
        if queue.bytes >= QUEUED_BYTES_MAX {
            drop(guard);
            return self.close(Closed::TooSlow);
        }
        queue.bytes += DELIVERY_BYTES + delivery.message.bytes();
        queue.deliveries.push_back(delivery);
        drop(guard);
        if was_empty {
            self.changed.notify_waiters();
        }
    }

    pub(crate) fn pop(&self) -> Result<Option<Delivery>, Closed> {
        let mut guard = self.queue.lock();
        let Queue { deliveries, bytes, sending_since } = guard.as_mut().map_err(|closed| *closed)?;
        let oldest = deliveries.pop_front().inspect(|oldest| *bytes -= DELIVERY_BYTES + oldest.message.bytes());
        *sending_since = sending_since.or(oldest.as_ref().map(|oldest| oldest.message.arrived_at));
        if deliveries.is_empty() {
            deliveries.shrink_to(KEPT_CAPACITY);
        }
        Ok(oldest)
    }

    /// The number of queued deliveries.
    pub fn count(&self) -> Result<usize, Closed> {
        self.queue.lock().as_ref().map(|queue| queue.deliveries.len()).map_err(|closed| *closed)
    }

    /// Records that the connection has sent all deliveries that it has taken.
    pub fn sent(&self) {
        if let Ok(queue) = &mut *self.queue.lock() {
            queue.sending_since = None;
        }
    }

    /// The queued bytes of a subscriber that has fallen behind. `None` if it is prompt.
    pub(crate) fn backlog_bytes(&self, now: Instant) -> Option<usize> {
        let guard = self.queue.lock();
        let Queue { deliveries, bytes, sending_since } = guard.as_ref().ok()?;
        let since = sending_since.or(deliveries.front().map(|oldest| oldest.message.arrived_at))?;
        (*bytes > PROMPT_BYTES_MAX || now > since + PROMPT_TIME_MAX).then_some(*bytes)
    }

    /// Drops the queued messages, and tells the connection to end.
    pub(crate) fn close(&self, why: Closed) {
        let mut queue = self.queue.lock();
        if queue.is_ok() {
            *queue = Err(why);
        }
        drop(queue);
        self.changed.notify_waiters();
    }

    /// Waits until the mailbox has a delivery, or is closed.
    pub(crate) async fn filled(&self) {
        let changed = self.changed.notified();
        if self.count() == Ok(0) {
            changed.await;
        }
    }

    /// Waits until the mailbox is closed.
    pub async fn closed(&self) -> Closed {
        loop {
            let changed = self.changed.notified();
            if let Err(closed) = self.count() {
                return closed;
            }
            changed.await;
        }
    }
}
