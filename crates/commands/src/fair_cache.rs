//! A cache that the tenants of a node share, for their scripts, their libraries and their scans' cursors.
//!
//! A full cache evicts from the tenant that holds the most. So an application that builds a new script for each request, or that
//! abandons its scans, loses only its own entries.

use std::{
    collections::{BTreeMap, HashMap, VecDeque},
    hash::Hash,
    mem,
};

use parking_lot::Mutex;
use state::ids::ScopeId;

/// The estimated memory of an entry besides its value, in bytes.
const OVERHEAD_BYTES: usize = 128;

/// A value that knows its memory.
pub(crate) trait Weighed {
    fn bytes(&self) -> usize;
}

impl<T: AsRef<[u8]>> Weighed for T {
    fn bytes(&self) -> usize {
        self.as_ref().len()
    }
}

/// Values by scope and key. A tenant can find only its own.
pub(crate) struct FairCache<K, V> {
    bytes_max: usize,
    tenant_bytes_max: usize,
    tenants: Mutex<Tenants<K, V>>,
}

struct Tenants<K, V> {
    entries: BTreeMap<ScopeId, Entries<K, V>>,
    bytes: usize,
}

/// One tenant's entries.
struct Entries<K, V> {
    /// Each value, and whether it was used since it entered the queue.
    values: HashMap<K, (V, bool)>,
    queue: VecDeque<K>,
    bytes: usize,
}

impl<K: Copy + Eq + Hash, V: Clone + Weighed> FairCache<K, V> {
    pub(crate) fn new(bytes_max: usize, tenant_bytes_max: usize) -> Self {
        Self { bytes_max, tenant_bytes_max, tenants: Mutex::new(Tenants { entries: BTreeMap::new(), bytes: 0 }) }
    }

    pub(crate) fn get(&self, scope: ScopeId, key: K) -> Option<V> {
        let mut tenants = self.tenants.lock();
        let (value, was_used) = tenants.entries.get_mut(&scope)?.values.get_mut(&key)?;
        *was_used = true;
        Some(value.clone())
    }

    pub(crate) fn remember(&self, scope: ScopeId, key: K, value: V) {
        let Tenants { entries, bytes } = &mut *self.tenants.lock();
        let own = entries.entry(scope).or_insert(Entries { values: HashMap::new(), queue: VecDeque::new(), bytes: 0 });
        *bytes -= own.bytes;
        own.bytes += entry_bytes(&value);
        match own.values.insert(key, (value, true)) {
            Some((old, _)) => own.bytes -= entry_bytes(&old),
            None => own.queue.push_back(key),
        }
        own.shrink_to(self.tenant_bytes_max);
        *bytes += own.bytes;
        while let Some(excess @ 1..) = bytes.checked_sub(self.bytes_max)
            && let Some(largest) = entries.values_mut().max_by_key(|it| it.bytes)
        {
            *bytes -= largest.bytes;
            largest.shrink_to(largest.bytes.saturating_sub(excess));
            *bytes += largest.bytes;
        }
    }

    /// Removes all entries of one tenant.
    pub(crate) fn forget(&self, scope: ScopeId) {
        let mut tenants = self.tenants.lock();
        let forgotten = tenants.entries.remove(&scope);
        tenants.bytes -= forgotten.as_ref().map_or(0, |entries| entries.bytes);
        // They are freed without the lock.
        drop(tenants);
    }
}

impl<K: Eq + Hash, V: Weighed> Entries<K, V> {
    /// Evicts the oldest entries. One that was used gets a second chance.
    fn shrink_to(&mut self, bytes_max: usize) {
        while self.bytes > bytes_max
            && let Some(key) = self.queue.pop_front()
        {
            let (value, was_used) = self.values.get_mut(&key).expect("each entry is queued once");
            if mem::take(was_used) {
                self.queue.push_back(key);
            } else {
                self.bytes -= entry_bytes(value);
                self.values.remove(&key);
            }
        }
        if self.queue.capacity() > 4 * self.queue.len() {
            self.queue.shrink_to_fit();
            self.values.shrink_to_fit();
        }
    }
}

fn entry_bytes(value: &impl Weighed) -> usize {
    OVERHEAD_BYTES + value.bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_of_entries_evicts_only_its_tenants_unused_ones() {
        let (cache, text) = (FairCache::new(32 << 20, 32 << 20), vec![0; 256 * 1024]);
        let (quiet, careless) = (ScopeId::ROOT, ScopeId(uuid::Uuid::max()));
        cache.remember(quiet, 0, &text);
        for number in 0..=u8::MAX {
            cache.remember(careless, number, &text);
            assert!(cache.get(careless, number.min(9)).is_some());
        }
        let kept = (0..=u8::MAX).filter(|number| cache.get(careless, *number).is_some()).count();
        assert_eq!(kept, 126);
        cache.forget(careless);
        assert!(cache.get(careless, 9).is_none());
        assert!(cache.get(quiet, 0).is_some() && cache.get(quiet, 9).is_none());
    }
}
