//! Long names. A node keeps only the beginning of one, because every change below the node rewrites it.
//!
//! The rest, the *tail*, is cut into rows with consecutive ids. They are written once, and belong to one item. A comparison reads
//! them only as far as the names agree.

use std::{borrow::Cow, cmp::Ordering, ops::Range};

use super::{
    node::{HEAD_BYTES, INLINE_BYTES_MAX, Item, Tail},
    read::Tree,
};
use crate::{
    layout::members::{MemberRows, ReadRows},
    member::Score,
    outcome::Fault,
};

/// The bytes of each row but the last. The disk engine keeps larger values in separate files.
const ROW_BYTES: usize = 4_096;

impl Tail {
    /// The ids of its rows.
    pub(super) fn ids(self) -> Range<u64> {
        self.id..self.id + self.bytes.div_ceil(ROW_BYTES as u64)
    }
}

impl Tree {
    /// How an item sorts against a score and a name.
    #[inline]
    pub(super) fn compare(
        &self,
        rows: &impl ReadRows,
        item: &Item<'_>,
        (score, name): (Score, &[u8]),
    ) -> Result<Ordering, Fault> {
        if item.tail.bytes > 0
            && item.score == score
            && let Some(rest) = name.strip_prefix(&*item.name)
        {
            return self.compare_tail(rows, item.tail, rest);
        }
        Ok((item.score, &*item.name).cmp(&(score, name)))
    }

    #[cold]
    fn compare_tail(&self, rows: &impl ReadRows, tail: Tail, mut rest: &[u8]) -> Result<Ordering, Fault> {
        for id in tail.ids() {
            let piece = self.load(rows, id)?;
            match rest.strip_prefix(&*piece) {
                Some(later) => rest = later,
                None => return Ok((*piece).cmp(rest)),
            }
        }
        Ok(0.cmp(&rest.len()))
    }

    /// The name that has this beginning and this tail.
    pub(super) fn whole<'a>(&self, rows: &impl ReadRows, head: &'a [u8], tail: Tail) -> Result<Cow<'a, [u8]>, Fault> {
        let mut name = Cow::Borrowed(head);
        for id in tail.ids() {
            name.to_mut().extend_from_slice(&self.load(rows, id)?);
        }
        Ok(name)
    }

    /// A new item. The tail of a long name gets the ids after `last_id`.
    pub(super) fn item<'a>(
        &self,
        rows: &mut impl MemberRows,
        last_id: &mut u64,
        (score, name): (Score, &'a [u8]),
    ) -> Item<'a> {
        if name.len() <= INLINE_BYTES_MAX {
            return Item::member(score, name);
        }
        let (head, rest) = name.split_at(HEAD_BYTES);
        let tail = Tail { id: *last_id + 1, bytes: rest.len() as u64 };
        for (id, piece) in tail.ids().zip(rest.chunks(ROW_BYTES)) {
            rows.change(&self.set.node_key(id), None, Some(piece));
            *last_id = id;
        }
        Item { tail, ..Item::member(score, head) }
    }

    pub(super) fn remove_tail(&self, rows: &mut impl MemberRows, tail: Tail) -> Result<(), Fault> {
        for id in tail.ids() {
            let piece = self.load(rows, id)?;
            rows.change(&self.set.node_key(id), Some(&piece), None);
        }
        Ok(())
    }
}

/// As [`slice::partition_point`], for a test that may read a tail.
pub(super) fn partition<T>(items: &[T], is_before: impl Fn(&T) -> Result<bool, Fault>) -> Result<usize, Fault> {
    let mut open = 0..items.len();
    while !open.is_empty() {
        let middle = open.start.midpoint(open.end);
        open = if is_before(&items[middle])? { middle + 1..open.end } else { open.start..middle };
    }
    Ok(open.start)
}
