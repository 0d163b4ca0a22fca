//! The bytes of a row's key or value.

use std::{
    borrow::Borrow,
    cmp::Ordering,
    fmt,
    hash::{Hash, Hasher},
    iter,
    ops::Deref,
    sync::Arc,
};

/// Enough for a counter's row, and for the row key of a name with 29 bytes.
const INLINE_BYTES_MAX: usize = 46;

/// A row's key or value. A short one needs no allocation, and clones share a long one.
#[derive(Clone)]
pub struct Bytes(Place);

#[derive(Clone)]
enum Place {
    Inline { length: u8, bytes: [u8; INLINE_BYTES_MAX] },
    Shared(Arc<[u8]>),
}

impl Bytes {
    /// So many bytes, which `fill` writes in their final place.
    ///
    /// # Errors
    /// That of `fill`.
    pub fn filled<E>(length: usize, fill: impl FnOnce(&mut [u8]) -> Result<(), E>) -> Result<Self, E> {
        let mut bytes: Arc<[u8]> = iter::repeat_n(0, length).collect();
        fill(Arc::make_mut(&mut bytes))?;
        Ok(bytes.into())
    }

    /// The concatenation of two pieces.
    #[inline]
    pub(crate) fn join(first: &[u8], second: &[u8]) -> Self {
        let (length, mut bytes) = (first.len() + second.len(), [0; INLINE_BYTES_MAX]);
        if length > INLINE_BYTES_MAX {
            return Self(Place::Shared(if second.is_empty() { first.into() } else { concatenate(first, second) }));
        }
        bytes[..first.len()].copy_from_slice(first);
        bytes[first.len()..length].copy_from_slice(second);
        Self(Place::Inline { length: length as u8, bytes })
    }
}

fn concatenate(first: &[u8], second: &[u8]) -> Arc<[u8]> {
    let mut bytes: Arc<[u8]> = iter::repeat_n(0, first.len() + second.len()).collect();
    let (start, end) = Arc::make_mut(&mut bytes).split_at_mut(first.len());
    start.copy_from_slice(first);
    end.copy_from_slice(second);
    bytes
}

impl Deref for Bytes {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match &self.0 {
            Place::Inline { length, bytes } => &bytes[..usize::from(*length)],
            Place::Shared(bytes) => bytes,
        }
    }
}

impl AsRef<[u8]> for Bytes {
    #[inline]
    fn as_ref(&self) -> &[u8] {
        self
    }
}

impl Borrow<[u8]> for Bytes {
    #[inline]
    fn borrow(&self) -> &[u8] {
        self
    }
}

impl Default for Bytes {
    #[inline]
    fn default() -> Self {
        Self::join(&[], &[])
    }
}

impl From<&[u8]> for Bytes {
    #[inline]
    fn from(bytes: &[u8]) -> Self {
        Self::join(bytes, &[])
    }
}

impl<const N: usize> From<[u8; N]> for Bytes {
    fn from(bytes: [u8; N]) -> Self {
        bytes[..].into()
    }
}

impl From<Vec<u8>> for Bytes {
    fn from(bytes: Vec<u8>) -> Self {
        bytes[..].into()
    }
}

impl From<Arc<[u8]>> for Bytes {
    #[inline]
    fn from(bytes: Arc<[u8]>) -> Self {
        Self(Place::Shared(bytes))
    }
}

impl PartialEq for Bytes {
    #[inline]
    fn eq(&self, other: &Self) -> bool {
        **self == **other
    }
}

impl Eq for Bytes {}

impl PartialOrd for Bytes {
    #[inline]
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Bytes {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        (**self).cmp(other)
    }
}

impl Hash for Bytes {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        (**self).hash(hasher);
    }
}

impl fmt::Debug for Bytes {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        (**self).fmt(formatter)
    }
}
