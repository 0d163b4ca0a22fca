//! Usage accounting: one account for each scope, updated in the same transaction as the rows that it counts.

use serde::{Deserialize, Serialize};

use crate::{ids::Store, limits::Quotas, summary::Summaries};

/// The jump of a scope's revision at a restore. It exceeds what the scope can have written meanwhile. It is small enough
/// that a revision is still exact as a JSON number after a million of them.
pub const REVISION_GAP: u64 = 1 << 32;
/// The jump past a history whose end is unknown, as at a recovery. That history may have restored the scope up to 255 times.
pub const RECOVERY_GAP: u64 = 256 * REVISION_GAP;

/// Raises a revision to at least `floor`. It adds whole gaps, which do not age the idempotency records.
pub(crate) fn raised_to(floor: u64, revision: u64) -> u64 {
    revision + floor.saturating_sub(revision).next_multiple_of(REVISION_GAP)
}

/// A scope's usage in one store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Usage {
    /// The sum of the sizes of the stored keys and values, in bytes. Expired keys count until they are removed.
    pub bytes: u64,
    /// The number of stored keys, including expired ones that are not removed yet.
    pub keys: u64,
    /// The scope's revision. It grows by one with each change of a key, including the removal of an expired or evicted
    /// key.
    pub revision: u64,
}

/// A scope's usage, limits and status, in one row so that a write needs only one read.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Account {
    pub(crate) usage: Usage,
    /// The entity's limits. `None` for the root scope, and in the Cache, where each command carries its quota.
    pub(crate) limits: Option<Quotas>,
    /// Whether the scope refuses writes, because it is being removed, [moved](crate::moves) or [restored](crate::restore).
    pub(crate) closed: bool,
    /// This field and the later ones are stored as the record's [suffix](crate::layout::Record::write_suffix).
    #[serde(skip)]
    pub(crate) summaries: Summaries,
    /// False for a scope from an earlier level, until [`Cleanup::CompleteSummaries`](crate::command::Cleanup::CompleteSummaries). Its
    /// summaries have only the changes since that level.
    #[serde(skip)]
    pub(crate) is_summarized: bool,
    #[serde(skip)]
    pub(crate) tip: Option<crate::link::Tip>,
}

impl Account {
    /// Returns the quota for writes to `store`. `stamped` is what the command
    /// [carries](crate::command::Writes::quota_bytes).
    pub(crate) fn quota_bytes(&self, store: Store, stamped: Option<u64>) -> Option<u64> {
        match store {
            Store::Values => self.limits.map(|limits| limits.bytes_on_disk.saturating_add(stamped.unwrap_or(0))),
            Store::Cache => stamped,
        }
    }
}

/// What has expired in one store of a scope, since feature level 9.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Expired {
    /// The keys.
    pub keys: u64,
}

/// What a commit does to a tenant's queues. The proposer chooses its [grace](crate::bounds::grace_bytes) by that.
#[derive(Debug, Default)]
pub struct Intent {
    /// What its transactions have in common.
    pub purpose: Purpose,
    /// The bytes that each of its pops frees.
    pub popped_bytes: Vec<u64>,
}

/// What a transaction does to a tenant's queues.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Purpose {
    /// It delivers or removes members.
    Take,
    /// It adds to a list or a stream.
    Produce,
    /// It adds to a hash or a set, as a consumer does that records its job.
    Record {
        /// The bytes that it adds in all.
        bytes: u64,
        /// Whether it changes only one key.
        is_single: bool,
    },
    /// Anything else.
    #[default]
    Other,
}

impl Purpose {
    /// The purpose of a commit with both transactions.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        match (self, other) {
            (Self::Take, Self::Take) => Self::Take,
            (Self::Produce, _) | (_, Self::Produce) => Self::Produce,
            _ => Self::Other,
        }
    }
}
