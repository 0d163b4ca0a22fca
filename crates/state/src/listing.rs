//! Guards writes that depend on which keys exist. A condition on a single key cannot detect that another key was added.
//!
//! 1. The proposer records in [`Listed`] which ranges it has listed, and whether it has counted the keys.
//! 2. [`Reader::listing`] hashes the keys in those ranges, in the same view.
//! 3. The state machine hashes them again before the writes, and refuses the writes if the hash differs.
//!
//! The work of step 3 is bounded. For a larger listing, the condition is instead that the scope's revision is
//! unchanged.

use serde::{Deserialize, Serialize};
use storage::{KeyRange, Read, View};

use crate::{
    bounds::{BULK_LISTING_BYTES_MAX, BULK_LISTING_ROWS_MAX, LISTING_BYTES_MAX, LISTING_ROWS_MAX},
    hash::StateHash,
    ids::{Keyspace, ScopeId},
    layout,
    outcome::Fault,
    query::Reader,
    usage::Usage,
};

/// The maximum size of one command's ranges in the log.
const RANGES_BYTES_MAX: usize = 16 * 1024;
/// The size charged for each range in addition to its keys. It bounds the number of ranges.
const RANGE_OVERHEAD_BYTES: usize = 64;

/// The limit on the rows that the state machine scans to verify a listing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Budget {
    /// [`LISTING_ROWS_MAX`] and [`LISTING_BYTES_MAX`].
    Normal,
    /// [`BULK_LISTING_ROWS_MAX`] and [`BULK_LISTING_BYTES_MAX`]. A listing that uses it needs
    /// [`FEATURE_LEVEL_BULK`](crate::applied::FEATURE_LEVEL_BULK).
    Bulk,
}

/// A range of consecutive keys.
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

    fn reaches(&self, key: &[u8]) -> bool {
        self.last.as_deref().is_none_or(|last| key <= last)
    }
}

/// The listings and key counts that a proposer has read, as opposed to single keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Listed {
    ranges: Vec<Range>,
    has_counted: bool,
    is_too_much: bool,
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
    /// Whether the condition holds for `scope`, whose current usage is `usage`.
    pub(crate) fn holds(
        &self,
        read: &impl Read,
        keyspace: Keyspace,
        scope: ScopeId,
        usage: Usage,
        now_ms: u64,
    ) -> Result<bool, Fault> {
        let (ranges, hash, count, budget) = match self {
            Self::Keys { ranges, hash, count } => (ranges, hash, count, Budget::Normal),
            Self::BulkKeys { ranges, hash, count } => (ranges, hash, count, Budget::Bulk),
            Self::Revision(revision) => return Ok(*revision == usage.revision),
        };
        Ok(count.is_none_or(|count| count == usage.keys)
            && hash_keys(read, keyspace, scope, ranges, now_ms, budget)? == Some(*hash))
    }

    pub(crate) fn weight_bytes(&self) -> usize {
        match self {
            Self::Keys { ranges, .. } | Self::BulkKeys { ranges, .. } => ranges.iter().map(Range::weight_bytes).sum(),
            Self::Revision(_) => 0,
        }
    }
}

impl<V: View> Reader<V> {
    /// Builds a condition that holds as long as `listed` would return the same keys as in this view at `now_ms`. If the
    /// listing is too large to verify, the condition is stricter: the scope's revision must be unchanged, or an empty
    /// scope must still be empty.
    pub fn listing(&self, scope: ScopeId, listed: Listed, now_ms: u64, budget: Budget) -> Result<Listing, Fault> {
        let Listed { ranges, has_counted, is_too_much } = listed;
        let usage = self.usage(scope)?;
        let hash =
            if is_too_much { None } else { hash_keys(self.view(), self.keyspace(), scope, &ranges, now_ms, budget)? };
        let count = has_counted.then_some(usage.keys);
        Ok(match hash {
            Some(hash) if budget == Budget::Bulk => Listing::BulkKeys { ranges, hash, count },
            Some(hash) => Listing::Keys { ranges, hash, count },
            // A scope of the Cache has no revision before its first write.
            None if usage.keys == 0 => Listing::Keys { ranges: Vec::new(), hash: StateHash::default(), count: Some(0) },
            None => Listing::Revision(usage.revision),
        })
    }
}

/// Hashes the unexpired keys in `ranges`. Returns `None` if the scan exceeds `budget`.
fn hash_keys(
    read: &impl Read,
    keyspace: Keyspace,
    scope: ScopeId,
    ranges: &[Range],
    now_ms: u64,
    budget: Budget,
) -> Result<Option<StateHash>, Fault> {
    let (rows_max, bytes_max) = match budget {
        Budget::Normal => (LISTING_ROWS_MAX, LISTING_BYTES_MAX),
        Budget::Bulk => (BULK_LISTING_ROWS_MAX, BULK_LISTING_BYTES_MAX),
    };
    let row_key = |key| layout::value_key(keyspace, scope, key);
    let (mut hash, mut rows, mut bytes) = (StateHash::default(), 0, 0);
    for range in ranges {
        for row in read.scan(KeyRange::prefix_after(&row_key(&range.prefix), &row_key(&range.after))) {
            let (key, row) = row?;
            (rows, bytes) = (rows + 1, bytes + key.len() + row.len());
            if rows > rows_max || bytes > bytes_max {
                return Ok(None);
            }
            if !range.reaches(layout::client_key(&key)?) {
                break;
            }
            if layout::decode_value(&row)?.expires_at_ms.is_none_or(|at_ms| !layout::has_passed(at_ms, now_ms)) {
                hash.insert(&[], &key);
            }
        }
    }
    Ok(Some(hash))
}
