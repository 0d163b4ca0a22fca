//! Keys and values, validated once at the edge. The types guarantee that the bounds were checked.

use std::borrow::Cow;

use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};
use smallvec::SmallVec;

use crate::space::Space;

/// A tenant's key: not empty, and within the size bound in force when it was parsed. Any bytes are allowed here, and
/// only HTTP requires text. `Debug` prints only the length, so that keys do not reach logs. It holds its
/// [stored form](crate::space), by which keys are compared and encoded.
#[derive(PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Key(SmallVec<[u8; INLINE_KEY_BYTES]>);

/// A key up to this size needs no allocation. That is a UUID and a short prefix.
const INLINE_KEY_BYTES: usize = 48;

/// A stored value: any bytes within the bound, the empty string included. Clones share the bytes. Its `Debug` shows its
/// length alone.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Value(Bytes);

/// The reason why a key, value or prefix is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Invalid {
    /// A key must have at least one byte.
    #[error("Key is empty")]
    EmptyKey,
    /// The key exceeds the size bound.
    #[error("Key is too large")]
    KeyTooLarge,
    /// The value exceeds the size bound.
    #[error("Value is too large")]
    ValueTooLarge,
}

impl Key {
    /// A key of `1..=bytes_max` bytes in the home space.
    pub fn new(name: impl AsRef<[u8]>, bytes_max: usize) -> Result<Self, Invalid> {
        Self::within(Space::HOME, name.as_ref(), bytes_max)
    }

    /// As [`Key::new`], in any space.
    pub fn within(space: Space, name: &[u8], bytes_max: usize) -> Result<Self, Invalid> {
        match name.len() {
            0 => Err(Invalid::EmptyKey),
            len if len > bytes_max => Err(Invalid::KeyTooLarge),
            _ => Ok(Self(space.store(name))),
        }
    }

    pub(crate) fn of_stored(stored: &[u8]) -> Result<Self, Invalid> {
        if stored.is_empty() { Err(Invalid::EmptyKey) } else { Ok(Self(SmallVec::from_slice(stored))) }
    }

    /// The key's name, as its client knows it.
    #[inline]
    pub fn as_bytes(&self) -> &[u8] {
        Space::split(&self.0).1
    }

    /// Its name together with its space.
    #[inline]
    pub fn stored(&self) -> &[u8] {
        &self.0
    }

    /// Its space.
    #[inline]
    pub fn space(&self) -> Space {
        Space::split(&self.0).0.unwrap_or_default()
    }

    /// Its fingerprint.
    #[inline]
    pub fn fingerprint(&self) -> Fingerprint {
        Fingerprint::of_stored(self.stored())
    }
}

/// A short hash of a key and its space, which is the same on every node. Different keys may have the same one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Fingerprint(#[serde(with = "postcard::fixint::le")] pub u32);

impl Fingerprint {
    /// The fingerprint of the key with these [stored](Key::stored) bytes.
    #[inline]
    pub fn of_stored(key: &[u8]) -> Self {
        Self(xxhash_rust::xxh3::xxh3_64(key) as u32)
    }
}

impl Value {
    /// A value up to this size may be part of a buffer that has all values of its command.
    pub const PACKED_BYTES_MAX: usize = 1_024;

    /// A value of at most `bytes_max` bytes.
    pub fn new(bytes: impl Into<Vec<u8>>, bytes_max: usize) -> Result<Self, Invalid> {
        let bytes = bytes.into();
        if bytes.len() > bytes_max { Err(Invalid::ValueTooLarge) } else { Ok(Self(bytes.into())) }
    }

    /// A copy of bytes whose size has been checked.
    pub fn copy_of(bytes: &[u8]) -> Self {
        Self(Bytes::copy_from_slice(bytes))
    }

    /// A clone for longer than its command lasts. It keeps no [other value](Value::PACKED_BYTES_MAX) alive.
    pub(crate) fn unpacked(&self) -> Self {
        if self.0.len() <= Self::PACKED_BYTES_MAX { Self::copy_of(&self.0) } else { self.clone() }
    }

    /// The value's bytes.
    #[inline]
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}

impl From<Bytes> for Value {
    /// A value that was stored, and so was within its bound.
    fn from(bytes: Bytes) -> Self {
        Self(bytes)
    }
}

impl Clone for Key {
    // The derived method would copy byte by byte.
    fn clone(&self) -> Self {
        Self(SmallVec::from_slice(&self.0))
    }
}

impl Serialize for Key {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0)
    }
}

impl<'de> Deserialize<'de> for Key {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let bytes: Cow<'de, [u8]> = serde_bytes::deserialize(deserializer)?;
        Self::of_stored(&bytes).map_err(D::Error::custom)
    }
}

impl std::fmt::Debug for Key {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Key({} bytes)", self.0.len())
    }
}

impl std::fmt::Debug for Value {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Value({} bytes)", self.0.len())
    }
}

/// A validated request for one page of keys: their prefix, the start and the limit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Page {
    space: Space,
    prefix: Vec<u8>,
    start: PageStart,
    limit: u32,
}

/// The start of a page among the keys with its prefix.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PageStart {
    /// After this many keys. The cost grows with the offset.
    Offset(u64),
    /// After this key, which need not exist. The cost is the same at any depth.
    After(Vec<u8>),
    /// After all keys that begin with these bytes. The cost does not depend on their number.
    AfterPrefix(Vec<u8>),
}

impl Page {
    /// Creates a page of `1..=`[`PAGE_KEYS_MAX`](crate::bounds::PAGE_KEYS_MAX) keys, or returns `None` if `limit` is
    /// out of range. An empty prefix selects all keys of the scope, and the caller decides whether to allow that.
    pub fn new(prefix: impl Into<Vec<u8>>, start: PageStart, limit: u32) -> Option<Self> {
        (1..=crate::bounds::PAGE_KEYS_MAX).contains(&limit).then(|| Self::unbounded(prefix, start, limit))
    }

    /// Creates a page without checking `limit`. The caller must bound how much it reads.
    pub fn unbounded(prefix: impl Into<Vec<u8>>, start: PageStart, limit: u32) -> Self {
        Self { space: Space::HOME, prefix: prefix.into(), start, limit }
    }

    /// The same page of another space.
    #[must_use]
    pub fn within(self, space: Space) -> Self {
        Self { space, ..self }
    }

    /// The space of the page's keys.
    pub fn space(&self) -> Space {
        self.space
    }

    /// The prefix of the page's keys.
    pub fn prefix(&self) -> &[u8] {
        &self.prefix
    }

    /// The start of the page.
    pub fn start(&self) -> &PageStart {
        &self.start
    }

    /// The most keys in the page.
    pub fn limit(&self) -> u32 {
        self.limit
    }
}
