//! Publish and subscribe: passes the messages and changes that this node applies on to its subscribers.
//!
//! 1. `PUBLISH` is a write. It commits with its transaction, and every node finds the message in its log.
//! 2. Each scope with subscribers on this node has a [hub], which knows their channels and patterns.
//! 3. The hub's [relay] task matches each message, encodes it once, and adds it to the subscribers' [mailboxes](mailbox).
//!    It also turns changes of keys into [notifications], while a subscription can match them.
//! 4. Each connection empties its own mailbox, and checks its caller as it does so. So a slow client delays nobody else.
//!
//! A connection changes its [subscriptions] only once the relay has passed on everything that was acknowledged before
//! the command. So a subscriber hears an unbroken run of messages, from its `SUBSCRIBE` to its `UNSUBSCRIBE`. Whenever
//! that run may have a gap, its mailbox is closed, which ends the connection.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use state::{ids::Keyspace, rights::Rights};

pub(super) use self::{
    census::{Question, Topic},
    hub::Hubs,
    mailbox::{Closed, Mailbox},
    subscriptions::Subscriptions,
};
use super::{errors::Error, glob};

mod census;
mod hub;
mod mailbox;
pub(super) mod notifications;
mod relay;
mod subscriptions;

/// The most bytes of a pattern.
const PATTERN_BYTES_MAX: usize = 1_024;
/// The most steps that one pattern may take to match one channel.
const MATCH_STEPS_MAX: usize = 1 << 24;
/// A task that matches patterns yields after this many steps.
const STEPS_PER_YIELD: usize = 1 << 16;

/// Both stores, in the order of their database numbers.
const STORES: [Keyspace; 2] = [Keyspace::Values, Keyspace::Cache];

/// A channel or a pattern.
type Name = Arc<[u8]>;

/// What a subscription names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Channel,
    Pattern,
}

impl Kind {
    /// Checks the length of a channel or a pattern. A channel may be as long as a key.
    pub(super) fn check(self, name: &[u8], key_bytes_max: usize) -> Result<(), Error> {
        let (what, bytes_max) = match self {
            Self::Channel => ("channel name", key_bytes_max),
            Self::Pattern => ("pattern", PATTERN_BYTES_MAX),
        };
        match name.len() {
            0 => Err(Error::invalid(format!("the {what} is empty: it needs at least one byte"))),
            bytes if bytes > bytes_max => Err(Error::invalid(format!("the {what} is over {bytes_max} bytes"))),
            _ => Ok(()),
        }
    }

    /// The bytes with which all matching channels begin.
    fn prefix(self, name: &[u8]) -> &[u8] {
        match self {
            Self::Channel => name,
            Self::Pattern => glob::literal_prefix(name),
        }
    }

    /// Whether a subscription can match the channel of a keyspace notification.
    fn hears_notifications(self, name: &[u8]) -> bool {
        notifications::is_channel(self.prefix(name))
            || (self == Self::Pattern && notifications::may_begin_with(self.prefix(name)))
    }

    /// Whether a caller may subscribe. Anybody may ask for notifications, because each is filtered by its key.
    pub(super) fn is_permitted(self, name: &[u8], rights: &Rights) -> bool {
        let prefix = self.prefix(name);
        rights.may_read(prefix) || (prefix.starts_with(notifications::STEM) && self.hears_notifications(name))
    }
}

/// Whether `pattern` matches `channel`, or `None` if that takes more than `steps_max`. Adds the work done to `steps`.
fn matches(pattern: &[u8], channel: &[u8], steps: &mut usize, steps_max: usize) -> Option<bool> {
    let mut taken = 0;
    let is_match = glob::matches_while(pattern, channel, || {
        taken += pattern.len();
        taken <= steps_max
    });
    *steps += pattern.len() + taken;
    (taken <= steps_max).then_some(is_match)
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
