//! The state's hash after each recent entry, so that members can be compared at the same index.

use std::collections::VecDeque;

use parking_lot::Mutex;
use state::hash::StateHash;

/// The number of entries whose hash is kept.
const HASHES_MAX: usize = 4_096;

/// Hashes by index, in order.
#[derive(Default)]
pub(crate) struct RecentHashes(Mutex<VecDeque<(u64, StateHash)>>);

impl RecentHashes {
    /// Adds the hashes of newly applied entries, and drops the oldest.
    pub(super) fn extend(&self, applied: impl Iterator<Item = (u64, StateHash)>) {
        let mut hashes = self.0.lock();
        hashes.extend(applied);
        let surplus = hashes.len().saturating_sub(HASHES_MAX);
        hashes.drain(..surplus);
    }

    /// Returns the hash after the entry at `index`, if it is still kept.
    pub(crate) fn at(&self, index: u64) -> Option<StateHash> {
        let hashes = self.0.lock();
        let at = hashes.binary_search_by_key(&index, |(index, _)| *index).ok()?;
        Some(hashes[at].1)
    }

    /// Drops all hashes, because a snapshot replaces the state.
    pub(super) fn clear(&self) {
        self.0.lock().clear();
    }
}
