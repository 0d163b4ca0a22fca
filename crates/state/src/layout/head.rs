//! A collection's head, and the one function that changes a member.

use std::{iter, mem, ops::Range};

use serde_bytes::Bytes;

use super::{damaged, members};
use crate::{
    bounds::INLINE_BYTES_MAX,
    ids::ScopeId,
    member::{Kind, Summary},
    outcome::Fault,
};

/// The rows in which a collection is changed: those of the state machine, or a proposer's on top of a view.
pub(crate) trait MemberRows {
    fn get(&self, key: &[u8]) -> Result<Option<storage::Bytes>, Fault>;

    /// Replaces the row's value `old` by `new`. `None` stands for no row.
    fn change(&mut self, key: &[u8], old: Option<&[u8]>, new: Option<&[u8]>);
}

/// The value of a collection's key: its first three fields in postcard, and then the inline members.
#[derive(Clone)]
pub(crate) struct Head {
    pub(crate) summary: Summary,
    /// The position of a list's first element.
    pub(crate) first: i64,
    /// The id of the members' rows. `None` while the members are inline.
    pub(crate) id: Option<u64>,
    /// The name and the value of each member, in the order in which they were added.
    inline: Vec<u8>,
}

impl Head {
    pub(crate) fn new(kind: Kind) -> Self {
        Self { summary: Summary { kind, length: 0, bytes: 0 }, first: 0, id: None, inline: Vec::new() }
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, Fault> {
        let (head, inline) = Self::split(bytes)?;
        Ok(Self { inline: inline.to_vec(), ..head })
    }

    /// Decodes a head without its inline members, and returns their bytes.
    pub(crate) fn split(bytes: &[u8]) -> Result<(Self, &[u8]), Fault> {
        let ((summary, first, id), inline) =
            postcard::take_from_bytes(bytes).map_err(|error| damaged("a collection's head", error))?;
        Ok((Self { summary, first, id, inline: Vec::new() }, inline))
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let bytes = Vec::with_capacity(size_of::<Self>() + self.inline.len());
        let mut bytes =
            postcard::to_extend(&(self.summary, self.first, self.id), bytes).expect("numbers always serialize");
        bytes.extend_from_slice(&self.inline);
        bytes
    }

    /// The number of members that have rows.
    pub(crate) fn row_members(&self) -> u64 {
        self.id.map_or(0, |_| self.summary.length)
    }

    /// The name and the value of each inline member.
    pub(crate) fn inline(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        unpack(&self.inline).map(|(_, name, value)| (name, value))
    }

    /// Sets a member, or removes it. Returns whether it existed. If the members outgrow the head, they get rows under
    /// `new_id`.
    pub(crate) fn change(
        &mut self,
        rows: &mut impl MemberRows,
        (scope, new_id): (ScopeId, u64),
        name: &[u8],
        value: Option<&[u8]>,
    ) -> Result<bool, Fault> {
        let kind = self.summary.kind;
        let old_bytes = match self.id {
            Some(id) => {
                let key = members::Collection { scope, id, kind }.key(name);
                let old = rows.get(&key)?;
                change_rows(rows, members::Collection { scope, id, kind }, (name, &key), old.as_deref(), value);
                old.map(|old| kind.member_bytes(name, &old))
            }
            None => self.change_inline(name, value),
        };
        let Summary { length, bytes, .. } = &mut self.summary;
        let without_old = length.checked_sub(old_bytes.is_some().into()).zip(bytes.checked_sub(old_bytes.unwrap_or(0)));
        (*length, *bytes) = without_old.ok_or(Fault::Unbalanced { scope })?;
        if let Some(value) = value {
            (*length, *bytes) = (*length + 1, *bytes + kind.member_bytes(name, value));
        }
        if self.inline.len() > INLINE_BYTES_MAX {
            let collection = members::Collection { scope, id: *self.id.insert(new_id), kind };
            for (_, name, value) in unpack(&mem::take(&mut self.inline)) {
                change_rows(rows, collection, (name, &collection.key(name)), None, Some(value));
            }
        }
        Ok(old_bytes.is_some())
    }

    /// Returns the bytes that the member counted before.
    fn change_inline(&mut self, name: &[u8], value: Option<&[u8]>) -> Option<u64> {
        let found = unpack(&self.inline).find(|(_, found, _)| *found == name);
        let old = found.map(|(place, _, old)| (place, self.summary.kind.member_bytes(name, old)));
        let (place, old_bytes) = old.unzip();
        let packed = value.map(|value| postcard::to_stdvec(&(Bytes::new(name), Bytes::new(value))));
        let packed = packed.transpose().expect("bytes always serialize").unwrap_or_default();
        self.inline.splice(place.unwrap_or(self.inline.len()..self.inline.len()), packed);
        old_bytes
    }
}

/// Changes the row of a member, and those that order a sorted set.
fn change_rows(
    rows: &mut impl MemberRows,
    collection: members::Collection,
    (name, key): (&[u8], &[u8]),
    old: Option<&[u8]>,
    new: Option<&[u8]>,
) {
    if old == new {
        return;
    }
    rows.change(key, old, new);
    for key in old.into_iter().flat_map(|score| collection.index_keys(name, score)) {
        rows.change(&key, Some(&[]), None);
    }
    for key in new.into_iter().flat_map(|score| collection.index_keys(name, score)) {
        rows.change(&key, None, Some(&[]));
    }
}

/// The place, the name and the value of each inline member.
fn unpack(inline: &[u8]) -> impl Iterator<Item = (Range<usize>, &[u8], &[u8])> {
    let mut start = 0;
    iter::from_fn(move || {
        let ((name, value), rest) = postcard::take_from_bytes(&inline[start..]).ok()?;
        let end = inline.len() - rest.len();
        Some((mem::replace(&mut start, end)..end, name, value))
    })
}
