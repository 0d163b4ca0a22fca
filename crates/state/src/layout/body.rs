//! A long value has a row of its own, its *body*. The key's row only refers to it.
//!
//! So a new expiry or name rewrites a few bytes. The reference has the body's part of the state's hash, so that a delete or an
//! overwrite does not read the body either. Bodies need feature level 8. A long value that was stored before gets its body with
//! its next expiry.
//!
//! A body in [pages](crate::pages) has one row for each. Its key ends with the page's number (4 bytes, big-endian).

use storage::{Bytes, KeyRange, Read};

use super::{damaged, keys::extended, row};
use crate::{
    bounds::{PAGE_BYTES, VALUE_BYTES_MAX_LIMIT},
    hash::StateHash,
    ids::ScopeId,
    outcome::Fault,
};

/// The longest value in a key's own row. Changing it requires a new feature level.
pub(crate) const INLINE_BYTES_MAX: usize = 4_096;

/// Marks a body in pages.
const PAGED: u64 = 1 << 63;

/// The reference to a body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Body {
    /// Unique in its scope, like the id of a collection.
    pub(crate) id: u64,
    pub(crate) bytes: u64,
    /// The hash of the body's rows.
    pub(crate) hash: StateHash,
    pub(crate) is_paged: bool,
}

impl Body {
    pub(crate) fn of(scope: ScopeId, id: u64, value: &[u8]) -> Self {
        let mut hash = StateHash::default();
        hash.insert(&Self::key(scope, id), value);
        Self { id, bytes: value.len() as u64, hash, is_paged: false }
    }

    pub(crate) fn key(scope: ScopeId, id: u64) -> [u8; 25] {
        extended(row::BODY.key(scope), &id.to_be_bytes())
    }

    pub(crate) fn page_key(self, scope: ScopeId, number: usize) -> [u8; 29] {
        let mut key = [0; 29];
        key[..25].copy_from_slice(&Self::key(scope, self.id));
        key[25..].copy_from_slice(&(number as u32).to_be_bytes());
        key
    }

    pub(crate) fn page_keys(self, scope: ScopeId) -> impl Iterator<Item = [u8; 29]> {
        (0..(self.bytes as usize).div_ceil(PAGE_BYTES)).map(move |number| self.page_key(scope, number))
    }

    /// The key that a body would have as one row, if this is the key of one of its pages.
    pub(crate) fn key_of_page(row_key: &[u8]) -> Option<&[u8]> {
        (row::BODY.has(row_key) && row_key.len() == 29).then(|| &row_key[..25])
    }

    /// The id (8 bytes), the length (8) and the hash (16), each little-endian. The length includes [`PAGED`].
    pub(crate) fn encode(self) -> [u8; 32] {
        let mut encoded = [0; 32];
        encoded[..8].copy_from_slice(&self.id.to_le_bytes());
        encoded[8..16].copy_from_slice(&(self.bytes | if self.is_paged { PAGED } else { 0 }).to_le_bytes());
        encoded[16..].copy_from_slice(&self.hash.0.to_le_bytes());
        encoded
    }

    pub(super) fn decode(encoded: &[u8]) -> Result<Self, Fault> {
        let parts = || {
            let (id, rest) = encoded.split_first_chunk()?;
            let (bytes, hash) = rest.split_first_chunk()?;
            let hash = StateHash(u128::from_le_bytes(hash.try_into().ok()?));
            let (id, bytes) = (u64::from_le_bytes(*id), u64::from_le_bytes(*bytes));
            let is_paged = (PAGED..=PAGED + VALUE_BYTES_MAX_LIMIT as u64).contains(&bytes);
            Some(Self { id, bytes: if is_paged { bytes - PAGED } else { bytes }, hash, is_paged })
        };
        parts().ok_or_else(|| damaged("the reference to a long value", "it has another length"))
    }

    pub(crate) fn load(self, read: &impl Read, scope: ScopeId) -> Result<Bytes, Fault> {
        if !self.is_paged {
            return read.get(&Self::key(scope, self.id))?.ok_or_else(missing);
        }
        let mut pages = read.scan(KeyRange::prefix(&Self::key(scope, self.id)));
        Bytes::filled(self.bytes as usize, |value| {
            for part in value.chunks_mut(PAGE_BYTES) {
                let page = pages.next().transpose()?.filter(|(_, page)| page.len() == part.len());
                part.copy_from_slice(&page.ok_or_else(missing)?.1);
            }
            Ok(())
        })
    }
}

pub(crate) fn missing() -> Fault {
    damaged("a long value", "its row is missing")
}
