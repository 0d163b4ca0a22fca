//! The messages of one scope in one store's log that this node has not passed on yet.

use std::{collections::VecDeque, sync::Arc};

use parking_lot::Mutex;
use state::changes::Message;
use tokio::sync::Notify;

use crate::{LARGE_BYTES, Reset, SCOPE_BYTES_MAX};

/// The memory of a message beside its channel and its payload.
const MESSAGE_OVERHEAD_BYTES: usize = 2 * size_of::<Message>() + 64;

/// A queue of messages, bounded in bytes.
pub struct Inbox {
    /// `None` once a message was missed.
    queue: Mutex<Option<Queue>>,
    arrivals: Arc<Notify>,
}

#[derive(Default)]
struct Queue {
    messages: VecDeque<Message>,
    bytes: usize,
}

impl Inbox {
    pub(crate) fn new(arrivals: Arc<Notify>) -> Self {
        Self { queue: Mutex::new(Some(Queue::default())), arrivals }
    }

    /// Returns the oldest message's own position and the one that it follows, without removing it.
    ///
    /// # Errors
    /// If a message may have been missed: the inbox was full, or the replica has skipped log entries.
    pub fn peek(&self) -> Result<Option<(u64, u64)>, Reset> {
        Ok(self.queue.lock().as_ref().ok_or(Reset)?.messages.front().map(|oldest| (oldest.position, oldest.after)))
    }

    /// Removes the oldest message.
    pub fn pop(&self) -> Option<Message> {
        let mut queue = self.queue.lock();
        let Queue { messages, bytes } = queue.as_mut()?;
        messages.pop_front().inspect(|oldest| *bytes -= bytes_of(oldest))
    }

    pub(crate) fn deliver(&self, message: &Message) {
        match &mut *self.queue.lock() {
            Some(Queue { messages, bytes }) if *bytes < SCOPE_BYTES_MAX => {
                *bytes += bytes_of(message);
                messages.push_back(message.clone());
            }
            full => *full = None,
        }
        self.arrivals.notify_one();
    }

    pub(crate) fn miss(&self) {
        *self.queue.lock() = None;
        self.arrivals.notify_one();
    }
}

fn bytes_of(message: &Message) -> usize {
    LARGE_BYTES.min(MESSAGE_OVERHEAD_BYTES + message.channel.as_bytes().len() + message.payload.as_bytes().len())
}
