//! Checks what watchers and subscribers have received against what writers and publishers have sent.
//!
//! The clients keep a [`Transcript`]. Each value is the index of its write, and each payload the index of its message,
//! so whatever arrives names its origin. `streams/watchers.rs` and `streams/subscribers.rs` list the checks.

mod subscribers;
#[cfg(test)]
mod tests;
mod watchers;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::Store;

/// How often each kind of thing was checked. A test uses it to prove that its run was not empty.
pub type Counts = BTreeMap<&'static str, u64>;

/// A tenant's number, and one of its stores.
pub type Scope = (usize, Store);

/// Everything that the clients have sent and received. Times are nanoseconds of one clock.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transcript {
    /// All writes to the watched scopes.
    pub writes: Vec<Write>,
    /// All watchers.
    pub watchers: Vec<Watcher>,
    /// All published messages. Those of one publisher are in the order in which it sent them.
    pub messages: Vec<Message>,
    /// All subscribers.
    pub subscribers: Vec<Subscriber>,
    /// For each alias, when its deletion was acknowledged.
    pub revoked_ns: Vec<Option<u64>>,
    /// The violations that the clients have noticed themselves.
    pub violations: Vec<String>,
}

/// One atomic write.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Write {
    /// The scope.
    pub scope: Scope,
    /// The keys, in order.
    pub keys: Vec<String>,
    /// What it does to each key.
    pub verb: Verb,
    /// A time just before it was sent.
    pub called_ns: u64,
    /// What the writer knows of it.
    pub fate: Fate,
}

/// What a write does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Verb {
    /// Sets a value that does not expire.
    Set,
    /// Sets a value that expires.
    SetExpiring,
    /// Changes the expiry of a value that expires.
    Touch,
    /// Deletes.
    Delete,
}

/// The outcome of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Fate {
    /// It was applied.
    Acknowledged {
        /// A time just after the response arrived.
        returned_ns: u64,
        /// The scope's revision after the write.
        revision: u64,
    },
    /// It may have been applied, or may be applied later.
    Unknown,
    /// It was not applied, and never will be.
    Refused,
}

/// A stream of changes, with all its resumptions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Watcher {
    /// The scope.
    pub scope: Scope,
    /// The index of its alias, if it uses one.
    pub alias: Option<usize>,
    /// The prefix, or the key if `is_exact`.
    pub prefix: String,
    /// Whether it watches one key.
    pub is_exact: bool,
    /// Whether it has asked for a snapshot.
    pub has_snapshot: bool,
    /// A time just before its first request was sent.
    pub called_ns: u64,
    /// A time just after the head of the first response arrived.
    pub opened_ns: u64,
    /// What it has received.
    pub items: Vec<Item>,
}

/// An event of a stream, or a resumption.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Item {
    /// A key of the snapshot, as the change that has set it.
    Entry(Change),
    /// The end of the snapshot, with its id.
    Live(u64),
    /// A change.
    Change {
        /// The change.
        change: Change,
        /// The event's id.
        id: u64,
        /// Whether further events of its batch follow.
        more: bool,
    },
    /// A sign of life, with its id.
    Alive(Option<u64>),
    /// The stream has ended, and cannot be resumed.
    Reset,
    /// The watcher has resumed from its last id, on another node if there is one.
    Resumed {
        /// Whether the node had ended the previous connection.
        was_cut: bool,
    },
}

/// One change of one key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    /// The scope's revision after the change.
    pub revision: u64,
    /// The key.
    pub key: String,
    /// What happened to the key.
    pub effect: Effect,
}

/// What happened to a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Effect {
    /// It got the value of the write with this index.
    Set(usize),
    /// It got a new expiry.
    Touched,
    /// A client deleted it.
    Deleted,
    /// It expired.
    Expired,
}

/// A message on its tenant's channel.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Message {
    /// The tenant.
    pub tenant: usize,
    /// The number of the connection that has sent it.
    pub publisher: usize,
    /// A time just before it was sent.
    pub called_ns: u64,
    /// Whether it was acknowledged. If not, its outcome is unknown.
    pub is_acknowledged: bool,
}

/// One connection that has subscribed to its tenant's channel.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Subscriber {
    /// The tenant.
    pub tenant: usize,
    /// The index of its alias, if it uses one.
    pub alias: Option<usize>,
    /// A time just after its `SUBSCRIBE` was answered.
    pub subscribed_ns: u64,
    /// The indexes of the messages that it has received.
    pub received: Vec<usize>,
}

impl Transcript {
    /// Runs all checks.
    ///
    /// # Errors
    /// The first violation.
    pub fn check(&self) -> Result<Counts, String> {
        let mut counts = Counts::from([("revoked aliases", self.revoked_ns.iter().flatten().count() as u64)]);
        watchers::check(self, &mut counts)?;
        subscribers::check(self, &mut counts)?;
        self.violations.first().cloned().map_or(Ok(counts), Err)
    }

    /// Whether the alias had been deleted before `moment_ns`.
    fn is_revoked(&self, alias: Option<usize>, moment_ns: u64) -> bool {
        alias.and_then(|alias| self.revoked_ns[alias]).is_some_and(|revoked_ns| revoked_ns < moment_ns)
    }
}

/// Fails with `violation` unless `is` is true.
pub(crate) fn require(is: bool, violation: impl FnOnce() -> String) -> Result<(), String> {
    if is { Ok(()) } else { Err(violation()) }
}
