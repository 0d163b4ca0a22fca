//! The cursors of `SCAN`: numbers that lead back into the middle of the keys, on any connection and any node.
//!
//! A cursor is the hash of the next key. The node that gave it remembers behind which key to go on, so it finds the place
//! at once. Any other node searches the keys for the one with that hash. A long search takes several calls, each of which
//! returns the same cursor and no keys. If the key is gone, the scan begins anew: it may return keys twice, but leaves out none.

use std::{
    collections::{HashMap, VecDeque},
    sync::{Mutex, PoisonError},
};

use state::ids::{Keyspace, ScopeId};
use xxhash_rust::xxh3::xxh3_64;

/// Some clients keep a cursor in a floating-point number.
const BITS: u32 = 53;
/// Cursors that the node remembers.
const REMEMBERED_MAX: usize = 8_192;
/// Bytes of a key above which it is not remembered.
const KEY_BYTES_MAX: usize = 1_024;

/// The cursor that leads to this key. It is never 0, which stands for the beginning and the end.
pub(super) fn leading_to(key: &[u8]) -> u64 {
    (xxh3_64(key) >> (u64::BITS - BITS)).max(1)
}

/// A cursor is good for the store of the tenant that it was given to. Others may have one of the same number, and must not
/// learn or disturb how far its scan has come.
pub(super) type Place = (ScopeId, Keyspace, u64);

/// What a cursor continues, and after which key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Resume {
    /// The scan. The key is less than the one that the cursor leads to.
    Scan(Vec<u8>),
    /// The search for the key that the cursor leads to.
    Search(Vec<u8>),
}

/// What the node remembers of the latest cursors.
#[derive(Default)]
pub(super) struct Cursors(Mutex<Remembered>);

#[derive(Default)]
struct Remembered {
    keys: HashMap<Place, Resume>,
    /// The oldest first.
    order: VecDeque<Place>,
}

impl Cursors {
    /// Remembers where the cursor continues. Returns false if the key is too long for that.
    pub(super) fn remember(&self, place: Place, resume: Resume) -> bool {
        let (Resume::Scan(key) | Resume::Search(key)) = &resume;
        if key.len() > KEY_BYTES_MAX {
            return false;
        }
        let mut remembered = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if remembered.keys.insert(place, resume).is_none() {
            remembered.order.push_back(place);
        }
        if remembered.order.len() > REMEMBERED_MAX
            && let Some(oldest) = remembered.order.pop_front()
        {
            remembered.keys.remove(&oldest);
        }
        true
    }

    /// Where the cursor continues.
    pub(super) fn find(&self, place: Place) -> Option<Resume> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).keys.get(&place).cloned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_cursors_are_forgotten() {
        let cursors = Cursors::default();
        let place = |cursor| (ScopeId::ROOT, Keyspace::Values, cursor);
        for cursor in 0..=REMEMBERED_MAX as u64 {
            cursors.remember(place(cursor), Resume::Scan(b"k".to_vec()));
        }
        assert_eq!(cursors.find(place(0)), None);
        assert_eq!(cursors.find(place(1)), Some(Resume::Scan(b"k".to_vec())));
    }

    #[test]
    fn a_cursor_fits_a_double_and_is_not_zero() {
        for key in ["", "a", "user:1"] {
            assert!((1..1 << BITS).contains(&leading_to(key.as_bytes())));
        }
    }
}
