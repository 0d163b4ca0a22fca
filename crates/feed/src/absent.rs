//! Notices when an absent key is created. The state keeps no trace of a key that is created and deleted again.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
};

use parking_lot::Mutex;
use state::{
    changes::{Change, Effect, Removal},
    ids::ScopeId,
    kv::Key,
};

use crate::Feed;

/// The absent keys that readers on this node follow. Each has a flag, which its readers share.
#[derive(Default)]
pub(crate) struct AbsentKeys {
    scopes: Mutex<BTreeMap<ScopeId, BTreeMap<Key, Arc<AtomicBool>>>>,
    /// Whether `scopes` has an entry.
    is_any: AtomicBool,
}

impl AbsentKeys {
    pub(crate) fn is_any(&self) -> bool {
        self.is_any.load(SeqCst)
    }

    pub(crate) fn has_scope(&self, scope: ScopeId) -> bool {
        self.scopes.lock().contains_key(&scope)
    }

    /// Raises the flags of the keys that these changes have touched.
    pub(crate) fn note(&self, changes: &[(ScopeId, Change)]) {
        if !self.is_any() {
            return;
        }
        let mut scopes = self.scopes.lock();
        // A key that had expired was absent before its removal.
        let is_news = |change: &Change| !matches!(change.effect, Effect::Delete(Removal::Expired | Removal::Evicted));
        for (scope, change) in changes.iter().filter(|(_, change)| is_news(change)) {
            if let Some(flag) = scopes.get_mut(scope).and_then(|keys| keys.remove(&change.key)) {
                flag.store(true, SeqCst);
            }
        }
        scopes.retain(|_, keys| !keys.is_empty());
        self.is_any.store(!scopes.is_empty(), SeqCst);
    }

    /// Raises all flags, because changes were skipped.
    pub(crate) fn miss(&self) {
        let mut scopes = self.scopes.lock();
        std::mem::take(&mut *scopes).values().flat_map(BTreeMap::values).for_each(|flag| flag.store(true, SeqCst));
        self.is_any.store(false, SeqCst);
    }
}

/// A key that was absent. Its scope's changes are recorded until it appears, or until this is dropped.
pub struct AbsentKey {
    feed: Arc<Feed>,
    scope: ScopeId,
    key: Key,
    /// `None` only during the drop.
    flag: Option<Arc<AtomicBool>>,
}

impl AbsentKey {
    /// Follows the key through all transactions that begin from now on.
    pub fn follow(feed: Arc<Feed>, scope: ScopeId, key: Key) -> Self {
        let (scope, mut scopes) = (scope.owner(), feed.absent.scopes.lock());
        let flag = Some(scopes.entry(scope).or_default().entry(key.clone()).or_default().clone());
        feed.absent.is_any.store(true, SeqCst);
        drop(scopes);
        Self { feed, scope, key, flag }
    }

    /// Whether the key may have existed since, as far as `feed` has been applied. It may if that is another feed by now.
    pub fn has_appeared(&self, feed: &Arc<Feed>) -> bool {
        !Arc::ptr_eq(&self.feed, feed) || self.flag.as_ref().is_some_and(|flag| flag.load(SeqCst))
    }
}

impl Drop for AbsentKey {
    fn drop(&mut self) {
        let mut scopes = self.feed.absent.scopes.lock();
        // Under the lock, the count of the flag's readers is exact.
        self.flag = None;
        let Some(keys) = scopes.get_mut(&self.scope) else { return };
        if keys.get(&self.key).is_some_and(|flag| Arc::strong_count(flag) == 1) {
            keys.remove(&self.key);
        }
        if keys.is_empty() {
            scopes.remove(&self.scope);
            self.feed.absent.is_any.store(!scopes.is_empty(), SeqCst);
        }
    }
}
