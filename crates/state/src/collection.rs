//! Hashes, sets, sorted sets and lists. All four are maps from a member's *name* to its *value*:
//!
//! | kind | name | value |
//! | --- | --- | --- |
//! | hash | field | value |
//! | set | member | empty |
//! | sorted set | member | its [`Score`] |
//! | list | its [`position`] | element |
//!
//! 1. The key's row holds the collection's *head*. Only that row has a revision, an expiry and an access count, so
//!    conditions, expiry and eviction treat a collection like any value.
//! 2. A small collection keeps its members in the head. Once it outgrows that, each member has a row under the
//!    collection's id, and it never moves back. The id is a revision, so no later collection finds those rows.
//! 3. A proposer reads and changes a collection as [`Members`], on top of a view, and records its changes in an [`Edit`].
//! 4. The state machine makes the same changes with the same code (`head.rs`), and knows no Redis command.
//! 5. A collection ends with its head. Its rows are *reaped* afterwards, in bounded steps (`apply/reap.rs`).

use std::borrow::Cow;

use serde::{Deserialize, Serialize};

pub(crate) use self::head::{Head, MemberRows};
pub use self::{
    edit::Edit,
    members::{Members, Order, RowSource, Source},
};

mod edit;
mod head;
mod members;

/// The type of a collection. The order of the variants is the format of the log and of rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Kind {
    /// Fields with values.
    Hash,
    /// Distinct members.
    Set,
    /// Distinct members, ordered by their scores.
    SortedSet,
    /// Elements at consecutive positions.
    List,
}

impl Kind {
    /// The name that Redis's `TYPE` gives it.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Hash => "hash",
            Self::Set => "set",
            Self::SortedSet => "zset",
            Self::List => "list",
        }
    }

    /// The bytes that a member counts against the quota.
    pub fn member_bytes(self, name: &[u8], value: &[u8]) -> u64 {
        let name_bytes = if self == Self::List { 0 } else { name.len() };
        (name_bytes + value.len()).max(1) as u64
    }
}

/// The type and size of a collection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Summary {
    /// The type.
    pub kind: Kind,
    /// The number of members.
    pub length: u64,
    /// The bytes that the members count against the quota.
    pub bytes: u64,
}

/// One member of a collection.
#[derive(Clone, PartialEq, Eq)]
pub struct Member<'a> {
    /// Its name.
    pub name: Cow<'a, [u8]>,
    /// Its value.
    pub value: Cow<'a, [u8]>,
}

impl Member<'_> {
    /// The score of a sorted set's member.
    pub fn score(&self) -> Score {
        Score::of_value(&self.value)
    }

    /// The same member, without a borrow.
    pub fn into_owned(self) -> Member<'static> {
        Member { name: self.name.into_owned().into(), value: self.value.into_owned().into() }
    }

    /// The number that orders the rows of a collection other than a list: see [`Order::Cursor`].
    pub fn cursor(&self) -> u64 {
        crate::layout::members::cursor(&self.name)
    }
}

impl AsRef<[u8]> for Member<'_> {
    /// Its name.
    fn as_ref(&self) -> &[u8] {
        &self.name
    }
}

/// A floating-point number other than NaN, as an integer with the same order. -0 is stored as 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Score(pub u64);

const SIGN: u64 = 1 << 63;

impl Score {
    /// The score of a number.
    pub fn new(number: f64) -> Self {
        let bits = (number + 0.0).to_bits();
        Self(if bits & SIGN == 0 { bits | SIGN } else { !bits })
    }

    /// Reads the value of a sorted set's member.
    pub fn of_value(value: &[u8]) -> Self {
        Self(value.first_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes)))
    }

    /// The number.
    pub fn number(self) -> f64 {
        f64::from_bits(if self.0 & SIGN == 0 { !self.0 } else { self.0 ^ SIGN })
    }

    /// The value of a member with this score.
    pub fn value(self) -> [u8; 8] {
        self.0.to_be_bytes()
    }
}

/// The name of a list's element at this position. Names sort like their positions.
pub fn position(position: i64) -> [u8; 8] {
    (position.cast_unsigned() ^ SIGN).to_be_bytes()
}
