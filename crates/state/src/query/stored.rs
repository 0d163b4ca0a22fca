//! The row of a key, as readers get it.

use std::sync::Arc;

use storage::Bytes;

use crate::{
    ids::Slot,
    layout::{self, StoredValue},
    member::Summary,
    outcome::Fault,
};

/// A stored value with its metadata. It shares the stored row without copying it.
#[derive(Clone, Debug)]
pub struct Stored {
    pub(super) row: Bytes,
    /// A long value, once it is [loaded](super::Reader::load_value).
    pub(super) body: Option<Arc<Bytes>>,
}

impl Stored {
    pub(super) fn of(row: Bytes) -> Result<Self, Fault> {
        layout::decode_value(&row)?;
        Ok(Self { row, body: None })
    }

    pub(super) fn parts(&self) -> StoredValue<'_> {
        layout::decode_value(&self.row).expect("it was decoded when it was found")
    }

    /// The value. It is empty if the key holds a collection, or a long value that is not [loaded](super::Reader::load_value).
    pub fn value(&self) -> &[u8] {
        if self.is_collection() || self.is_long() {
            self.body.as_ref().map_or(&[], |body| body)
        } else {
            self.parts().value
        }
    }

    /// Whether the key holds a collection instead of a value.
    pub fn is_collection(&self) -> bool {
        layout::is_collection(&self.row)
    }

    /// Whether the value has a row of its own.
    pub fn is_long(&self) -> bool {
        layout::is_long(&self.row)
    }

    pub(crate) fn reference(&self) -> Option<layout::Body> {
        self.parts().body()
    }

    /// Whether readers see it under `key` who know only keys in UTF-8 that hold values.
    pub fn is_plain(&self, key: &[u8]) -> bool {
        !self.is_collection() && str::from_utf8(key).is_ok()
    }

    /// The type and size of the key's collection, if it holds one.
    pub fn summary(&self) -> Option<Summary> {
        self.parts().summary()
    }

    /// The bytes that the value or the members count against the quota.
    pub fn content_bytes(&self) -> u64 {
        self.parts().size_bytes(&[])
    }

    pub(crate) fn head(&self) -> Option<&[u8]> {
        self.is_collection().then(|| self.parts().value)
    }

    /// The scope's revision at which the key was last written.
    pub fn revision(&self) -> u64 {
        self.parts().revision
    }

    /// The slot in which the key expires, if it has a deadline.
    pub fn slot(&self) -> Option<Slot> {
        self.parts().ends_at_ms().map(Slot::of)
    }

    /// Whether the key has expired at `now_ms`, in its group's time.
    pub fn has_expired(&self, now_ms: u64) -> bool {
        self.parts().has_expired(now_ms)
    }

    /// The key's remaining time to live at `now_ms`, or `None` if it never expires. It is at least 1, even if the key
    /// has expired.
    pub fn ttl_ms(&self, now_ms: u64) -> Option<u64> {
        self.parts().expires_at_ms.map(|at_ms| at_ms.saturating_sub(now_ms).max(1))
    }
}

/// The row of a key, as [`Reader::visit`](super::Reader::visit) shows it.
#[derive(Clone, Copy)]
pub struct Borrowed<'a> {
    pub(super) row: &'a [u8],
    pub(crate) parts: StoredValue<'a>,
}

impl<'a> Borrowed<'a> {
    /// As [`Stored::revision`].
    pub fn revision(&self) -> u64 {
        self.parts.revision
    }

    /// When the key expires, in its group's time.
    pub fn expires_at_ms(&self) -> Option<u64> {
        self.parts.expires_at_ms
    }

    /// When the key ends: at its deadline, or with its last field.
    pub fn ends_at_ms(&self) -> Option<u64> {
        self.parts.ends_at_ms()
    }

    /// The value, unless it is [long](Stored::is_long) or a collection.
    pub fn value(&self) -> Option<&'a [u8]> {
        (!self.parts.is_collection && !self.parts.is_long).then_some(self.parts.value)
    }

    /// As [`Stored::is_collection`].
    pub fn is_collection(&self) -> bool {
        self.parts.is_collection
    }

    /// A copy.
    pub fn to_stored(self) -> Stored {
        Stored { row: self.row.into(), body: None }
    }
}
