//! A tenant's write to one key, and its conditions. The order of variants and fields is the format of the log.

use serde::{Deserialize, Serialize};

use crate::{
    applied::{FEATURE_LEVEL_EXPIRY, FEATURE_LEVEL_FIRST, FEATURE_LEVEL_REDIS},
    kv::{Key, Value},
};

/// One write to one key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Write {
    /// Sets the key when the condition holds.
    Put {
        /// The key.
        key: Key,
        /// Its new value.
        value: Value,
        /// When to.
        condition: Condition,
    },
    /// Removes the key when the condition holds. An absent key is no refusal by itself, and then nothing is written;
    /// but a condition that asks for a value or a revision does not hold of it.
    Delete {
        /// The key.
        key: Key,
        /// When to.
        condition: Condition,
    },
    /// Adds to the integer at the key. A result below 0 is stored as 0 (`docs/api.md` section 1).
    Bump {
        /// The key.
        key: Key,
        /// What to add.
        delta: i64,
    },
    /// As [`Write::Put`], with an expiry. [`Write::Put`] makes a key that never expires.
    PutExpiring {
        /// The key.
        key: Key,
        /// Its new value.
        value: Value,
        /// When to.
        condition: Condition,
        /// When the key expires.
        expiry: Expiry,
    },
    /// As [`Write::Bump`], under a condition. Either keeps the expiry of a key that exists.
    BumpIf {
        /// The key.
        key: Key,
        /// What to add.
        delta: i64,
        /// When to.
        condition: Condition,
        /// How long a key lives that this makes, in milliseconds.
        ttl_ms: Option<u64>,
    },
    /// Gives a key another expiry, or none. Its value and revision stay.
    Touch {
        /// The key.
        key: Key,
        /// When to.
        condition: Condition,
        /// How long the key lives from now on, in milliseconds.
        ttl_ms: Option<u64>,
    },
    /// Holds its condition, and changes nothing.
    Check {
        /// The key.
        key: Key,
        /// What must hold.
        condition: Condition,
    },
    /// Removes the key when it was last written at this revision or before. Anything else is no refusal.
    DeleteUpTo {
        /// The key.
        key: Key,
        /// The revision.
        revision: u64,
    },
    /// Adds to the integer at the key, below zero too. Unlike [`Write::Bump`], it takes no `+1` or `01` for an integer. A key
    /// that exists keeps its expiry.
    Add {
        /// The key.
        key: Key,
        /// What to add.
        delta: i64,
    },
}

/// When a key expires that is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Expiry {
    /// So many milliseconds after the write.
    After(u64),
    /// When it would have expired without the write, if ever.
    Kept,
}

impl Write {
    /// The key that it is about.
    pub fn key(&self) -> &Key {
        match self {
            Self::Put { key, .. }
            | Self::Delete { key, .. }
            | Self::Bump { key, .. }
            | Self::PutExpiring { key, .. }
            | Self::BumpIf { key, .. }
            | Self::Touch { key, .. }
            | Self::Check { key, .. }
            | Self::DeleteUpTo { key, .. }
            | Self::Add { key, .. } => key,
        }
    }

    /// The feature level that the cluster must have for it.
    pub fn feature_level(&self) -> u32 {
        let own = match self {
            Self::Put { .. } | Self::Delete { .. } | Self::Bump { .. } => FEATURE_LEVEL_FIRST,
            Self::PutExpiring { .. }
            | Self::BumpIf { .. }
            | Self::Touch { .. }
            | Self::Check { .. }
            | Self::DeleteUpTo { .. } => FEATURE_LEVEL_EXPIRY,
            Self::Add { .. } => FEATURE_LEVEL_REDIS,
        };
        own.max(self.condition().map_or(FEATURE_LEVEL_FIRST, Condition::feature_level))
    }

    /// What must hold for it, where it can be refused for that.
    pub(super) fn condition(&self) -> Option<&Condition> {
        match self {
            Self::Put { condition, .. }
            | Self::Delete { condition, .. }
            | Self::PutExpiring { condition, .. }
            | Self::BumpIf { condition, .. }
            | Self::Touch { condition, .. }
            | Self::Check { condition, .. } => Some(condition).filter(|condition| **condition != Condition::Always),
            Self::Bump { .. } | Self::DeleteUpTo { .. } | Self::Add { .. } => None,
        }
    }
}

/// What must hold for a write to happen: set, set-if-absent and compare-and-swap are one write with a condition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Condition {
    /// Nothing.
    Always,
    /// The key does not exist.
    Absent,
    /// The key exists and holds this value.
    ValueIs(Value),
    /// The key exists and was last written at this revision. No client can ask for it: see [`Condition::RevisionAmong`].
    RevisionIs(u64),
    /// The key was last written at one of these revisions; 0: it does not exist.
    RevisionAmong(Vec<u64>),
    /// The key was last written at none of these revisions; 0: it exists.
    RevisionNotAmong(Vec<u64>),
    /// The key is as it was: last written at this revision, or absent where that is 0, and with the same expiry.
    Unchanged {
        /// The revision.
        revision: u64,
        /// When it expires, by the time of the state.
        expires_at_ms: Option<u64>,
    },
}

impl Write {
    /// The bytes of its key, its value and its condition.
    pub fn weight_bytes(&self) -> usize {
        let value_bytes = match self {
            Self::Put { value, .. } | Self::PutExpiring { value, .. } => value.as_bytes().len(),
            Self::Delete { .. }
            | Self::Bump { .. }
            | Self::BumpIf { .. }
            | Self::Touch { .. }
            | Self::Check { .. }
            | Self::DeleteUpTo { .. }
            | Self::Add { .. } => 0,
        };
        self.key().as_bytes().len() + value_bytes + self.condition().map_or(0, Condition::weight_bytes)
    }
}

impl Condition {
    fn feature_level(&self) -> u32 {
        match self {
            Self::Always | Self::Absent | Self::ValueIs(_) | Self::RevisionIs(_) => FEATURE_LEVEL_FIRST,
            Self::RevisionAmong(_) | Self::RevisionNotAmong(_) => FEATURE_LEVEL_EXPIRY,
            Self::Unchanged { .. } => FEATURE_LEVEL_REDIS,
        }
    }

    fn weight_bytes(&self) -> usize {
        match self {
            Self::ValueIs(value) => value.as_bytes().len(),
            Self::RevisionAmong(revisions) | Self::RevisionNotAmong(revisions) => size_of_val(&**revisions),
            Self::Always | Self::Absent | Self::RevisionIs(_) | Self::Unchanged { .. } => 0,
        }
    }
}
