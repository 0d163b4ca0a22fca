//! Builds and verifies a [`Listing`], with the same hash of the listed keys.

use storage::{KeyRange, Read, View};

use super::Reader;
use crate::{
    bounds::{BULK_LISTING_BYTES_MAX, BULK_LISTING_ROWS_MAX, LISTING_BYTES_MAX, LISTING_ROWS_MAX},
    hash::StateHash,
    ids::{ScopeId, Store},
    layout::{self, Horizon},
    listing::{Budget, Listed, Listing, Range},
    outcome::Fault,
    usage::Usage,
};

impl<V: View> Reader<V> {
    /// Builds a condition that holds as long as `listed` would return the same keys as in this view at `now_ms`. If the
    /// listing is too large to verify, the condition is stricter: the scope's revision must be unchanged, or an empty
    /// scope must still be empty.
    pub fn listing(&self, scope: ScopeId, listed: Listed, now_ms: u64, budget: Budget) -> Result<Listing, Fault> {
        let Listed { ranges, has_counted, is_too_much } = listed;
        let (scope, usage) = (self.live(scope)?, self.usage(scope)?);
        let hash =
            if is_too_much { None } else { hash_keys(self.view(), self.store(), scope, &ranges, now_ms, budget)? };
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

impl Listing {
    /// Whether the condition holds for `scope`, whose current usage is `usage`.
    pub(crate) fn holds(
        &self,
        read: &impl Read,
        store: Store,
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
            && hash_keys(read, store, scope, ranges, now_ms, budget)? == Some(*hash))
    }
}

/// Hashes the unexpired keys in `ranges`. Returns `None` if the scan exceeds `budget`.
fn hash_keys(
    read: &impl Read,
    store: Store,
    scope: ScopeId,
    ranges: &[Range],
    now_ms: u64,
    budget: Budget,
) -> Result<Option<StateHash>, Fault> {
    let (rows_max, bytes_max) = match budget {
        Budget::Normal => (LISTING_ROWS_MAX, LISTING_BYTES_MAX),
        Budget::Bulk => (BULK_LISTING_ROWS_MAX, BULK_LISTING_BYTES_MAX),
    };
    let row_key = |key| layout::value_key(store, scope, key);
    let (mut hash, mut rows, mut bytes) = (StateHash::default(), 0, 0);
    let horizon = Horizon::of(read, scope)?;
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
            if !horizon.hides(&row) && !layout::decode_value(&row)?.has_expired(now_ms) {
                hash.insert(&[], &key);
            }
        }
    }
    Ok(Some(hash))
}
