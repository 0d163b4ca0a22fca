//! A tenant's write to one key, and its conditions.

use serde::{Deserialize, Serialize};

use super::Patch;
use crate::{
    changes::Message,
    kv::{Key, Value},
    member::Edit,
    rights::Rights,
};

/// One write to one key. Its bytes are defined in [`encoding`](crate::encoding).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Write {
    /// Sets the key.
    Put {
        /// The key.
        key: Key,
        /// Its new value.
        value: Value,
        /// The write is refused unless this holds.
        condition: Condition,
        /// When the key expires; `None` if it never does.
        expiry: Option<Expiry>,
    },
    /// Removes the key. If the key is absent and the condition holds, the write is accepted and changes nothing.
    Delete {
        /// The key.
        key: Key,
        /// The write is refused unless this holds.
        condition: Condition,
    },
    /// Adds to the integer at the key. An absent key counts as 0, and an existing key keeps its expiry.
    Add {
        /// The key.
        key: Key,
        /// The amount to add.
        delta: i64,
        /// The rules of the addition.
        counter: Counter,
    },
    /// Changes or removes the expiry of an existing key. Its value and revision stay.
    Touch {
        /// The key.
        key: Key,
        /// The write is refused unless this holds.
        condition: Condition,
        /// The new time to live, in milliseconds. `None` removes the expiry.
        ttl_ms: Option<u64>,
    },
    /// Checks a condition and changes nothing.
    Check {
        /// The key.
        key: Key,
        /// The write is refused unless this holds.
        condition: Condition,
    },
    /// Removes the key if it was last written at or before this revision. It is never refused.
    DeleteUpTo {
        /// The key.
        key: Key,
        /// The revision.
        revision: u64,
    },
    /// Sends a message to the scope's subscribers on all nodes, and changes no key.
    Publish {
        /// The channel. Rights treat its name like a key.
        channel: Key,
        /// The content.
        payload: Value,
        /// As [`Message::after`](crate::changes::Message::after).
        after: u64,
    },
    /// Creates a collection, or changes its members.
    Edit {
        /// The key.
        key: Key,
        /// The changes.
        edit: Box<Edit>,
        /// The write is refused unless this holds.
        condition: Condition,
        /// When the key expires; `None` if it never does.
        expiry: Option<Expiry>,
    },
    /// Creates a string in pages, or changes some of its bytes.
    Patch {
        /// The key.
        key: Key,
        /// The changes.
        patch: Box<Patch>,
        /// The write is refused unless this holds.
        condition: Condition,
        /// When the key expires; `None` if it never does.
        expiry: Option<Expiry>,
    },
    /// Moves a collection and its expiry to another key, which it replaces. It also moves a
    /// value that [is long](crate::query::Stored::is_long).
    Rename {
        /// The new key.
        key: Key,
        /// The old key.
        from: Key,
    },
    /// Keeps a script for all nodes, and changes no key. It needs no right, and counts against no quota.
    Script {
        /// Its SHA-1 in hexadecimal.
        digest: Key,
        /// Its text.
        text: Value,
        /// Whether `SCRIPT LOAD` has sent it, so that no script of `EVAL` pushes it out.
        is_loaded: bool,
    },
}

/// The rules of [`Write::Add`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Counter {
    /// HTTP's bump: a sum below 0 is stored as 0.
    Clamped {
        /// The write is refused unless this holds.
        condition: Condition,
        /// The time to live of a key that the write creates, in milliseconds.
        ttl_ms: Option<u64>,
    },
    /// Redis's `INCRBY`: the sum may be negative, and `+1` and `01` are not accepted as stored integers.
    Signed,
}

/// When a written key expires. The order of the variants is the format of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Expiry {
    /// This many milliseconds after the write.
    After(u64),
    /// The key keeps its current expiry, if it has one.
    Kept,
}

/// The condition of a write: set, set-if-absent and compare-and-swap differ only in this. The order of variants and
/// fields is the format of the log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Condition {
    /// Always holds.
    Always,
    /// The key does not exist.
    Absent,
    /// The key exists and holds this value.
    ValueIs(Value),
    /// The key exists and was last written at this revision. No client can ask for it: see
    /// [`Condition::RevisionAmong`].
    RevisionIs(u64),
    /// The key was last written at one of these revisions. An absent key has revision 0.
    RevisionAmong(Vec<u64>),
    /// The key was last written at none of these revisions. An absent key has revision 0.
    RevisionNotAmong(Vec<u64>),
    /// The key has this revision and this expiry.
    Unchanged {
        /// The revision of its last write; 0 if the key is absent.
        revision: u64,
        /// When it expires, in the time of the state.
        expires_at_ms: Option<u64>,
    },
    /// The state's time is at most this, whatever the key holds. A field that the proposer has read expires then.
    Until(u64),
}

impl Write {
    /// Whether it deletes its key.
    pub fn is_delete(&self) -> bool {
        matches!(self, Self::Delete { .. } | Self::DeleteUpTo { .. })
    }

    /// A [`Write::Put`] of a key that never expires.
    pub fn put(key: Key, value: Value, condition: Condition) -> Self {
        Self::Put { key, value, condition, expiry: None }
    }

    /// Announces a flush that consists of other writes.
    pub fn flushed() -> Self {
        Self::Publish { channel: Message::flush_channel(), payload: Value::default(), after: 0 }
    }

    /// A [`Write::Add`] to a [`Counter::Clamped`], without a condition or a time to live.
    pub fn bump(key: Key, delta: i64) -> Self {
        Self::Add { key, delta, counter: Counter::Clamped { condition: Condition::Always, ttl_ms: None } }
    }

    /// The key that it writes or checks, or the channel of its message.
    #[inline]
    pub fn key(&self) -> &Key {
        match self {
            Self::Put { key, .. }
            | Self::Delete { key, .. }
            | Self::Add { key, .. }
            | Self::Touch { key, .. }
            | Self::Check { key, .. }
            | Self::DeleteUpTo { key, .. }
            | Self::Edit { key, .. }
            | Self::Patch { key, .. }
            | Self::Rename { key, .. }
            | Self::Publish { channel: key, .. }
            | Self::Script { digest: key, .. } => key,
        }
    }

    /// The keys that it may change or check: [`Write::key`], and the source of a [`Write::Rename`].
    pub fn keys(&self) -> impl Iterator<Item = &Key> {
        let from = if let Self::Rename { from, .. } = self { Some(from) } else { None };
        std::iter::once(self.key()).chain(from)
    }

    /// Whether it raises its scope's revision whenever it is accepted.
    pub fn always_changes(&self) -> bool {
        match self {
            Self::Put { .. } | Self::Add { .. } | Self::Patch { .. } | Self::Touch { .. } => true,
            Self::Edit { edit, .. } => !edit.is_delete(),
            Self::Delete { .. }
            | Self::Check { .. }
            | Self::DeleteUpTo { .. }
            | Self::Publish { .. }
            | Self::Script { .. }
            | Self::Rename { .. } => false,
        }
    }

    /// Its condition, unless that always holds.
    #[inline]
    pub fn condition(&self) -> Option<&Condition> {
        let condition = match self {
            Self::Put { condition, .. }
            | Self::Delete { condition, .. }
            | Self::Add { counter: Counter::Clamped { condition, .. }, .. }
            | Self::Touch { condition, .. }
            | Self::Edit { condition, .. }
            | Self::Patch { condition, .. }
            | Self::Check { condition, .. } => condition,
            Self::Add { counter: Counter::Signed, .. }
            | Self::DeleteUpTo { .. }
            | Self::Publish { .. }
            | Self::Script { .. }
            | Self::Rename { .. } => return None,
        };
        if matches!(condition, Condition::Always) { None } else { Some(condition) }
    }

    /// The bytes of its key, its value and its condition.
    #[inline]
    pub fn weight_bytes(&self) -> usize {
        let value_bytes = match self {
            Self::Put { value, .. } | Self::Publish { payload: value, .. } | Self::Script { text: value, .. } => {
                value.as_bytes().len()
            }
            Self::Edit { edit, .. } => edit.weight_bytes(),
            Self::Patch { patch, .. } => patch.weight_bytes(),
            Self::Rename { from, .. } => from.stored().len(),
            Self::Delete { .. }
            | Self::Add { .. }
            | Self::Touch { .. }
            | Self::Check { .. }
            | Self::DeleteUpTo { .. } => 0,
        };
        self.key().stored().len() + value_bytes + self.condition().map_or(0, Condition::weight_bytes)
    }

    /// Whether `rights` allow the write. A [`Write::Check`] needs the right to read its key, and the right to write some
    /// prefix, because a read-only API key must not append to the log.
    pub fn is_allowed_by(&self, rights: &Rights) -> bool {
        match (rights, self) {
            (Rights::All, _) | (_, Self::Script { .. }) => true,
            (Rights::Prefixes { write, .. }, Self::Check { key, .. }) => {
                !write.is_empty() && rights.may_read(key.as_bytes())
            }
            (Rights::Prefixes { .. }, _) => self.keys().all(|key| rights.may_write(key.as_bytes())),
        }
    }
}

impl Condition {
    fn weight_bytes(&self) -> usize {
        match self {
            Self::ValueIs(value) => value.as_bytes().len(),
            Self::RevisionAmong(revisions) | Self::RevisionNotAmong(revisions) => size_of_val(&**revisions),
            Self::Always | Self::Absent | Self::RevisionIs(_) | Self::Unchanged { .. } | Self::Until(_) => 0,
        }
    }
}
