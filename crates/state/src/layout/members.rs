//! The rows of collections that have outgrown their heads.
//!
//! A member's key is the tag, the scope, the collection's id (8 bytes, big-endian), a section (1 byte), and then:
//!
//! | section | rest of the key | value |
//! | --- | --- | --- |
//! | `00` in a sorted set without a tree | score, name | empty |
//! | `01` in a sorted set without a tree | score and name, inverted so that they sort in reverse | empty |
//! | `02` in a list or stream | the member's name | its value |
//! | `02` otherwise | the hash of the member's name (6 bytes), the name | its value |
//! | `03` in a sorted set | an id (8 bytes, big-endian) | a node of its [tree](super::ranks), or a piece of a long name |
//! | `03` in a hash | see [`fields`](super::fields) | the deadlines of its fields, and their tree |
//! | `03` in a stream | see [`pending`](super::pending) | its index of pending entries |
//!
//! The hash makes a position among the members a small number. So a scan's cursor is valid on any node, and a random
//! number selects a random member. Sections `00` and `01` are the *order rows* of feature level 6.

use serde::{Deserialize, Serialize};
use smallvec::SmallVec;
use storage::KeyRange;

use super::{SCOPE_PREFIX_BYTES, damaged, row, row_id, row_number};
use crate::{
    ids::ScopeId,
    member::{CURSOR_BYTES, Kind, Member, Order, cursor, position},
    outcome::Fault,
};

const ASCENDING: u8 = 0;
const DESCENDING: u8 = 1;
const BY_NAME: u8 = 2;
pub(super) const INDEX: u8 = 3;
/// The deadlines of a hash's fields. No node of their tree has an id that begins so.
pub(super) const DEADLINES: [u8; 2] = [INDEX, u8::MAX];

/// The length of the tag, the scope and the id.
pub(crate) const PREFIX_BYTES: usize = SCOPE_PREFIX_BYTES + size_of::<u64>();
/// The id of rows that exist only in a proposer's overlay. No revision is as high.
pub(crate) const DRAFT_ID: u64 = u64::MAX;
/// In an inverted name, this byte is followed by 0 if it stands for itself, and by itself at the end.
const ESCAPE: u8 = 0xff;

/// The result of [`Collection::key`]. Most need no allocation.
pub(crate) type MemberKey = SmallVec<[u8; 96]>;

/// The rows in which a collection is read: those of the state, or a proposer's on top of a view.
pub(crate) trait ReadRows {
    fn get(&self, key: &[u8]) -> Result<Option<storage::Bytes>, Fault>;
}

impl<R: ReadRows> ReadRows for &R {
    fn get(&self, key: &[u8]) -> Result<Option<storage::Bytes>, Fault> {
        R::get(self, key)
    }
}

/// The rows of a view or of a transaction.
pub(crate) struct RowsOf<'a, R>(pub(crate) &'a R);

impl<R: storage::Read> ReadRows for RowsOf<'_, R> {
    fn get(&self, key: &[u8]) -> Result<Option<storage::Bytes>, Fault> {
        Ok(self.0.get(key)?)
    }
}

/// The rows in which a collection is changed.
pub(crate) trait MemberRows: ReadRows {
    /// Replaces the row's value `old` by `new`. `None` stands for no row.
    fn change(&mut self, key: &[u8], old: Option<&[u8]>, new: Option<&[u8]>);
}

/// A collection that has ended, and whose rows still exist.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Unreaped {
    pub(crate) kind: Kind,
    /// The beginning of the last removed key, after the id. A step resumes there, and so skips the tombstones.
    pub(crate) cursor: Vec<u8>,
}

/// The members of a scope that have rows. The record exists while there are any.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MemberCounts {
    /// The members of existing and of unreaped collections.
    pub(crate) members: u64,
    /// The bytes that the unreaped members once counted against the quota.
    pub(crate) unreaped_bytes: u64,
}

/// The key of an [`Unreaped`] row.
pub(crate) fn unreaped_key(scope: ScopeId, id: u64) -> Vec<u8> {
    [&row::UNREAPED.key(scope)[..], &id.to_be_bytes()].concat()
}

/// The scope and the collection's id in the key of a member or of an [`Unreaped`] row.
pub(crate) fn owner(row_key: &[u8]) -> Result<(ScopeId, u64), Fault> {
    Ok((ScopeId(row_id(row_key)?), row_number(row_key)?))
}

/// The rows of the collections after the one with this scope and id, or of all.
pub(crate) fn after(last: Option<(ScopeId, u64)>) -> KeyRange {
    let end = last.map(|(scope, id)| Collection { scope, id, kind: Kind::Set }.join(&[&[u8::MAX]]));
    KeyRange::prefix_after(&row::MEMBER.prefix(), &end.unwrap_or_default())
}

pub(crate) fn is_order_row(row_key: &[u8]) -> bool {
    matches!(row_key.get(PREFIX_BYTES), Some(&ASCENDING | &DESCENDING))
}

/// Identifies the rows of one collection.
#[derive(Clone, Copy)]
pub(crate) struct Collection {
    pub(crate) scope: ScopeId,
    pub(crate) id: u64,
    pub(crate) kind: Kind,
}

impl Collection {
    /// A key that consists of the collection's prefix and these parts.
    pub(crate) fn join(self, parts: &[&[u8]]) -> Vec<u8> {
        let mut key = Vec::with_capacity(PREFIX_BYTES + parts.iter().map(|part| part.len()).sum::<usize>());
        key.extend_from_slice(&row::MEMBER.key(self.scope));
        key.extend_from_slice(&self.id.to_be_bytes());
        parts.iter().for_each(|part| key.extend_from_slice(part));
        key
    }

    /// The key of the row that holds a member's value.
    pub(crate) fn key(self, name: &[u8]) -> MemberKey {
        let (mut key, mut bytes) = ([0; _], PREFIX_BYTES + 1);
        key[..SCOPE_PREFIX_BYTES].copy_from_slice(&row::MEMBER.key(self.scope));
        key[SCOPE_PREFIX_BYTES..PREFIX_BYTES].copy_from_slice(&self.id.to_be_bytes());
        key[PREFIX_BYTES] = BY_NAME;
        if matches!(self.kind, Kind::Hash | Kind::Set | Kind::SortedSet) {
            key[bytes..][..CURSOR_BYTES].copy_from_slice(&cursor_bytes(cursor(name)));
            bytes += CURSOR_BYTES;
        }
        let mut key = MemberKey::from_buf_and_len(key, bytes);
        key.reserve_exact(name.len());
        key.extend_from_slice(name);
        key
    }

    /// The keys of the order rows of a member with this value. Only sorted sets have any.
    pub(crate) fn order_keys(self, name: &[u8], score: &[u8]) -> impl Iterator<Item = Vec<u8>> {
        let keys = || [self.join(&[&[ASCENDING], score, name]), self.descending_key(score, Some(name))];
        (self.kind == Kind::SortedSet).then(keys).into_iter().flatten()
    }

    /// The rows that a scan in this order reads.
    pub(crate) fn range(self, order: Order<'_>) -> KeyRange {
        let (section, start) = match order {
            Order::Cursor(cursor) if cursor >> (8 * CURSOR_BYTES) > 0 => (BY_NAME, self.join(&[&[BY_NAME + 1]])),
            Order::Cursor(cursor) => (BY_NAME, self.join(&[&[BY_NAME], &cursor_bytes(cursor)])),
            Order::Position(first) => (BY_NAME, self.join(&[&[BY_NAME], &position(first)])),
            Order::Names(start, end) => {
                return KeyRange { start: self.key(start)[..].into(), end: Some(self.key(end)[..].into()) };
            }
            Order::Ascending(score, name) => (ASCENDING, self.join(&[&[ASCENDING], &score.value(), name])),
            Order::Descending(score, name) => (DESCENDING, self.descending_key(&score.value(), name)),
        };
        KeyRange { start: start.into(), end: Some(self.join(&[&[section + 1]]).into()) }
    }

    /// The rows that hold members' values, from the one whose key has `rest` after the id.
    pub(crate) fn named_from(self, rest: &[u8]) -> KeyRange {
        let start = self.join(&[rest.max(&[BY_NAME])]).into();
        KeyRange { start, end: Some(self.join(&[&[BY_NAME + 1]]).into()) }
    }

    /// The order rows, from the one whose key has `rest` after the id.
    pub(crate) fn order_rows_from(self, rest: &[u8]) -> KeyRange {
        KeyRange { start: self.join(&[rest]).into(), end: Some(self.join(&[&[BY_NAME]]).into()) }
    }

    pub(super) fn deadline_key(self, name: &[u8]) -> Vec<u8> {
        self.join(&[&DEADLINES, &cursor(name).to_be_bytes(), name])
    }

    pub(crate) fn node_key(self, id: u64) -> Vec<u8> {
        self.join(&[&[INDEX], &id.to_be_bytes()])
    }

    /// The rows in the order in which they are reaped, from the one whose key has `rest` after the id. Those that count
    /// against the quota come last, so a collection has unreaped bytes as long as it has any row.
    pub(crate) fn reaped_from(self, rest: &[u8]) -> impl Iterator<Item = KeyRange> {
        let range = |rest, end| KeyRange { start: self.join(&[rest]).into(), end: Some(self.join(&[&[end]]).into()) };
        let index = matches!(rest, [] | [INDEX, ..]).then(|| range(rest.max(&[INDEX]), INDEX + 1));
        let others = range(if index.is_some() { &[] } else { rest }, INDEX);
        index.into_iter().chain([others])
    }

    /// The member that an order row or the row of its value stands for.
    pub(crate) fn member(self, key: &[u8], value: &[u8]) -> Result<Member<'static>, Fault> {
        let (name, value) = match (self.name(key)?, key[PREFIX_BYTES + 1..].split_at_checked(size_of::<u64>())) {
            (Some(name), _) => (name.to_vec(), value.to_vec()),
            (None, Some((score, name))) if key[PREFIX_BYTES] == ASCENDING => (name.to_vec(), score.to_vec()),
            (None, Some((score, name))) => (restore_name(name), score.iter().map(|byte| !byte).collect()),
            (None, None) => return Err(too_short()),
        };
        Ok(Member { name: name.into(), value: value.into() })
    }

    /// The member's name, if this is the key of the row that holds its value.
    pub(crate) fn name(self, key: &[u8]) -> Result<Option<&[u8]>, Fault> {
        match key.get(PREFIX_BYTES..) {
            Some([BY_NAME, name @ ..]) if matches!(self.kind, Kind::List | Kind::Stream) => Ok(Some(name)),
            Some([BY_NAME, rest @ ..]) => rest.get(CURSOR_BYTES..).map(Some).ok_or_else(too_short),
            Some([ASCENDING | DESCENDING | INDEX, ..]) => Ok(None),
            Some(_) | None => Err(damaged("a member's key", "it has no known section")),
        }
    }

    fn descending_key(self, score: &[u8], name: Option<&[u8]>) -> Vec<u8> {
        let mut key = self.join(&[&[DESCENDING]]);
        key.reserve(score.len() + name.map_or(0, <[u8]>::len) + 2);
        key.extend(score.iter().map(|byte| !byte));
        for byte in name.into_iter().flatten() {
            key.push(!byte);
            key.extend((!byte == ESCAPE).then_some(0));
        }
        // The end sorts after any further byte, so that a name follows the longer names that begin with it.
        key.extend(name.into_iter().flat_map(|_| [ESCAPE, ESCAPE]));
        key
    }
}

fn restore_name(inverted: &[u8]) -> Vec<u8> {
    let (mut name, mut bytes) = (Vec::with_capacity(inverted.len()), inverted.iter());
    while let Some(byte) = bytes.next()
        && (*byte != ESCAPE || bytes.next() == Some(&0))
    {
        name.push(!byte);
    }
    name
}

fn cursor_bytes(cursor: u64) -> [u8; CURSOR_BYTES] {
    let [_, _, bytes @ ..] = cursor.to_be_bytes();
    bytes
}

fn too_short() -> Fault {
    damaged("a member's key", "it is too short")
}
