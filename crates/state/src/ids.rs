//! Identifier types that cannot be mistaken for one another.

use std::fmt;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// A data scope: one tenant's part of both stores. An id is never reused after its API key is deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ScopeId(pub Uuid);

impl ScopeId {
    /// The root key's scope: the nil UUID, which no random UUID can equal. It always exists and has no quota.
    pub const ROOT: Self = Self(Uuid::nil());

    /// A scope that nobody has. A read of it waits for no tenant's long write.
    pub const NOBODY: Self = Self(Uuid::max());

    /// The byte and the bit that mark a [twin](crate::restore). It is the highest bit of a UUID's version, and a scope's is 4 or 0.
    const TWIN: (usize, u8) = (6, 0x80);

    /// The scope, given its own id or its twin's.
    #[inline]
    pub fn owner(self) -> Self {
        let mut bytes = self.0.into_bytes();
        bytes[Self::TWIN.0] &= !Self::TWIN.1;
        Self(Uuid::from_bytes(bytes))
    }

    /// The other of the two ids.
    pub(crate) fn twin(self) -> Self {
        let mut bytes = self.0.into_bytes();
        bytes[Self::TWIN.0] ^= Self::TWIN.1;
        Self(Uuid::from_bytes(bytes))
    }
}

impl fmt::Display for ScopeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The public id of an API key or an alias. Safe to log and to show.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ApiKeyId(pub Uuid);

impl ApiKeyId {
    /// The root key's id.
    pub const ROOT: Self = Self(Uuid::nil());
}

impl fmt::Display for ApiKeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The SHA-256 of an API key's secret, which is the only form in which it is stored. `Debug` does not print it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ApiKeyHash(pub [u8; 32]);

impl fmt::Debug for ApiKeyHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ApiKeyHash(..)")
    }
}

/// The hash of the idempotency key that a client sent with a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct RequestId(pub [u8; 16]);

/// Identifies a node of the cluster. It is generated at random when the data directory is created.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct NodeId(pub u64);

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// One of the two stores.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Store {
    /// The durable Value Store.
    Values,
    /// The in-memory Cache.
    Cache,
}

/// A numbered interval of time. A scope has an index row for every slot in which one of its keys or idempotency records
/// expires, so that expired keys can be found without scanning all scopes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Slot(pub(crate) u64);

impl Slot {
    /// A slot lasts 2^14 ms, about sixteen seconds. Shorter slots need more rows. With longer ones, scopes are checked
    /// more often before anything has expired.
    const BITS: u32 = 14;

    /// The earliest slot.
    pub const FIRST: Self = Self(0);

    /// The slot of a time in milliseconds.
    pub fn of(time_ms: u64) -> Self {
        Self(time_ms >> Self::BITS)
    }

    /// Returns the slot's first millisecond.
    pub fn first_ms(self) -> u64 {
        self.0 << Self::BITS
    }

    /// Returns the slot's last millisecond.
    pub(crate) fn last_ms(self) -> u64 {
        self.first_ms() | ((1 << Self::BITS) - 1)
    }
}

/// A position in the log. Raft elects at most one leader per term, so term and index identify one entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Position {
    /// The entry's term.
    pub term: u64,
    /// The entry's index.
    pub index: u64,
}

impl ApiKeyHash {
    /// The hash of a password begins with these random bytes. So a password is stored, moved and rotated like any secret, and one
    /// lookup tells whether a cluster has any.
    pub const OF_PASSWORD: [u8; 8] = [0x70, 0x77, 0xd4, 0x1b, 0x8e, 0x25, 0xc9, 0x63];

    /// A hash for a tenant that is to have no secret. Nobody can find a text that has it.
    pub fn of_no_secret(ApiKeyId(id): ApiKeyId) -> Self {
        let mut hash = [0; 32];
        hash[16..].copy_from_slice(id.as_bytes());
        Self(hash)
    }

    /// Whether it is the hash of a password.
    pub fn is_of_password(&self) -> bool {
        self.0.starts_with(&Self::OF_PASSWORD)
    }
}
