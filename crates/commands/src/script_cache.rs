//! The node's script cache, in which `EVALSHA` looks up a script by its SHA-1.

use std::sync::Arc;

use lua::Digest;
use quick_cache::{
    DefaultHashBuilder, OptionsBuilder, Weighter,
    sync::{Cache, DefaultLifecycle},
};
use state::ids::ScopeId;

/// The capacity of the cache, in bytes. Scripts that have not been used recently are evicted first.
const BYTES_MAX: u64 = 32 << 20;
/// The number of separately locked shards. It is small, so that each shard holds many scripts of the maximum length.
const SHARDS: usize = 4;
/// The estimated memory of a cache entry besides the script's text, in bytes.
const OVERHEAD_BYTES: usize = 128;

/// The cached scripts, by scope and SHA-1. A tenant can find only its own scripts.
pub(crate) struct ScriptCache(Cache<(ScopeId, Digest), Arc<[u8]>, ByBytes>);

impl Default for ScriptCache {
    fn default() -> Self {
        let options = OptionsBuilder::new()
            .shards(SHARDS)
            .weight_capacity(BYTES_MAX)
            .estimated_items_capacity(8_192)
            .build()
            .expect("all that it needs is set");
        let hashes = DefaultHashBuilder::default();
        Self(Cache::with_options(options, ByBytes, hashes, DefaultLifecycle::default()))
    }
}

impl ScriptCache {
    pub(crate) fn get(&self, scope: ScopeId, digest: Digest) -> Option<Arc<[u8]>> {
        self.0.get(&(scope, digest))
    }

    pub(crate) fn remember(&self, scope: ScopeId, digest: Digest, text: &[u8]) {
        if self.0.get(&(scope, digest)).is_none() {
            self.0.insert((scope, digest), text.into());
        }
    }

    /// Removes all scripts of one tenant.
    pub(crate) fn forget(&self, scope: ScopeId) {
        self.0.retain(|(owner, _), _| *owner != scope);
    }
}

#[derive(Clone)]
struct ByBytes;

impl Weighter<(ScopeId, Digest), Arc<[u8]>> for ByBytes {
    fn weight(&self, _: &(ScopeId, Digest), text: &Arc<[u8]>) -> u64 {
        (text.len() + OVERHEAD_BYTES) as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cache_is_bounded_in_bytes() {
        let (scripts, text) = (ScriptCache::default(), vec![0; 256 * 1024]);
        let digests: Vec<_> = (0..400_u32).map(|n| Digest::of(&n.to_le_bytes())).collect();
        digests.iter().for_each(|digest| scripts.remember(ScopeId::ROOT, *digest, &text));
        let kept: usize =
            digests.iter().filter_map(|digest| scripts.get(ScopeId::ROOT, *digest)).map(|text| text.len()).sum();
        assert!((BYTES_MAX / 2..=BYTES_MAX).contains(&(kept as u64)), "{kept}");
    }
}
