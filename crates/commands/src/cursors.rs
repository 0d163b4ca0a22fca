//! `SCAN` cursors, which are valid on any connection and any node.
//!
//! A cursor is the hash of the next key. The node that issued it caches the key after which the scan resumes, and so
//! continues at once. Any other node searches for the key with that hash. A long search takes several `SCAN` calls,
//! each of which returns the same cursor and no keys. If the key has been deleted, the scan restarts: it may return
//! keys twice, but misses none.

use std::{
    collections::{HashMap, VecDeque},
    sync::{Mutex, PoisonError},
};

use state::ids::{Keyspace, ScopeId};
use xxhash_rust::xxh3::xxh3_64;

/// The width of a cursor. Some clients store cursors in a double, which holds 53 bits exactly.
const BITS: u32 = 53;
/// The maximum number of cursors that a node caches.
const REMEMBERED_MAX: usize = 8_192;
/// A cursor is not cached if its key is longer than this, in bytes.
const KEY_BYTES_MAX: usize = 1_024;

/// The cursor for a scan that continues at `key`. It is never 0, which marks the start and the end of a scan.
pub(crate) fn leading_to(key: &[u8]) -> u64 {
    (xxh3_64(key) >> (u64::BITS - BITS)).max(1)
}

/// The key of the cursor cache: scope, store and cursor. Two tenants may hold the same cursor number, and must not see
/// or change each other's position.
pub(crate) type CursorId = (ScopeId, Keyspace, u64);

/// The cached position of a cursor.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Resume {
    /// The scan continues after this key, which precedes the key that the cursor was made from.
    Scan(Vec<u8>),
    /// The search for the key with the cursor's hash is unfinished, and continues after this key.
    Search(Vec<u8>),
}

/// The node's cache of recent cursors.
#[derive(Default)]
pub(crate) struct Cursors(Mutex<Remembered>);

#[derive(Default)]
struct Remembered {
    keys: HashMap<CursorId, Resume>,
    /// The cursors in insertion order. The oldest is evicted first.
    order: VecDeque<CursorId>,
}

impl Cursors {
    /// Caches the position of a cursor. Returns false if the key is too long to be cached.
    pub(crate) fn remember(&self, id: CursorId, resume: Resume) -> bool {
        let (Resume::Scan(key) | Resume::Search(key)) = &resume;
        if key.len() > KEY_BYTES_MAX {
            return false;
        }
        let mut remembered = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if remembered.keys.insert(id, resume).is_none() {
            remembered.order.push_back(id);
        }
        if remembered.order.len() > REMEMBERED_MAX
            && let Some(oldest) = remembered.order.pop_front()
        {
            remembered.keys.remove(&oldest);
        }
        true
    }

    /// Returns the cached position of a cursor.
    pub(crate) fn find(&self, id: CursorId) -> Option<Resume> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).keys.get(&id).cloned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_cursors_are_forgotten() {
        let cursors = Cursors::default();
        let id = |cursor| (ScopeId::ROOT, Keyspace::Values, cursor);
        for cursor in 0..=REMEMBERED_MAX as u64 {
            cursors.remember(id(cursor), Resume::Scan(b"k".to_vec()));
        }
        assert_eq!(cursors.find(id(0)), None);
        assert_eq!(cursors.find(id(1)), Some(Resume::Scan(b"k".to_vec())));
    }

    #[test]
    fn a_cursor_fits_a_double_and_is_not_zero() {
        for key in ["", "a", "user:1"] {
            assert!((1..1 << BITS).contains(&leading_to(key.as_bytes())));
        }
    }
}
