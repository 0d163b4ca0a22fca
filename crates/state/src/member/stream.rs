//! The members of a stream. They sort by their names, which begin with a tag:
//!
//! | tag | rest of the name | value |
//! | --- | --- | --- |
//! | `00` | [`Id`] | the entry's fields and values, each after its length |
//! | `01` | | [`Counters`] |
//! | `02` | group | [`Group`] |
//! | `03` | the group's length (2 bytes), group, consumer | [`Consumer`] |
//! | `04` | the group's length (2 bytes), group, [`Id`] | [`Pending`] |
//!
//! Values are in postcard, so the order of fields in this file **is the format**. Times are the store's, in milliseconds. A
//! stream always has its counters, and so outlasts its last entry.

use std::{fmt, iter};

use serde::{Deserialize, Serialize};
use serde_bytes::Bytes;

/// The longest name of a group or consumer.
pub const NAME_BYTES_MAX: usize = 1_024;
/// The prefix of the entries.
pub const ENTRIES: &[u8] = &[0];
/// The name of the counters.
pub const COUNTERS: &[u8] = &[1];
/// The prefix of the groups.
pub const GROUPS: &[u8] = &[2];
const CONSUMERS: &[u8] = &[3];
/// The prefix of all groups' pending entries.
pub(crate) const PENDING: &[u8] = &[4];
/// Every name sorts before this.
pub const END: &[u8] = &[5];

/// What an entry counts against the quota beside its fields and values, and any other member beside its names.
const ENTRY_BYTES: usize = 16;
const RECORD_BYTES: usize = 32;

/// The id of an entry: a time in milliseconds in the upper half, and a sequence number in the lower.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Id(#[serde(with = "postcard::fixint::be")] pub u128);

impl Id {
    /// The id `0-0`, which no entry has.
    pub const ZERO: Self = Self(0);
    /// The highest id.
    pub const MAX: Self = Self(u128::MAX);

    /// The id `ms-sequence`.
    pub fn new(ms: u64, sequence: u64) -> Self {
        Self(u128::from(ms) << 64 | u128::from(sequence))
    }

    /// The id with which the name of an entry or pending entry ends.
    pub fn of_name(name: &[u8]) -> Self {
        Self(name.last_chunk().map_or(0, |bytes| u128::from_be_bytes(*bytes)))
    }

    /// The name with this id after a prefix.
    pub fn name(self, prefix: &[u8]) -> Vec<u8> {
        [prefix, &self.0.to_be_bytes()].concat()
    }

    /// Its time.
    pub fn ms(self) -> u64 {
        (self.0 >> 64) as u64
    }

    /// Its sequence number.
    pub fn sequence(self) -> u64 {
        self.0 as u64
    }

    /// The next higher id.
    pub fn next(self) -> Option<Self> {
        self.0.checked_add(1).map(Self)
    }

    /// The next lower id.
    pub fn previous(self) -> Option<Self> {
        self.0.checked_sub(1).map(Self)
    }
}

impl fmt::Display for Id {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}-{}", self.ms(), self.sequence())
    }
}

/// What a stream knows about its entries, the removed ones included.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counters {
    /// The id of the first entry, or zero. Scans begin there, after the tombstones of trimmed entries.
    pub first_id: Id,
    /// Every later entry gets a higher id.
    pub last_id: Id,
    /// The highest id that `XDEL` has removed.
    pub max_deleted_id: Id,
    /// The number of entries that were ever added.
    pub entries_added: u64,
}

/// A consumer group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Group {
    /// The entries up to this id were delivered.
    pub last_id: Id,
    /// Their number, if it is known.
    pub entries_read: Option<u64>,
    /// The number of consumers.
    pub consumers: u64,
    /// The number of pending entries.
    pub pending: u64,
}

/// A consumer of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Consumer {
    /// When it last tried to read or claim.
    pub seen_ms: u64,
    /// When it last got an entry.
    pub active_ms: Option<u64>,
    /// The number of its pending entries.
    pub pending: u64,
}

/// An entry that was delivered and not acknowledged.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pending {
    /// The consumer that has it.
    #[serde(with = "serde_bytes")]
    pub consumer: Vec<u8>,
    /// When it was last delivered.
    pub delivered_ms: u64,
    /// How often it was delivered.
    pub deliveries: u64,
}

/// A decoded member.
pub enum Part<'a> {
    /// An entry, with its packed [`fields`].
    Entry(Id, &'a [u8]),
    /// The counters.
    Counters(Counters),
    /// A group, with its name.
    Group(&'a [u8], Group),
    /// A consumer, with its group's name and its own.
    Consumer(&'a [u8], &'a [u8], Consumer),
    /// A pending entry, with its group's name.
    Pending(&'a [u8], Id, Pending),
}

impl<'a> Part<'a> {
    /// `None` if this is no member of a stream.
    pub fn decode(name: &'a [u8], value: &'a [u8]) -> Option<Self> {
        let (tag, rest) = name.split_at_checked(1)?;
        let id = |bytes: &[u8]| (bytes.len() == size_of::<Id>()).then(|| Id::of_name(bytes));
        let in_group = || {
            let (length, rest) = rest.split_first_chunk()?;
            rest.split_at_checked(u16::from_be_bytes(*length).into())
        };
        Some(match tag {
            ENTRIES => Self::Entry(id(rest)?, value),
            COUNTERS => Self::Counters(decode(value)?),
            GROUPS => Self::Group(rest, decode(value)?),
            CONSUMERS => Self::Consumer(in_group()?.0, in_group()?.1, decode(value)?),
            PENDING => Self::Pending(in_group()?.0, id(in_group()?.1)?, decode(value)?),
            _ => return None,
        })
    }
}

/// The prefix of a group's consumers.
pub fn consumers_of(group: &[u8]) -> Vec<u8> {
    [CONSUMERS, &(group.len() as u16).to_be_bytes(), group].concat()
}

/// The prefix of a group's pending entries.
pub fn pending_of(group: &[u8]) -> Vec<u8> {
    [PENDING, &(group.len() as u16).to_be_bytes(), group].concat()
}

/// The value of a member other than an entry.
pub fn encode(record: &impl Serialize) -> Vec<u8> {
    postcard::to_extend(record, Vec::with_capacity(64)).expect("numbers and bytes always serialize")
}

/// The reverse of [`encode`].
pub fn decode<'a, T: Deserialize<'a>>(value: &'a [u8]) -> Option<T> {
    postcard::from_bytes(value).ok()
}

/// The value of an entry with these fields and values.
pub fn pack(fields: &[&[u8]]) -> Vec<u8> {
    let packed = Vec::with_capacity(fields.iter().map(|field| 2 + field.len()).sum());
    fields.iter().fold(packed, |packed, field| postcard::to_extend(Bytes::new(field), packed).expect("a Vec grows"))
}

/// The reverse of [`pack`].
pub fn fields(mut packed: &[u8]) -> impl Iterator<Item = &[u8]> + Clone {
    iter::from_fn(move || {
        let (field, rest) = postcard::take_from_bytes(packed).ok()?;
        packed = rest;
        Some(field)
    })
}

/// The bytes that a member counts against the quota.
pub(super) fn member_bytes(name: &[u8], value: &[u8]) -> u64 {
    let bytes = match Part::decode(name, value) {
        Some(Part::Entry(_, packed)) => ENTRY_BYTES + fields(packed).map(|field| field.len().max(1)).sum::<usize>(),
        Some(Part::Counters(_)) | None => RECORD_BYTES,
        Some(Part::Group(group, _)) => RECORD_BYTES + group.len(),
        Some(Part::Consumer(group, consumer, _)) => RECORD_BYTES + group.len() + consumer.len(),
        Some(Part::Pending(group, _, pending)) => RECORD_BYTES + group.len() + pending.consumer.len(),
    };
    bytes as u64
}
