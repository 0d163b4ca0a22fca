//! Writes that depend on which keys there are: a condition on a key cannot say that no other key was added.
//!
//! 1. The proposer notes in [`Listed`] which ranges it has listed, and whether it has counted the keys.
//! 2. [`Reader::listing`] hashes the names in those ranges, in the same view.
//! 3. The state hashes them again before the writes, and refuses the writes if the hash differs.
//!
//! The work of step 3 is bounded. Past the bounds, the condition is that nothing at all was written to the scope.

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

/// What the ranges of one command may take in the log.
const RANGES_BYTES_MAX: usize = 16 * 1024;
/// What a range counts beside its keys, so that there are never many.
const RANGE_OVERHEAD_BYTES: usize = 64;

/// How many rows the state may list again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Budget {
    /// [`LISTING_ROWS_MAX`] and [`LISTING_BYTES_MAX`].
    Normal,
    /// [`BULK_LISTING_ROWS_MAX`] and [`BULK_LISTING_BYTES_MAX`]. A listing that uses it needs
    /// [`FEATURE_LEVEL_BULK`](crate::applied::FEATURE_LEVEL_BULK).
    Bulk,
}

/// Keys that follow each other.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Range {
    /// What they begin with.
    pub prefix: Vec<u8>,
    /// They are greater than this.
    pub after: Vec<u8>,
    /// The greatest of them; none if they reach to the end of the prefix.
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

/// What a proposer has looked at, beside single keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Listed {
    ranges: Vec<Range>,
    has_counted: bool,
    is_too_much: bool,
}

impl Listed {
    /// Notes a page of keys. Pages that follow each other become one range.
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

    /// Notes that the scope's keys were counted.
    pub fn note_count(&mut self) {
        self.has_counted = true;
    }

    /// Whether nothing was noted.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// What must hold of a scope's keys. The order of variants and fields is the format of the log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Listing {
    /// The same keys are there, whatever their values.
    Keys {
        /// Where.
        ranges: Vec<Range>,
        /// The hash of the keys in them that have not expired.
        hash: StateHash,
        /// How many keys the scope has, if that matters.
        count: Option<u64>,
    },
    /// The scope is still at this revision.
    Revision(u64),
    /// As [`Listing::Keys`], within [`Budget::Bulk`].
    BulkKeys {
        /// Where.
        ranges: Vec<Range>,
        /// The hash of the keys in them that have not expired.
        hash: StateHash,
        /// How many keys the scope has, if that matters.
        count: Option<u64>,
    },
}

impl Listing {
    /// Whether it holds for a scope with this usage.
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
    /// The condition that holds while the same keys would be listed as in this view at `now_ms`.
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

/// The hash of the live keys in the ranges; none if that takes more than the bounds allow.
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
