//! The node's script cache, in which `EVALSHA` looks up a script by its SHA-1.
//!
//! A full cache evicts from the tenant that holds the most. So an application that builds a new script for each request loses
//! only its own.

use std::{
    collections::{HashMap, VecDeque},
    mem,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use lua::Digest;
use state::ids::ScopeId;

/// The capacity of the cache, in bytes.
const BYTES_MAX: usize = 32 << 20;
/// The estimated memory of a cache entry besides the script's text, in bytes.
const OVERHEAD_BYTES: usize = 128;

/// The cached scripts, by scope and SHA-1. A tenant can find only its own scripts.
#[derive(Default)]
pub(crate) struct ScriptCache(Mutex<HashMap<ScopeId, Scripts>>);

/// One tenant's scripts.
#[derive(Default)]
struct Scripts {
    /// Each text, and whether it was used since it entered the queue.
    texts: HashMap<Digest, (Arc<[u8]>, bool)>,
    queue: VecDeque<Digest>,
    bytes: usize,
}

impl ScriptCache {
    pub(crate) fn get(&self, scope: ScopeId, digest: Digest) -> Option<Arc<[u8]>> {
        let mut tenants = self.lock();
        let (text, was_used) = tenants.get_mut(&scope)?.texts.get_mut(&digest)?;
        *was_used = true;
        Some(text.clone())
    }

    pub(crate) fn remember(&self, scope: ScopeId, digest: Digest, text: &[u8]) {
        let (bytes, text, mut tenants) = (OVERHEAD_BYTES + text.len(), text.into(), self.lock());
        let own = tenants.entry(scope).or_default();
        if own.texts.insert(digest, (text, true)).is_none() {
            own.queue.push_back(digest);
            own.bytes += bytes;
        }
        while let Some(excess @ 1..) =
            tenants.values().map(|scripts| scripts.bytes).sum::<usize>().checked_sub(BYTES_MAX)
            && let Some(largest) = tenants.values_mut().max_by_key(|scripts| scripts.bytes)
        {
            largest.shrink_to(largest.bytes.saturating_sub(excess));
        }
    }

    /// Removes all scripts of one tenant.
    pub(crate) fn forget(&self, scope: ScopeId) {
        let _freed_without_the_lock = self.lock().remove(&scope);
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<ScopeId, Scripts>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Scripts {
    /// Evicts the oldest scripts. One that was used gets a second chance.
    fn shrink_to(&mut self, bytes_max: usize) {
        while self.bytes > bytes_max
            && let Some(digest) = self.queue.pop_front()
        {
            let (text, was_used) = self.texts.get_mut(&digest).expect("each text is queued once");
            if mem::take(was_used) {
                self.queue.push_back(digest);
            } else {
                self.bytes -= OVERHEAD_BYTES + text.len();
                self.texts.remove(&digest);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_of_scripts_evicts_only_its_tenants_unused_ones() {
        let (cache, text) = (ScriptCache::default(), vec![0; 256 * 1024]);
        let (quiet, careless, digest) = (ScopeId::ROOT, ScopeId(uuid::Uuid::max()), |number| Digest([number; 20]));
        cache.remember(quiet, digest(0), &text);
        for number in 0..=u8::MAX {
            cache.remember(careless, digest(number), &text);
            assert!(cache.get(careless, digest(number.min(9))).is_some());
        }
        let kept = (0..=u8::MAX).filter(|number| cache.get(careless, digest(*number)).is_some()).count();
        assert_eq!(kept, 126);
        cache.forget(careless);
        assert!(cache.get(careless, digest(9)).is_none());
        assert!(cache.get(quiet, digest(0)).is_some() && cache.get(quiet, digest(9)).is_none());
    }
}
