//! One stream as a command reads and changes it: its entries and its counters.

use std::{iter, sync::Arc};

use serde::de::DeserializeOwned;
use state::{
    collection::{
        Kind, Order,
        stream::{self, COUNTERS, Counters, ENTRIES, Id},
    },
    kv::Key,
};

use super::ids::Interval;
use crate::{
    collection::{Collection, Walk},
    error::{Abort, Done, Error, ErrorKind},
    transaction::Transaction,
};

/// A scan in reverse reads intervals of up to so many ids.
const REVERSED_MAX: usize = 16;

/// An id, and the packed fields unless the entry is gone.
pub(super) type Entry = (Id, Option<Vec<u8>>);
pub(super) type Items<'s, T> = Box<dyn Iterator<Item = Result<T, Abort>> + 's>;

/// A command's copy of a stream. An absent key has no entries.
pub(super) struct Stream<'a> {
    pub(super) key: Key,
    pub(super) members: Collection<'a>,
    pub(super) counters: Counters,
    /// The counters as `members` has them.
    stored: Option<Counters>,
    /// The keyspace notifications of the changes.
    events: Vec<&'static str>,
}

impl<'a> Stream<'a> {
    pub(super) fn open(key: &[u8], tx: &mut Transaction<'a>) -> Result<Self, Abort> {
        let key = tx.key(key)?;
        tx.open(&key, Kind::Stream).and_then(|members| Self::of(key, members))
    }

    pub(super) fn of(key: Key, members: Collection<'a>) -> Result<Self, Abort> {
        let stored = members.get(COUNTERS)?.map(|value| decode(&value)).transpose()?;
        Ok(Self { key, members, counters: stored.unwrap_or_default(), stored, events: Vec::new() })
    }

    /// Passes the changes on to the transaction.
    pub(super) fn store(mut self, tx: &mut Transaction<'_>) -> Done {
        if self.exists() && self.stored != Some(self.counters) {
            self.members.set(COUNTERS, &stream::encode(&self.counters))?;
        }
        if !self.members.edit.is_empty() {
            self.events.iter().for_each(|event| tx.announce(&self.key, event));
        }
        tx.store(&self.key, self.members, "")
    }

    pub(super) fn announce(&mut self, event: &'static str) {
        if !self.events.contains(&event) {
            self.events.push(event);
        }
    }

    pub(super) fn exists(&self) -> bool {
        !self.members.is_empty() || self.counters.entries_added > 0
    }

    /// The number of entries.
    pub(super) fn len(&self) -> u64 {
        self.members.members.first().cast_unsigned()
    }

    fn resize(&mut self, by: i64) {
        let Collection { members, edit, .. } = &mut self.members;
        let length = members.first().wrapping_add(by);
        Arc::make_mut(members).set_first(edit, length);
    }

    /// A member other than an entry.
    pub(super) fn record<T: DeserializeOwned>(&self, name: &[u8]) -> Result<Option<T>, Abort> {
        self.members.get(name)?.map(|value| decode(&value)).transpose()
    }

    /// The groups or consumers with this prefix, and the rest of their names, which begin at `from`.
    pub(super) fn records<T: DeserializeOwned + 'static>(&self, prefix: &[u8], from: &[u8]) -> Items<'_, (Vec<u8>, T)> {
        let (end, skipped) = ([prefix, &[u8::MAX; stream::NAME_BYTES_MAX + 1]].concat(), prefix.len());
        let start = [prefix, from].concat();
        if start >= end {
            return Box::new(iter::empty());
        }
        let members = self.members.scan(Order::Names(&start, &end));
        Box::new(members.map(move |member| member.and_then(|it| Ok((it.name[skipped..].to_vec(), decode(&it.value)?)))))
    }

    pub(super) fn has(&self, id: Id) -> Result<bool, Abort> {
        Ok(self.ids(ENTRIES, Interval(id, id)).next().transpose()?.is_some())
    }

    pub(super) fn entry(&self, id: Id) -> Result<Entry, Abort> {
        Ok((id, self.members.get(&id.name(ENTRIES))?.map(Into::into)))
    }

    pub(super) fn entries(&self, Interval(start, end): Interval, is_reverse: bool) -> Items<'_, Entry> {
        let ids = Interval(start.max(self.counters.first_id), end.min(self.counters.last_id));
        if self.len() == 0 {
            Box::new(iter::empty())
        } else if is_reverse {
            Box::new(self.ids_in_reverse(ENTRIES, ids).map(|id| self.entry(id?)))
        } else {
            Box::new(self.walk(ENTRIES, ids).map(|it| it.map(|it| (Id::of_name(&it.name), Some(it.value.into())))))
        }
    }

    /// The entries, or a group's pending entries, with these ids.
    pub(super) fn walk(&self, prefix: &[u8], ids: Interval) -> Walk<'_> {
        within(prefix, ids, |order| self.members.scan(order))
    }

    /// The pending entries of a group's consumer with these ids, if the stream has an index of them.
    pub(super) fn pending_of(&self, owner: (&[u8], &[u8]), ids: Interval) -> Result<Option<Walk<'_>>, Abort> {
        let found = self.members.members.pending_of(self.members.source, owner, ids.0..=ids.1)?;
        Ok(found.map(|pending| self.members.counted(pending)))
    }

    /// As [`Stream::walk`], and reads only the ids.
    pub(super) fn ids(&self, prefix: &[u8], ids: Interval) -> Items<'_, Id> {
        Box::new(
            within(prefix, ids, |order| self.members.scan_names(order)).map(|member| Ok(Id::of_name(&member?.name))),
        )
    }

    /// The engines scan only forwards. So this divides the interval until its last part has few ids, and reverses those.
    pub(super) fn ids_in_reverse<'s>(&'s self, prefix: &'s [u8], Interval(start, end): Interval) -> Items<'s, Id> {
        // The last id is often the only one that is read.
        let before_end = end.previous().map(|before| Interval(start, before));
        let (mut parts, mut found) =
            (Vec::from_iter(before_end.into_iter().chain([Interval(start.max(end), end)])), Vec::new());
        let mut next = move || {
            while found.is_empty()
                && let Some(part) = parts.pop()
            {
                let ids = self.ids(prefix, part).take(REVERSED_MAX + 1).collect::<Result<Vec<_>, _>>()?;
                match ids.get(REVERSED_MAX) {
                    None => found = ids,
                    Some(&last) => {
                        let middle = middle(last, part.1);
                        parts.extend([Interval(ids[0], Id(middle.0 - 1)), Interval(middle, part.1)]);
                    }
                }
            }
            Ok(found.pop())
        };
        Box::new(iter::from_fn(move || next().transpose()))
    }

    /// Adds an entry, whose id is above the last.
    pub(super) fn append(&mut self, id: Id, packed: &[u8]) -> Done {
        if self.len() == 0 {
            self.counters.first_id = id;
        }
        (self.counters.last_id, self.counters.entries_added) = (id, self.counters.entries_added.saturating_add(1));
        self.resize(1);
        self.announce("xadd");
        self.members.set(&id.name(ENTRIES), packed).map(drop)
    }

    /// Removes one entry, and returns whether it existed.
    pub(super) fn delete(&mut self, id: Id) -> Result<bool, Abort> {
        let existed = self.members.remove(&id.name(ENTRIES))?;
        if existed {
            self.counters.max_deleted_id = self.counters.max_deleted_id.max(id);
            self.count_removed(1, "xdel");
        }
        if existed && id == self.counters.first_id {
            let next = self.ids(ENTRIES, Interval::after(id)).take(self.len() as usize).next().transpose()?;
            self.counters.first_id = next.unwrap_or_default();
        }
        Ok(existed)
    }

    /// Removes entries from the first on, while `goes` accepts the id and the number of entries with it.
    pub(super) fn remove_while(&mut self, mut goes: impl FnMut(Id, u64) -> bool) -> Done {
        let (mut gone, mut first_id) = (Vec::new(), Id::ZERO);
        for (length, id) in (1..=self.len()).rev().zip(self.ids(ENTRIES, Interval(self.counters.first_id, Id::MAX))) {
            let id = id?;
            if !goes(id, length) {
                first_id = id;
                break;
            }
            gone.push(id);
            self.members.work.expect_changes(gone.len() as u64)?;
        }
        if !gone.is_empty() {
            self.counters.first_id = first_id;
            self.count_removed(gone.len(), "xtrim");
        }
        gone.iter().try_for_each(|id| self.members.remove(&id.name(ENTRIES)).map(drop))
    }

    fn count_removed(&mut self, count: usize, event: &'static str) {
        self.resize(-(count as i64));
        self.announce(event);
    }

    /// Whether `XDEL` has removed an entry from this id on.
    pub(super) fn has_gap_from(&self, id: Id) -> bool {
        self.len() > 0 && self.counters.max_deleted_id >= id.max(Id(1))
    }

    /// The number of entries that were ever added up to this id, if the counters tell it.
    pub(super) fn added_up_to(&self, id: Id) -> Option<u64> {
        let Counters { first_id, last_id, max_deleted_id, entries_added } = self.counters;
        if entries_added == 0 || id == last_id || (id < last_id && self.len() == 0) {
            return Some(entries_added);
        }
        let is_known = id <= first_id && max_deleted_id < first_id && (id == Id::ZERO || id >= max_deleted_id);
        is_known.then(|| entries_added.saturating_sub(self.len()) + u64::from(id == first_id))
    }
}

fn within<'s>(prefix: &[u8], Interval(start, end): Interval, scan: impl FnOnce(Order<'_>) -> Walk<'s>) -> Walk<'s> {
    if start > end {
        return Box::new(iter::empty());
    }
    scan(Order::Names(&start.name(prefix), &[prefix, &end.0.to_be_bytes(), &[0]].concat()))
}

/// An id from `low` to `high` that is likely to halve the entries between them. Sequence numbers are mostly small.
fn middle(low: Id, high: Id) -> Id {
    if low.ms() < high.ms() {
        return Id::new(low.ms().midpoint(high.ms()) + 1, 0);
    }
    Id::new(low.ms(), low.sequence().midpoint(high.sequence()).min(low.sequence().saturating_mul(2)))
}

pub(super) fn decode<T: DeserializeOwned>(value: &[u8]) -> Result<T, Abort> {
    stream::decode(value).ok_or(Error::new(ErrorKind::Fault, "a member of a stream is damaged").into())
}
