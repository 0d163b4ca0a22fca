//! `SCAN` cursors, which are valid on any connection and any node.
//!
//! A cursor is the hash of the next key. The node that issued it caches the key after which the scan resumes, and so
//! continues at once. Any other node searches for the key with that hash. It looks first where its own recent calls have ended,
//! because a pool of connections spreads one scan over the nodes. A long search takes several `SCAN` calls,
//! each of which returns the same cursor and no keys. If the key has been deleted, the scan restarts: it may return
//! keys twice, but misses none.

use state::ids::{ScopeId, Store};
use state::space::Space;
use xxhash_rust::xxh3::xxh3_64;

use crate::fair_cache::{FairCache, Weighed};

/// The width of a cursor. Some clients store cursors in a double, which holds 53 bits exactly.
const BITS: u32 = 53;
/// The capacity of the cache.
const CACHE_BYTES_MAX: usize = 4 << 20;
/// A cursor is not cached if its key is longer than this, in bytes.
const KEY_BYTES_MAX: usize = 1_024;
/// The node remembers how far so many scans of one database have come.
const SCANS_MAX: usize = 8;

/// The cursor for a scan that continues at `key`. It is never 0, which marks the start and the end of a scan.
pub(crate) fn leading_to(key: &[u8]) -> u64 {
    (xxh3_64(key) >> (u64::BITS - BITS)).max(1)
}

/// The key of the cursor cache: scope, database and cursor. Two tenants may hold the same cursor number, and must not see
/// or change each other's position.
pub(crate) type CursorId = (ScopeId, (Store, Space), u64);

/// The cached position of a cursor.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Resume {
    /// The scan continues after this key, which precedes the key that the cursor was made from.
    Scan(Vec<u8>),
    /// The search for the key with the cursor's hash is unfinished, and continues after this key.
    Search(Vec<u8>),
}

impl AsRef<[u8]> for Resume {
    fn as_ref(&self) -> &[u8] {
        let (Self::Scan(key) | Self::Search(key)) = self;
        key
    }
}

/// The last key that this node has passed in each recent scan of one database, the latest first.
#[derive(Clone, Default)]
struct Positions(Vec<Vec<u8>>);

impl Weighed for Positions {
    fn bytes(&self) -> usize {
        self.0.iter().map(|key| size_of_val(key) + key.len()).sum()
    }
}

/// The node's cache of recent cursors.
pub(crate) struct Cursors {
    issued: FairCache<((Store, Space), u64), Resume>,
    positions: FairCache<(Store, Space), Positions>,
}

impl Default for Cursors {
    fn default() -> Self {
        Self {
            issued: FairCache::new(CACHE_BYTES_MAX, CACHE_BYTES_MAX),
            positions: FairCache::new(CACHE_BYTES_MAX / 8, CACHE_BYTES_MAX),
        }
    }
}

impl Cursors {
    /// Caches the position of a cursor. Returns false if the key is too long to be cached.
    pub(crate) fn remember(&self, (scope, database, cursor): CursorId, resume: Resume) -> bool {
        (resume.as_ref().len() <= KEY_BYTES_MAX)
            .then(|| self.issued.remember(scope, (database, cursor), resume))
            .is_some()
    }

    /// Returns the cached position of a cursor.
    pub(crate) fn find(&self, (scope, database, cursor): CursorId) -> Option<Resume> {
        self.issued.get(scope, (database, cursor))
    }

    /// The keys at which this node has last seen the recent scans of the cursor's database.
    pub(crate) fn positions(&self, (scope, database, _): CursorId) -> Vec<Vec<u8>> {
        self.positions.get(scope, database).unwrap_or_default().0
    }

    /// Notes that a scan has advanced. `from` is empty at its start, and `to` at its end.
    pub(crate) fn advance(&self, id @ (scope, database, _): CursorId, from: &[u8], to: &[u8]) {
        let others = self.positions(id).into_iter().filter(|key| key != from);
        let own = (1..=KEY_BYTES_MAX).contains(&to.len()).then(|| to.to_vec());
        self.positions.remember(scope, database, Positions(own.into_iter().chain(others).take(SCANS_MAX).collect()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cursor_fits_a_double_and_is_not_zero() {
        for key in ["", "a", "user:1"] {
            assert!((1..1 << BITS).contains(&leading_to(key.as_bytes())));
        }
    }
}
