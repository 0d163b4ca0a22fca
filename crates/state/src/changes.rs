//! Records what a transaction does to tenants' keys, for watchers, and the messages that it publishes, for subscribers.
//!
//! The record is no part of the state, so replicas may record different scopes. A rollback drops what it undoes, and the
//! caller gets the record only from a commit.

use std::{borrow::Cow, sync::Arc};

use crate::{
    ids::ScopeId,
    kv::{Key, Value},
    member::{Edit, Summary},
    space::Space,
};

/// The event of a hash whose fields have expired.
pub const FIELDS_EXPIRED: &str = "hexpired";

/// One change of one key. A scope's changes have consecutive revisions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// The key.
    pub key: Key,
    /// What happened to it.
    pub effect: Effect,
    /// How a collection was changed, as [`Edit::events`].
    pub events: Cow<'static, str>,
    /// Whether the key held a value before or holds one now, as opposed to a collection.
    pub concerns_value: bool,
    /// Whether the key did not exist before.
    pub is_creation: bool,
    /// The scope's revision after this change.
    pub revision: u64,
    /// The scope's revision before the batch of this change. A batch is the changes of one atomic command.
    pub before_batch: u64,
    /// Whether this is the last change of its batch.
    pub ends_batch: bool,
}

impl Change {
    /// Whether readers see it who know only keys in UTF-8 that hold values. To them an [`Effect::Edit`] is a delete.
    pub fn is_plain(&self) -> bool {
        self.concerns_value && str::from_utf8(self.key.as_bytes()).is_ok()
    }
}

/// What happened to a key. Times are in milliseconds of the store's time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// It got a value.
    Set {
        /// The value.
        value: Value,
        /// When the key expires, if it does.
        expires_at_ms: Option<u64>,
        /// Whether the key had the same expiry before.
        keeps_expiry: bool,
    },
    /// Some bytes of its long value have changed. A proposer sets the whole value instead if it knows of a watcher who needs it.
    Patch {
        /// When the key expires, if it does.
        expires_at_ms: Option<u64>,
        /// Whether the key had the same expiry before.
        keeps_expiry: bool,
    },
    /// It became a collection, or its members changed.
    Edit {
        /// The collection after the change.
        summary: Summary,
        /// The names of the changed members, if the key held this collection before and it was large.
        members: Option<Arc<Edit>>,
        /// When the key expires, if it does.
        expires_at_ms: Option<u64>,
        /// Whether the key had the same expiry before.
        keeps_expiry: bool,
    },
    /// It got a new expiry, or none.
    Touch {
        /// When the key expires, if it does.
        expires_at_ms: Option<u64>,
    },
    /// It was removed.
    Delete(Removal),
}

/// Why a key was removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Removal {
    /// A client deleted it.
    Requested,
    /// Its time to live ended.
    Expired,
    /// The Cache needed its memory.
    Evicted,
}

/// A published message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    /// The channel.
    pub channel: Key,
    /// The content.
    pub payload: Value,
    /// The [position](crate::apply::StateMachine::position) of its log entry.
    pub position: u64,
    /// The position, in the other store's log, of its publisher's last message there. 0 if there is none.
    pub after: u64,
}

impl Message {
    /// The channel that announces a flush to the clients who cache keys. No client can name it.
    pub fn flush_channel() -> Key {
        Key::within(Space::numbered(1), b"flush", usize::MAX).expect("it is not empty")
    }
}

/// Tells whether the changes of a scope are recorded.
pub type IsWatched = Arc<dyn Fn(ScopeId) -> bool + Send + Sync>;

/// The changes and messages of one transaction, in order.
#[derive(Debug, Default)]
pub struct Recorded {
    /// The changes of watched scopes.
    pub changes: Vec<(ScopeId, Change)>,
    /// The messages of all scopes.
    pub messages: Vec<(ScopeId, Message)>,
    /// The scopes whose keys were all replaced, each with its revision afterwards.
    pub resets: Vec<(ScopeId, u64)>,
}

/// Collects a transaction's [`Recorded`].
#[derive(Default)]
pub(crate) struct Recorder {
    pub(crate) recorded: Recorded,
    /// `None` while nobody watches.
    pub(crate) is_watched: Option<IsWatched>,
    /// The last answer of `is_watched`. It also keeps the answer from changing within a command.
    last: Option<(ScopeId, bool)>,
}

/// The length of a record at some moment.
#[derive(Clone, Copy)]
pub(crate) struct Mark {
    changes: usize,
    messages: usize,
}

impl Recorder {
    /// Records a change as a batch of its own, if the scope is watched. Returns that record.
    #[inline]
    pub(crate) fn change(
        &mut self,
        scope: ScopeId,
        revision: u64,
        (key, concerns_value): (&Key, bool),
        effect: impl FnOnce() -> Effect,
    ) -> Option<&mut Change> {
        (self.is_watched.is_some() && self.watches(scope)).then_some(())?;
        let change = Change {
            key: key.clone(),
            effect: effect(),
            events: Cow::Borrowed(""),
            concerns_value,
            is_creation: false,
            revision,
            before_batch: revision - 1,
            ends_batch: true,
        };
        self.recorded.changes.push((scope.owner(), change));
        self.recorded.changes.last_mut().map(|(_, change)| change)
    }

    /// Gives the change that was just made its events, if it was recorded.
    pub(crate) fn announce(&mut self, scope: ScopeId, revision: u64, events: impl FnOnce() -> Cow<'static, str>) {
        if let Some((of, change)) = self.recorded.changes.last_mut()
            && (*of, change.revision) == (scope.owner(), revision)
        {
            change.events = events();
        }
    }

    pub(crate) fn watches(&mut self, scope: ScopeId) -> bool {
        let scope = scope.owner();
        match self.last {
            Some((last, is_watched)) if last == scope => is_watched,
            _ => self.last.insert((scope, self.is_watched.as_ref().is_some_and(|is_watched| is_watched(scope)))).1,
        }
    }

    /// Records no change until [`Recorder::resume`] gets the result back.
    pub(crate) fn pause(&mut self) -> Option<IsWatched> {
        self.last = None;
        self.is_watched.take()
    }

    pub(crate) fn resume(&mut self, is_watched: Option<IsWatched>) {
        (self.is_watched, self.last) = (is_watched, None);
    }

    pub(crate) fn mark(&self) -> Mark {
        Mark { changes: self.recorded.changes.len(), messages: self.recorded.messages.len() }
    }

    /// Makes one batch of the changes since `mark`, which must be of one scope.
    pub(crate) fn join_since(&mut self, mark: Mark) {
        let Some(((_, last), earlier)) = self.recorded.changes[mark.changes..].split_last_mut() else { return };
        last.before_batch -= earlier.len() as u64;
        for (_, change) in earlier {
            (change.before_batch, change.ends_batch) = (last.before_batch, false);
        }
    }

    pub(crate) fn rollback(&mut self, mark: Mark) {
        self.recorded.changes.truncate(mark.changes);
        self.recorded.messages.truncate(mark.messages);
    }
}
