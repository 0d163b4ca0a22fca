//! Guards writes that depend on which keys exist. A condition on a single key cannot detect that another key was added.
//!
//! 1. The proposer records in [`Listed`] which ranges it has listed, and whether it has counted the keys.
//! 2. [`Reader::listing`](crate::query::Reader::listing) hashes the keys in those ranges, in the same view.
//! 3. The state machine hashes them again before the writes, and refuses the writes if the hash differs.
//!
//! The work of step 3 is bounded. For a larger listing, the condition is instead that the scope's revision is
//! unchanged.

use serde::{Deserialize, Serialize};

use crate::{hash::StateHash, space::Space};

/// The maximum size of one command's ranges in the log.
const RANGES_BYTES_MAX: usize = 16 * 1024;
/// The size charged for each range in addition to its keys. It bounds the number of ranges.
const RANGE_OVERHEAD_BYTES: usize = 64;

/// The limit on the rows that the state machine scans to verify a listing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Budget {
    /// [`LISTING_ROWS_MAX`](crate::bounds::LISTING_ROWS_MAX) and
    /// [`LISTING_BYTES_MAX`](crate::bounds::LISTING_BYTES_MAX).
    Normal,
    /// [`BULK_LISTING_ROWS_MAX`](crate::bounds::BULK_LISTING_ROWS_MAX) and
    /// [`BULK_LISTING_BYTES_MAX`](crate::bounds::BULK_LISTING_BYTES_MAX).
    Bulk,
}

/// A range of consecutive keys, in their [stored form](crate::space).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Range {
    /// The common prefix of the keys.
    pub prefix: Vec<u8>,
    /// The lower bound, exclusive.
    pub after: Vec<u8>,
    /// The upper bound, inclusive. `None` extends the range to the end of the prefix.
    pub last: Option<Vec<u8>>,
}

impl Range {
    fn weight_bytes(&self) -> usize {
        RANGE_OVERHEAD_BYTES + self.prefix.len() + self.after.len() + self.last.as_ref().map_or(0, Vec::len)
    }

    pub(crate) fn reaches(&self, key: &[u8]) -> bool {
        self.last.as_deref().is_none_or(|last| key <= last)
    }
}

/// The listings and key counts that a proposer has read, as opposed to single keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Listed {
    pub(crate) ranges: Vec<Range>,
    pub(crate) has_counted: bool,
    pub(crate) is_too_much: bool,
}

impl Listed {
    /// Records a listed page. Consecutive pages are merged into one range.
    pub fn note_page(&mut self, page: Range) {
        match self.ranges.last_mut() {
            _ if self.is_too_much => return,
            Some(range) if range.prefix == page.prefix && range.after <= page.after && range.reaches(&page.after) => {
                range.last = range.last.take().zip(page.last).map(|(one, other)| one.max(other));
            }
            _ => self.ranges.push(page),
        }
        self.is_too_much = self.ranges.iter().map(Range::weight_bytes).sum::<usize>() > RANGES_BYTES_MAX;
    }

    /// Records that the scope's keys were counted.
    pub fn note_count(&mut self) {
        self.has_counted = true;
    }

    /// Records that the proposer depends on more than ranges can say.
    pub fn note_all(&mut self) {
        self.is_too_much = true;
    }

    /// Whether nothing was listed or counted.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// A condition on the set of a scope's keys. The order of variants and fields is part of the log format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Listing {
    /// The same keys exist in the given ranges, whatever their values.
    Keys {
        /// The ranges that were listed.
        ranges: Vec<Range>,
        /// The hash of the unexpired keys in the ranges.
        hash: StateHash,
        /// The scope's number of keys, if the proposer counted them.
        count: Option<u64>,
    },
    /// The scope is still at this revision.
    Revision(u64),
    /// As [`Listing::Keys`], within [`Budget::Bulk`].
    BulkKeys {
        /// The ranges that were listed.
        ranges: Vec<Range>,
        /// The hash of the unexpired keys in the ranges.
        hash: StateHash,
        /// The scope's number of keys, if the proposer counted them.
        count: Option<u64>,
    },
}

impl Listing {
    /// Whether the proposer has listed all keys of a space, as a flush in a transaction does.
    pub fn covers(&self, space: Space) -> bool {
        let (Self::Keys { ranges, .. } | Self::BulkKeys { ranges, .. }) = self else { return false };
        let start = space.stored(b"");
        ranges.iter().any(|range| range.prefix == start && range.after == start && range.last.is_none())
    }

    pub(crate) fn weight_bytes(&self) -> usize {
        match self {
            Self::Keys { ranges, .. } | Self::BulkKeys { ranges, .. } => ranges.iter().map(Range::weight_bytes).sum(),
            Self::Revision(_) => 0,
        }
    }
}
