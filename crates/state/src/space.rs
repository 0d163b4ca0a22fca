//! Keeps the keys of a scope's databases apart, within one store.
//!
//! Every row and command that names a key has its *stored* form. In the *home* space, which is all that releases before feature
//! level 8 know, that is the key's name. In a numbered space it is `MARK`, the number, and the name. A name in the home space that
//! begins with the mark is escaped in the same way, so any bytes are a name in every space.
//!
//! So expiry, eviction, backups and moves see one ordered set of keys, and know no database.

use std::ops::Range;

use serde::{Deserialize, Serialize};
use smallvec::{Array, SmallVec};

/// Random bytes, so that no key of an earlier release begins with them. Such a key would still be counted correctly, because
/// its row does not [name a space](crate::layout::StoredValue::space).
const MARK: [u8; 8] = [0xff, 0xfd, 0x9c, 0x3e, 0xb1, 0x57, 0xe2, 0x88];
/// The bytes before the name of a marked key. They count against no quota.
pub(crate) const MARKED_BYTES: usize = MARK.len() + 1;
/// The number of numbered spaces.
pub(crate) const NUMBERED: usize = 16;
/// The bits of an id after the byte that names a numbered space.
const ID_BITS: u32 = 56;
/// That byte for the space 0. The ids of the home space are lower.
const FIRST_ID_BYTE: u8 = 0x80;
/// No revision comes near this. The ids of copies in the home space begin here.
pub(crate) const REVISION_END: u64 = 1 << 62;
/// The same for the ids of a numbered space, after their first byte.
const NUMBERED_REVISION_END: u64 = 1 << (ID_BITS - 1);

/// The keys of one database in its store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(try_from = "u8")]
pub struct Space(u8);

impl Space {
    /// The keys of `/vs` in the Value Store, and of `/cache` in the Cache.
    pub const HOME: Self = Self(u8::MAX);

    /// The space with this number, which must be below 16.
    pub const fn numbered(number: u8) -> Self {
        assert!((number as usize) < NUMBERED);
        Self(number)
    }

    /// Its number, unless it is the home space.
    pub fn number(self) -> Option<u8> {
        (self != Self::HOME).then_some(self.0)
    }

    pub(crate) fn byte(self) -> u8 {
        self.0
    }

    /// The stored form of a name or a prefix. It keeps their order.
    pub fn stored(self, name: &[u8]) -> Vec<u8> {
        self.store::<[u8; 1]>(name).into_vec()
    }

    #[inline]
    pub(crate) fn store<A: Array<Item = u8>>(self, name: &[u8]) -> SmallVec<A> {
        if self == Self::HOME && !name.starts_with(&MARK) {
            return SmallVec::from_slice(name);
        }
        let mut stored = SmallVec::with_capacity(MARKED_BYTES + name.len());
        [&MARK, &[self.0][..], name].iter().for_each(|part| stored.extend_from_slice(part));
        stored
    }

    /// The space that a stored key names, if it is marked, and the key's name.
    #[inline]
    pub(crate) fn split(stored: &[u8]) -> (Option<Self>, &[u8]) {
        match stored.strip_prefix(&MARK) {
            Some([byte, name @ ..]) if !name.is_empty() && Self::try_from(*byte).is_ok() => (Some(Self(*byte)), name),
            _ => (None, stored),
        }
    }

    /// The space in whose range a stored key sorts. Only a key of a release without spaces can belong to another.
    #[inline]
    pub(crate) fn of_range(stored: &[u8]) -> Self {
        stored.strip_prefix(&MARK).and_then(|rest| Self::try_from(*rest.first()?).ok()).unwrap_or_default()
    }

    /// The ids of the collections and bodies in the ranges of this space.
    pub(crate) fn ids(self) -> Range<u64> {
        let first = |number: u8| u64::from(FIRST_ID_BYTE + number) << ID_BITS;
        self.number().map_or(0..first(0), |number| first(number)..first(number + 1))
    }

    /// The id of a collection or a body that is created at this revision.
    #[inline]
    pub(crate) fn id(self, revision: u64) -> u64 {
        if revision < NUMBERED_REVISION_END { self.ids().start + revision } else { revision }
    }

    /// The id of the collection or body with this number in a copy of a tenant, whose keys keep their revisions.
    pub(crate) fn copied_id(self, number: u64) -> u64 {
        number + if self == Self::HOME { REVISION_END } else { self.ids().start + NUMBERED_REVISION_END }
    }

    /// The space whose [`ids`](Space::ids) include `id`.
    #[inline]
    pub(crate) fn of_id(id: u64) -> Self {
        id.to_be_bytes()[0].checked_sub(FIRST_ID_BYTE).and_then(|byte| Self::try_from(byte).ok()).unwrap_or_default()
    }

    /// The first stored key of all numbered spaces, and the first after them.
    pub(crate) fn numbered_bounds() -> [Vec<u8>; 2] {
        [0, NUMBERED as u8].map(|byte| Self(byte).stored(b""))
    }
}

impl Default for Space {
    fn default() -> Self {
        Self::HOME
    }
}

impl TryFrom<u8> for Space {
    type Error = &'static str;

    fn try_from(byte: u8) -> Result<Self, Self::Error> {
        if byte == Self::HOME.0 || usize::from(byte) < NUMBERED { Ok(Self(byte)) } else { Err("no such space") }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn names() -> impl Strategy<Value = Vec<u8>> {
        let rest = prop::collection::vec(prop::sample::select(vec![0, 1, 15, 16, 0xfe, 0xff]), 0..4);
        (0..=MARK.len(), rest)
            .prop_map(|(marked, rest)| [&MARK[..marked], &rest].concat())
            .prop_filter("empty", |it| !it.is_empty())
    }

    proptest! {
        #[test]
        fn any_name_keeps_its_space_and_its_order(one in names(), other in names(), byte in prop::sample::select(vec![0, 1, 15, 0xff])) {
            let (space, [first, end]) = (Space(byte), Space::numbered_bounds());
            let stored = space.stored(&one);
            let (found, name) = Space::split(&stored);
            prop_assert_eq!((found.unwrap_or_default(), name), (space, &one[..]));
            prop_assert_eq!(stored.cmp(&space.stored(&other)), one.cmp(&other));
            prop_assert_eq!(stored.starts_with(&space.stored(&other)), one.starts_with(&other));
            prop_assert_eq!((first..end).contains(&stored), space != Space::HOME);
        }
    }
}
