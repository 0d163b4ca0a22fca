//! The bytes of a node.
//!
//! A node is one byte, 0 for a leaf and 1 for a branch, and then its items in ascending order. The root's row has a [`Root`]
//! before that. An item is:
//!
//! | bytes | meaning |
//! | --- | --- |
//! | 1 | how many leading and trailing bytes of the score equal those of the item before, in 4 bits each |
//! | 0 to 8 | the other bytes of the score, each XOR that of the item before |
//! | varint | the length of the name |
//! | so many, up to 1,024 | the name |
//! | otherwise 64, and a varint | the beginning of the name, and the first id of its [tail](super::tails) |
//! | 2 varints, in a branch | the child's id, and the number of members below it |

use std::borrow::Cow;

use serde::{Deserialize, Serialize};

use crate::{layout::damaged, member::Score, outcome::Fault};

/// The id of the root.
pub(super) const ROOT: u64 = 0;
/// The longest name that a node holds whole, and how much it holds of a longer one.
pub(super) const INLINE_BYTES_MAX: usize = 1_024;
pub(super) const HEAD_BYTES: usize = 64;

/// What the root's row begins with, in postcard.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Root {
    /// The highest id of a row so far.
    pub(super) last_id: u64,
    pub(super) stage: Stage,
}

/// How far the tree has replaced the order rows. The order of the variants is the format.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Stage {
    /// There are none.
    Ready,
    /// All members have them. The tree has the members up to its last one, and is not read.
    Building,
    /// The tree is complete. Some members still have order rows, whose keys go on from this after the collection's id.
    Sweeping(Vec<u8>),
}

/// A member of a leaf, or a child of a branch. No member below a child sorts before the child's score and name. The first
/// child has the least possible ones.
#[derive(Clone)]
pub(super) struct Item<'a> {
    pub(super) score: Score,
    /// The name without its tail.
    pub(super) name: Cow<'a, [u8]>,
    pub(super) tail: Tail,
    /// The child's id, or 0.
    pub(super) id: u64,
    /// The number of members.
    pub(super) count: u64,
}

/// The rest of a long name. Other names have one of 0 bytes.
#[derive(Clone, Copy, Default)]
pub(super) struct Tail {
    /// The id of its first row.
    pub(super) id: u64,
    pub(super) bytes: u64,
}

impl<'a> Item<'a> {
    pub(super) fn member(score: Score, name: &'a [u8]) -> Self {
        Self { score, name: name.into(), tail: Tail::default(), id: 0, count: 1 }
    }

    /// Takes over the score and the name of another item, and with them its tail.
    pub(super) fn place_at(&mut self, other: Item<'a>) {
        *self = Self { id: self.id, count: self.count, ..other };
    }

    pub(super) fn into_owned(self) -> Item<'static> {
        Item { name: self.name.into_owned().into(), ..self }
    }
}

/// The items of a node.
pub(super) struct Node<'a> {
    pub(super) is_branch: bool,
    pub(super) items: Vec<Item<'a>>,
}

impl<'a> Node<'a> {
    /// No bytes are an empty leaf.
    pub(super) fn decode(bytes: &'a [u8]) -> Result<Self, Fault> {
        let (is_branch, mut rest) = bytes.split_first().map_or((false, bytes), |(kind, rest)| (*kind == 1, rest));
        let (mut items, mut score) = (Vec::with_capacity(2 + rest.len().min(1_024) / 6), Score(0));
        while !rest.is_empty() || (is_branch && items.is_empty()) {
            let item = take_item(&mut rest, score, is_branch).ok_or_else(|| broken("an item is cut off"))?;
            score = item.score;
            items.push(item);
        }
        Ok(Self { is_branch, items })
    }

    /// The number of members in and below the node.
    pub(super) fn count(&self) -> u64 {
        self.items.iter().map(|item| item.count).sum()
    }
}

/// Appends a node to `bytes`.
pub(super) fn encode(is_branch: bool, items: &[Item<'_>], mut bytes: Vec<u8>) -> Vec<u8> {
    bytes.reserve(32 * (1 + items.len()));
    bytes.push(is_branch.into());
    let (mut before, least) = (0, Item::member(Score(0), &[]));
    for (at, item) in items.iter().enumerate() {
        let &Item { score: Score(score), ref name, tail, .. } = if is_branch && at == 0 { &least } else { item };
        let difference = score ^ std::mem::replace(&mut before, score);
        let (leading, trailing) = (difference.leading_zeros() / 8, difference.trailing_zeros() / 8 % 8);
        bytes.push((leading << 4 | trailing) as u8);
        (trailing..8 - leading).rev().for_each(|byte| bytes.push((difference >> (8 * byte)) as u8));
        put_varint(&mut bytes, name.len() as u64 + tail.bytes);
        bytes.extend_from_slice(name);
        if tail.bytes > 0 {
            put_varint(&mut bytes, tail.id);
        }
        if is_branch {
            put_varint(&mut bytes, item.id);
            put_varint(&mut bytes, item.count);
        }
    }
    bytes
}

#[inline]
fn take_item<'a>(rest: &mut &'a [u8], before: Score, is_branch: bool) -> Option<Item<'a>> {
    let equal = *rest.split_off_first()?;
    let (leading, trailing) = (usize::from(equal >> 4), usize::from(equal & 7));
    let differing = rest.split_off(..8_usize.checked_sub(leading + trailing)?)?;
    let difference = differing.iter().fold(0, |bits, byte| bits << 8 | u64::from(*byte)) << (8 * trailing);
    let name_bytes = usize::try_from(take_varint(rest)?).ok()?;
    let head_bytes = if name_bytes > INLINE_BYTES_MAX { HEAD_BYTES } else { name_bytes };
    let mut member = Item::member(Score(before.0 ^ difference), rest.split_off(..head_bytes)?);
    if name_bytes > head_bytes {
        member.tail = Tail { id: take_varint(rest)?, bytes: (name_bytes - head_bytes) as u64 };
    }
    Some(if is_branch { Item { id: take_varint(rest)?, count: take_varint(rest)?, ..member } } else { member })
}

#[inline]
fn put_varint(bytes: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        bytes.push(number as u8 | 0x80);
        number >>= 7;
    }
    bytes.push(number as u8);
}

/// Reads at most 56 bits, so that the counts of a damaged node cannot overflow their sum.
#[inline]
fn take_varint(rest: &mut &[u8]) -> Option<u64> {
    let mut number = 0;
    for at in 0..8 {
        let byte = *rest.split_off_first()?;
        number |= u64::from(byte & 0x7f) << (7 * at);
        if byte < 0x80 {
            return Some(number);
        }
    }
    None
}

pub(super) fn broken(detail: &'static str) -> Fault {
    damaged("the order of a sorted set", detail)
}
