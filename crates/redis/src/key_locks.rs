//! Scripts on the same keys wait for each other.
//!
//! If many scripts change the same counter at once, all but one of them find it changed and run again. So those of one node
//! take turns. That is only for speed: what makes a script atomic is that what it has read is unchanged. Plain commands, and
//! scripts of other nodes, do not wait.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, PoisonError},
};

use state::ids::{Keyspace, ScopeId};
use tokio::sync::{Mutex as Turn, OwnedMutexGuard};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::session::database_number;

/// The locks that somebody holds or waits for, each under a hash of its key. Keys with the same hash share a lock.
#[derive(Default)]
pub(super) struct KeyLocks(Mutex<HashMap<u64, Arc<Turn<()>>>>);

impl KeyLocks {
    /// Waits until no other script holds one of these keys. Without keys, it is for the whole database.
    pub(super) async fn lock(&self, scope: ScopeId, database: Keyspace, keys: &[&[u8]]) -> Held<'_> {
        let seed = xxh3_64_with_seed(scope.0.as_bytes(), database_number(database).into());
        let mut hashes: Vec<u64> = keys.iter().map(|key| xxh3_64_with_seed(key, seed)).collect();
        if hashes.is_empty() {
            hashes.push(seed);
        }
        // In the same order everywhere, so that no two scripts wait for each other.
        hashes.sort_unstable();
        hashes.dedup();
        let mut held = Held { locks: self, turns: Vec::with_capacity(hashes.len()) };
        for hash in hashes {
            let turn = self.0.lock().unwrap_or_else(PoisonError::into_inner).entry(hash).or_default().clone();
            held.turns.push((hash, None));
            let guard = turn.lock_owned().await;
            if let Some((_, held)) = held.turns.last_mut() {
                *held = Some(guard);
            }
        }
        held
    }
}

/// Keys that a script holds. Others get them when this is dropped.
pub(super) struct Held<'a> {
    locks: &'a KeyLocks,
    turns: Vec<(u64, Option<OwnedMutexGuard<()>>)>,
}

impl Drop for Held<'_> {
    fn drop(&mut self) {
        let mut locks = self.locks.0.lock().unwrap_or_else(PoisonError::into_inner);
        for (hash, guard) in self.turns.drain(..) {
            drop(guard);
            if locks.get(&hash).is_some_and(|turn| Arc::strong_count(turn) == 1) {
                locks.remove(&hash);
            }
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[tokio::test]
    async fn only_scripts_on_the_same_keys_wait_and_no_lock_is_kept() {
        let locks = KeyLocks::default();
        let lock = |database, keys: &'static [&'static [u8]]| locks.lock(ScopeId::ROOT, database, keys);
        let first = lock(Keyspace::Values, &[b"a", b"b", b"a"]).await;
        assert!(lock(Keyspace::Values, &[b"c", b"b"]).now_or_never().is_none(), "it waits, and gives up");
        drop(lock(Keyspace::Values, &[b"c"]).now_or_never().unwrap());
        drop(lock(Keyspace::Cache, &[b"a"]).now_or_never().unwrap());
        drop(lock(Keyspace::Values, &[]).now_or_never().unwrap());
        drop(first);
        drop(lock(Keyspace::Values, &[b"c", b"b"]).now_or_never().unwrap());
        assert_eq!(locks.0.lock().unwrap().len(), 0);
    }
}
