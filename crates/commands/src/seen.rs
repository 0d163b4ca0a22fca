//! The version of a key that a command has read, and the conditions of the state machine that check it.

use serde::{Deserialize, Serialize};
use state::{
    command::Condition,
    query::{Borrowed, Stored},
};

/// The version of a key when it was read. Any write or new expiry changes it. An absent key that is created and deleted
/// again has the same version as before, so `WATCH` also follows it in the feed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Seen {
    /// The revision at which it was last written; 0 if it did not exist.
    revision: u64,
    expires_at_ms: Option<u64>,
}

impl Seen {
    /// A version that no key has.
    pub(crate) const NEVER: Self = Self { revision: u64::MAX, expires_at_ms: None };

    pub(crate) fn of(stored: Option<&Stored>) -> Self {
        Self { revision: stored.map_or(0, Stored::revision), expires_at_ms: stored.and_then(expires_at_ms) }
    }

    pub(crate) fn of_row(row: &Borrowed<'_>) -> Self {
        Self { revision: row.revision(), expires_at_ms: row.expires_at_ms() }
    }

    /// A version for `WATCH` that also changes when a field expires. It is no condition any more.
    pub(crate) fn until(self, next_deadline: Option<u64>) -> Self {
        let mixed = next_deadline.map(|at_ms| at_ms.rotate_left(32) ^ self.expires_at_ms.unwrap_or(0));
        Self { expires_at_ms: mixed.or(self.expires_at_ms), ..self }
    }

    pub(crate) fn existed(self) -> bool {
        self.revision > 0
    }

    /// The condition that the key still has this version.
    pub(crate) fn unchanged(self) -> Condition {
        Condition::Unchanged { revision: self.revision, expires_at_ms: self.expires_at_ms }
    }
}

/// When the key expires, in milliseconds of its store's time.
pub(crate) fn expires_at_ms(stored: &Stored) -> Option<u64> {
    // The time to live at time 0 is the time of expiry.
    stored.ttl_ms(0)
}

/// The condition that the key exists.
pub(crate) fn exists() -> Condition {
    Condition::RevisionNotAmong(vec![0])
}
