//! Bounds one *portion* of a [large trim](crate::trimming).

use serde::{Deserialize, Serialize};

/// The most members of a portion. Other tenants' writes wait for it.
const MEMBERS_MAX: u64 = 1_000;
/// The most bytes that a portion adds to the log, and the least that one member adds.
const BYTES_MAX: usize = 128 * 1024;
const MEMBER_BYTES: usize = 4;

/// The members that earlier portions have removed. The order of the fields is the peers' format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trimmed {
    pub(crate) all: u64,
    /// How many of them were at the right end of a list.
    pub(crate) right: u64,
}

/// Counts the members that one transaction removes.
pub(crate) struct Portion {
    pub(crate) trimmed: Trimmed,
    members_left: u64,
    bytes_left: usize,
    is_last: bool,
}

impl Portion {
    /// The only portion of an atomic command.
    pub(crate) fn all() -> Self {
        Self { trimmed: Trimmed::default(), members_left: u64::MAX, bytes_left: usize::MAX, is_last: true }
    }

    /// The portion after those that have removed `trimmed`.
    pub(crate) fn after(trimmed: Trimmed, value_bytes_max: usize) -> Self {
        let bytes_left = BYTES_MAX.min(value_bytes_max.div_ceil(2));
        Self { trimmed, members_left: MEMBERS_MAX, bytes_left, is_last: true }
    }

    /// Counts a member whose name has this size, or returns false if it must wait for the next portion.
    pub(crate) fn take(&mut self, bytes: usize) -> bool {
        self.is_last = self.members_left > 0 && self.bytes_left > 0;
        if self.is_last {
            (self.members_left, self.bytes_left) =
                (self.members_left - 1, self.bytes_left.saturating_sub(MEMBER_BYTES + bytes));
            self.trimmed.all += 1;
        }
        self.is_last
    }

    /// Whether no member has had to wait.
    pub(crate) fn is_last(&self) -> bool {
        self.is_last
    }

    /// The members that this portion and the earlier ones have removed.
    pub(crate) fn removed(&self) -> u64 {
        self.trimmed.all
    }
}
