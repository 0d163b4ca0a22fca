//! Which keys of the Cache were read, of scopes that make room.
//!
//! Every node answers reads by itself, and the log does not see them. But all replicas must remove the same keys. So each node
//! notes the keys that it has read, and now and then tells the log those that count.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    sync::Mutex,
    time::Duration,
};

use state::{
    command::{Command, Sighted},
    ids::ScopeId,
    kv::Key,
};
use tokio::{
    sync::Notify,
    time::{Instant, sleep},
};

use super::Service;

/// How long sightings are gathered before the log is told.
const PAUSE: Duration = Duration::from_millis(20);
/// Keys of a scope that are noted between two times. Which ones does not matter: those that are read often come again.
const KEYS_MAX: usize = 4_096;
/// Scopes that are noted between two times.
const SCOPES_MAX: usize = 1_024;
/// Bytes of a key above which it is not noted, so that few long keys do not fill the log.
const KEY_BYTES_MAX: usize = 1_024;
/// How long the log may take to be told.
const WAIT_MAX: Duration = Duration::from_secs(1);

/// Keys that were read since the log was last told.
#[derive(Default)]
pub(crate) struct Sightings {
    scopes: Mutex<BTreeMap<ScopeId, BTreeSet<Key>>>,
    /// There are some.
    come: Notify,
}

impl Sightings {
    /// Notes that a key was read.
    pub(crate) fn note(&self, scope: ScopeId, key: &Key) {
        if key.as_bytes().len() > KEY_BYTES_MAX {
            return;
        }
        let mut scopes = self.scopes.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
        if scopes.len() >= SCOPES_MAX && !scopes.contains_key(&scope) {
            return;
        }
        let keys = scopes.entry(scope).or_default();
        if keys.len() < KEYS_MAX && !keys.contains(key) {
            keys.insert(key.clone());
            self.come.notify_one();
        }
    }

    fn take(&self) -> BTreeMap<ScopeId, BTreeSet<Key>> {
        mem::take(&mut *self.scopes.lock().unwrap_or_else(std::sync::PoisonError::into_inner))
    }
}

impl Service {
    /// Notes that a key of the Cache was read, whose scope makes room.
    pub fn note_sighting(&self, scope: ScopeId, key: &Key) {
        self.sightings.note(scope, key);
    }

    /// Tells the log of the keys that were read, for as long as the task lives.
    pub async fn tell_sightings(&self) {
        loop {
            self.sightings.come.notified().await;
            sleep(PAUSE).await;
            let Some(cache) = self.cache() else { continue };
            let reader = cache.group.local();
            for (scope, keys) in self.sightings.take() {
                // A key that has as many sightings as count needs no more.
                let counts = |key: &Key| reader.would_count_access(scope, key).unwrap_or(false);
                let keys: Vec<Key> = keys.into_iter().filter(counts).collect();
                if !keys.is_empty() {
                    let sighted = Command::Sighted(Sighted { scope, keys });
                    // What is lost is seen again.
                    drop(cache.group.submit(sighted, Instant::now() + WAIT_MAX).await);
                }
            }
        }
    }
}
