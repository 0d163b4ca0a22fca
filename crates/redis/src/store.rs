//! Translates between Redis's view of keys and the writes and conditions of the state machine.

use serde::{Deserialize, Serialize};
use state::{command::Condition, outcome::Rejection, query::Stored};

/// The version of a key when it was read. Any write or new expiry changes it. An absent key that is created and deleted
/// again has the same version as before.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Seen {
    /// The revision at which it was last written; 0 if it did not exist.
    revision: u64,
    expires_at_ms: Option<u64>,
}

impl Seen {
    pub(super) fn of(stored: Option<&Stored>) -> Self {
        Self { revision: stored.map_or(0, Stored::revision), expires_at_ms: stored.and_then(expires_at_ms) }
    }

    pub(super) fn existed(self) -> bool {
        self.revision > 0
    }

    /// The condition that the key still has this version.
    pub(super) fn unchanged(self) -> Condition {
        Condition::Unchanged { revision: self.revision, expires_at_ms: self.expires_at_ms }
    }
}

/// When the key expires, in milliseconds of its store's time.
pub(super) fn expires_at_ms(stored: &Stored) -> Option<u64> {
    // The time to live at time 0 is the time of expiry.
    stored.ttl_ms(0)
}

/// The condition that the key exists.
pub(super) fn exists() -> Condition {
    Condition::RevisionNotAmong(vec![0])
}

/// Whether a write was refused because its condition does not hold.
pub(super) fn is_failed_condition(error: &service::Error) -> bool {
    let service::Error::Refused { rejection, .. } = error else { return false };
    matches!(
        rejection,
        Rejection::KeyExists | Rejection::KeyAbsent | Rejection::ValueDiffers | Rejection::RevisionDiffers
    )
}
