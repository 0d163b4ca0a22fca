//! The index of a large stream's pending entries by consumer. It has these rows in the stream's section `03`:
//!
//! | rest of the key | value |
//! | --- | --- |
//! | | the *frontier*: the pending entries whose names sort before it are indexed, and no others |
//! | the name of a pending entry, with the consumer's length (4 bytes) and the consumer before the id | empty |
//!
//! 1. The rows are no members. They count against no quota or bound, and are in no log entry, export or chunk of a move.
//! 2. From feature level 8 on, a stream gets a complete index together with its rows.
//! 3. An older stream has no frontier. Each [`step`] moves its frontier forward, and the index is read once it is complete.

use std::ops::RangeInclusive;

use storage::{Bytes, KeyRange, Row};

use super::members::{Collection, DRAFT_ID, INDEX, MemberRows, ReadRows};
use crate::{
    member::{
        Order,
        stream::{COUNTERS, END, Id, PENDING, Part, pending_of},
    },
    outcome::Fault,
};

/// The stream's frontier. A draft has all its rows from [`change`], so its index is complete.
pub(crate) fn frontier(rows: &impl ReadRows, stream: Collection) -> Result<Option<Bytes>, Fault> {
    if stream.id == DRAFT_ID { Ok(Some(END.into())) } else { rows.get(&frontier_key(stream)) }
}

pub(crate) fn is_complete(rows: &impl ReadRows, stream: Collection) -> Result<bool, Fault> {
    Ok(frontier(rows, stream)?.as_deref() == Some(END))
}

/// Whether the stream has its counters. This tells a stream from other collections without its head, because their rows have
/// longer keys.
pub(crate) fn has_counters(rows: &impl ReadRows, stream: Collection) -> Result<bool, Fault> {
    Ok(rows.get(&stream.key(COUNTERS))?.is_some())
}

/// The key of the index row for a member, if that is a pending entry.
pub(crate) fn key(stream: Collection, name: &[u8], value: &[u8]) -> Option<Vec<u8>> {
    let Part::Pending(group, id, pending) = Part::decode(name, value)? else { return None };
    Some(key_of(stream, group, &pending.consumer, id))
}

/// The index rows of one consumer's pending entries.
pub(crate) fn range(stream: Collection, group: &[u8], consumer: &[u8], ids: RangeInclusive<Id>) -> KeyRange {
    let [start, mut end] = [ids.start(), ids.end()].map(|id| key_of(stream, group, consumer, *id));
    end.push(0);
    KeyRange { start: start.into(), end: Some(end.into()) }
}

/// Follows the change of a member from `old` to `new`.
pub(super) fn change(
    rows: &mut impl MemberRows,
    stream: Collection,
    name: &[u8],
    old: Option<&[u8]>,
    new: Option<&[u8]>,
) -> Result<(), Fault> {
    if !name.starts_with(PENDING) {
        return Ok(());
    }
    let [old, new] = [old, new].map(|value| key(stream, name, value?));
    if old != new && frontier(rows, stream)?.is_some_and(|frontier| *name < *frontier) {
        old.iter().for_each(|key| rows.change(key, Some(&[]), None));
        new.iter().for_each(|key| rows.change(key, None, Some(&[])));
    }
    Ok(())
}

/// Indexes the pending entries after the frontier. `page` reads the first rows of a range, at least one if it has any.
/// Returns whether the index is complete.
pub(crate) fn step<R: MemberRows>(
    rows: &mut R,
    stream: Collection,
    page: impl FnOnce(&R, KeyRange) -> Result<Vec<Row>, Fault>,
) -> Result<bool, Fault> {
    let (old, mut new) = (frontier(rows, stream)?, END.to_vec());
    if old.as_deref() == Some(END) {
        return Ok(true);
    }
    for (row_key, value) in page(rows, stream.range(Order::Names(old.as_deref().unwrap_or(PENDING), END)))? {
        let name = stream.name(&row_key)?.unwrap_or_default();
        key(stream, name, &value).iter().for_each(|key| rows.change(key, None, Some(&[])));
        new = [name, &[0]].concat();
    }
    rows.change(&frontier_key(stream), old.as_deref(), Some(&new));
    Ok(new == END)
}

/// Removes the frontier of a stream that has no members left.
pub(crate) fn remove(rows: &mut impl MemberRows, stream: Collection) -> Result<(), Fault> {
    if let Some(old) = frontier(rows, stream)? {
        rows.change(&frontier_key(stream), Some(&old), None);
    }
    Ok(())
}

fn frontier_key(stream: Collection) -> Vec<u8> {
    stream.join(&[&[INDEX]])
}

fn key_of(stream: Collection, group: &[u8], consumer: &[u8], id: Id) -> Vec<u8> {
    stream.join(&[&[INDEX], &pending_of(group), &(consumer.len() as u32).to_be_bytes(), consumer, &id.0.to_be_bytes()])
}
