//! A collection's head, and the one function that changes a member.

use std::{iter, mem, ops::Range};

use super::{
    damaged,
    fields::Deadlines,
    members::{self, MemberRows},
    pending,
    ranks::Reorder,
};
use crate::{
    bounds::INLINE_BYTES_MAX,
    ids::ScopeId,
    member::{Gaps, Kind, Score, Summary, packed},
    outcome::Fault,
};

/// The largest encoding of a head's first three fields.
const FIELDS_BYTES_MAX: usize = 48;

/// The value of a collection's key: its first three fields in postcard, and then the inline members, the deadlines or the gaps.
#[derive(Clone)]
pub(crate) struct Head {
    pub(crate) summary: Summary,
    /// The position of a list's first element, or the number of a stream's entries.
    pub(crate) first: i64,
    /// The id of the members' rows. `None` while the members are inline.
    pub(crate) id: Option<u64>,
    /// The deadlines of a hash's fields.
    pub(crate) deadlines: Deadlines,
    /// The gaps of a list whose members have rows.
    pub(crate) gaps: Gaps,
    /// The name and the value of each member, in the order in which they were added.
    inline: Vec<u8>,
}

impl Head {
    pub(crate) fn new(kind: Kind) -> Self {
        Self {
            summary: Summary { kind, length: 0, bytes: 0 },
            first: 0,
            id: None,
            deadlines: Deadlines::default(),
            gaps: Gaps::default(),
            inline: Vec::new(),
        }
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, Fault> {
        let (head, inline) = Self::split(bytes)?;
        Ok(Self { inline: inline.to_vec(), ..head })
    }

    /// As [`Head::decode`], into this head's memory.
    pub(crate) fn load(&mut self, bytes: &[u8]) -> Result<(), Fault> {
        let (head, inline) = Self::split(bytes)?;
        *self = Self { inline: mem::take(&mut self.inline), ..head };
        inline.clone_into(&mut self.inline);
        Ok(())
    }

    /// Decodes a head without its inline members, and returns their bytes.
    pub(crate) fn split(bytes: &[u8]) -> Result<(Self, &[u8]), Fault> {
        let invalid = |error| damaged("a collection's head", error);
        let ((summary, first, id), rest): ((Summary, _, _), _) = postcard::take_from_bytes(bytes).map_err(invalid)?;
        let mut head = Self { summary, first, id, ..Self::new(Kind::Hash) };
        match (id, rest) {
            (Some(_), [_, ..]) if summary.kind == Kind::List => {
                head.gaps = postcard::from_bytes(rest).map_err(invalid)?
            }
            (Some(_), [_, ..]) => head.deadlines = postcard::from_bytes(rest).map_err(invalid)?,
            _ => return Ok((head, rest)),
        }
        Ok((head, &[]))
    }

    /// An empty head that uses the memory of `buffer`.
    pub(crate) fn in_buffer(kind: Kind, mut buffer: Vec<u8>) -> Self {
        buffer.clear();
        Self { inline: buffer, ..Self::new(kind) }
    }

    /// Encodes the head in the memory of its inline members.
    pub(crate) fn encode(self) -> Vec<u8> {
        let (mut bytes, fields) = (self.inline, &mut [0; FIELDS_BYTES_MAX]);
        let fields = postcard::to_slice(&(self.summary, self.first, self.id), fields).expect("the fields fit");
        bytes.extend_from_slice(fields);
        bytes.rotate_right(fields.len());
        match (self.deadlines.count, self.gaps.all()) {
            (0, []) => bytes,
            (0, _) => postcard::to_extend(&self.gaps, bytes).expect("numbers always serialize"),
            _ => postcard::to_extend(&self.deadlines, bytes).expect("numbers always serialize"),
        }
    }

    /// Replaces the gaps of a list whose members have rows. Any other collection has none.
    pub(crate) fn set_gaps(&mut self, gaps: Gaps) {
        if self.id.is_some() && self.summary.kind == Kind::List {
            self.gaps = gaps;
        }
    }

    /// The summary for clients, to whom a stream's length is the number of its entries.
    pub(crate) fn shown(&self) -> Summary {
        let length = if self.summary.kind == Kind::Stream { self.first.cast_unsigned() } else { self.summary.length };
        Summary { length, ..self.summary }
    }

    /// The number of members that have rows.
    pub(crate) fn row_members(&self) -> u64 {
        self.id.map_or(0, |_| self.summary.length)
    }

    /// The rows of a stream that has outgrown its head.
    pub(crate) fn large_stream(&self, scope: ScopeId) -> Option<members::Collection> {
        let kind = self.summary.kind;
        self.id.filter(|_| kind == Kind::Stream).map(|id| members::Collection { scope, id, kind })
    }

    /// The rows of a hash that has deadlines.
    pub(crate) fn expiring_hash(&self, scope: ScopeId) -> Option<members::Collection> {
        self.id.filter(|_| self.deadlines.count > 0).map(|id| members::Collection { scope, id, kind: Kind::Hash })
    }

    /// The name and the value of each inline member.
    pub(crate) fn inline(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        unpack(&self.inline).map(|(_, name, value)| (name, value))
    }

    /// Sets a member, or removes it, and ends its deadline. Returns whether it existed. If the members outgrow the head, they get rows under
    /// `new_id`. The caller must pass `reorders` to [`reorder`](super::ranks::reorder) before the order is read.
    pub(crate) fn change(
        &mut self,
        (rows, reorders): (&mut impl MemberRows, &mut Vec<Reorder>),
        (scope, new_id): (ScopeId, u64),
        name: &[u8],
        value: Option<&[u8]>,
    ) -> Result<bool, Fault> {
        let kind = self.summary.kind;
        let old_bytes = match self.id {
            Some(id) => {
                let collection = members::Collection { scope, id, kind };
                let key = collection.key(name);
                let old = rows.get(&key)?;
                change_rows((rows, reorders), collection, (name, &key), old.as_deref(), value)?;
                if self.deadlines.count > 0 && old.is_some() {
                    self.deadlines.change((rows, reorders), collection, name, None)?;
                }
                old.map(|old| kind.member_bytes(name, &old))
            }
            // This has the same result as the last arm, without a copy of a large member in the head.
            None if value.is_some_and(|value| name.len() + value.len() > INLINE_BYTES_MAX)
                && unpack(&self.inline).all(|(_, found, _)| found != name) =>
            {
                let collection = self.spill((rows, reorders), (scope, new_id))?;
                change_rows((rows, reorders), collection, (name, &collection.key(name)), None, value)?;
                None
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
            self.spill((rows, reorders), (scope, new_id))?;
        }
        Ok(old_bytes.is_some())
    }

    /// As [`Head::change`], for the deadline of a hash's field. An absent field gets none.
    pub(crate) fn change_deadline(
        &mut self,
        (rows, reorders): (&mut impl MemberRows, &mut Vec<Reorder>),
        place: (ScopeId, u64),
        name: &[u8],
        at_ms: Option<u64>,
    ) -> Result<(), Fault> {
        let hash = self.spill((rows, reorders), place)?;
        if rows.get(&hash.key(name))?.is_some() {
            self.deadlines.change((rows, reorders), hash, name, at_ms)?;
        }
        Ok(())
    }

    /// Gives the inline members rows.
    fn spill(
        &mut self,
        (rows, reorders): (&mut impl MemberRows, &mut Vec<Reorder>),
        (scope, new_id): (ScopeId, u64),
    ) -> Result<members::Collection, Fault> {
        let collection = members::Collection { scope, id: *self.id.get_or_insert(new_id), kind: self.summary.kind };
        for (_, name, value) in unpack(&mem::take(&mut self.inline)) {
            change_rows((rows, reorders), collection, (name, &collection.key(name)), None, Some(value))?;
        }
        Ok(collection)
    }

    /// Returns the bytes that the member counted before.
    fn change_inline(&mut self, name: &[u8], value: Option<&[u8]>) -> Option<u64> {
        let found = unpack(&self.inline).find(|(_, found, _)| *found == name);
        if let (Some((place, _, old)), Some(value)) = (&found, value)
            && old.len() == value.len()
        {
            let (end, old_bytes) = (place.end, self.summary.kind.member_bytes(name, old));
            self.inline[end - value.len()..end].copy_from_slice(value);
            return Some(old_bytes);
        }
        let old = found.map(|(place, _, old)| (place, self.summary.kind.member_bytes(name, old)));
        let (place, old_bytes) = old.unzip();
        let (length, place) = (self.inline.len(), place.unwrap_or(self.inline.len()..self.inline.len()));
        if let Some(value) = value {
            self.inline.reserve(name.len() + value.len() + packed::OVERHEAD_BYTES);
            packed::push(&mut self.inline, name);
            packed::push(&mut self.inline, value);
            self.inline[place.end..].rotate_left(length - place.end);
        }
        self.inline.drain(place);
        old_bytes
    }
}

/// Changes the row of a member and a stream's index, and notes the change of a sorted set's order.
fn change_rows(
    (rows, reorders): (&mut impl MemberRows, &mut Vec<Reorder>),
    collection: members::Collection,
    (name, key): (&[u8], &[u8]),
    old: Option<&[u8]>,
    new: Option<&[u8]>,
) -> Result<(), Fault> {
    if old == new {
        return Ok(());
    }
    rows.change(key, old, new);
    if collection.kind == Kind::Stream {
        pending::change(rows, collection, name, old, new)?;
    } else if collection.kind == Kind::SortedSet {
        let reorder = |score: Option<&[u8]>, is_present| {
            Some(Reorder { score: Score::of_value(score?), name: name.to_vec(), is_present })
        };
        reorders.extend(reorder(old, false).into_iter().chain(reorder(new, true)));
    }
    Ok(())
}

/// The place, the name and the value of each inline member.
fn unpack(inline: &[u8]) -> impl Iterator<Item = (Range<usize>, &[u8], &[u8])> {
    let mut start = 0;
    iter::from_fn(move || {
        let mut rest = &inline[start..];
        let (name, value) = (packed::take(&mut rest)?, packed::take(&mut rest)?);
        let end = inline.len() - rest.len();
        Some((mem::replace(&mut start, end)..end, name, value))
    })
}
