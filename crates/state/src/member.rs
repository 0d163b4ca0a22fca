//! The members of [collections](crate::collection). Each kind is a map from a member's *name* to its *value*:
//!
//! | kind | name | value |
//! | --- | --- | --- |
//! | hash | field | value |
//! | set | member | empty |
//! | sorted set | member | its [`Score`] |
//! | list | its [`position`] | element |
//! | stream | see [`stream`] | an entry, a group, a consumer, a pending entry, or its counters |

use std::borrow::Cow;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

pub(crate) use self::edit::Update;
pub use self::{
    edit::Edit,
    gaps::{Gaps, ListGap},
};

mod edit;
mod gaps;
pub(crate) mod packed;
pub mod stream;

/// The length of a member's [`cursor`].
pub(crate) const CURSOR_BYTES: usize = 6;

/// The type of a collection. The order of the variants is the format of the log and of rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Kind {
    /// Fields with values.
    Hash,
    /// Distinct members.
    Set,
    /// Distinct members, ordered by their scores.
    SortedSet,
    /// Elements at consecutive positions, apart from a few [`Gaps`].
    List,
    /// Entries with rising ids, and their consumer groups.
    Stream,
}

impl Kind {
    /// The name that Redis's `TYPE` gives it.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Hash => "hash",
            Self::Set => "set",
            Self::SortedSet => "zset",
            Self::List => "list",
            Self::Stream => "stream",
        }
    }

    /// The bytes that a member counts against the quota.
    pub fn member_bytes(self, name: &[u8], value: &[u8]) -> u64 {
        if self == Self::Stream {
            return stream::member_bytes(name, value);
        }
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

    /// The number that orders the rows of a hash, set or sorted set: see [`Order::Cursor`].
    pub fn cursor(&self) -> u64 {
        cursor(&self.name)
    }
}

impl AsRef<[u8]> for Member<'_> {
    /// Its name.
    fn as_ref(&self) -> &[u8] {
        &self.name
    }
}

/// The order and the start of a scan. Finding the start costs the same at any depth.
#[derive(Clone, Copy)]
pub enum Order<'a> {
    /// A hash, set or sorted set, by [`Member::cursor`] from this one on. An inline collection yields all members
    /// instead, in the order in which they were added.
    Cursor(u64),
    /// A list, from this position on.
    Position(i64),
    /// A stream, from the first name on and before the second.
    Names(&'a [u8], &'a [u8]),
    /// A sorted set, by score and then by name, from this score and name on.
    Ascending(Score, &'a [u8]),
    /// A sorted set in reverse, from this score and name on. Without a name, all members with the score are included.
    Descending(Score, Option<&'a [u8]>),
}

/// A gap between two members of a sorted set, or at one end.
#[derive(Clone, Copy)]
pub enum Gap<'a> {
    /// After so many members.
    Rank(u64),
    /// After the members below this score and name.
    Before(Score, &'a [u8]),
    /// After the members up to this score and name. Without a name, that includes all with the score.
    After(Score, Option<&'a [u8]>),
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

/// The hash that orders the members. It fits a double, in which some clients keep cursors.
pub fn cursor(name: &[u8]) -> u64 {
    xxh3_64(name) >> (u64::BITS as usize - 8 * CURSOR_BYTES)
}
