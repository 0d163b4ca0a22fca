//! Remembers the keys that this node's clients have lately sent to the executor.
//!
//! A plain write to such a key would race with a batch that reads it, and make that batch run again. So it joins the batch. A key that
//! is missed or mistaken costs only time.

use std::{
    hash::BuildHasher,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
};

use foldhash::quality::FixedState;
use service::admission::callers::KnownCaller;
use tokio::time::Instant;

const SLOTS: usize = 1 << 14;
/// A key stays busy for up to so many seconds.
const BUSY_S: u32 = 2;

/// The busy keys of all tenants.
pub struct BusyKeys {
    began: Instant,
    /// Each has the upper half of a key's hash, and the second at which the key stops being busy.
    slots: Box<[AtomicU64]>,
}

impl Default for BusyKeys {
    fn default() -> Self {
        Self { began: Instant::now(), slots: (0..SLOTS).map(|_| AtomicU64::new(0)).collect() }
    }
}

impl BusyKeys {
    /// Notes the keys of a command that goes to the executor.
    pub fn note<'k>(&self, caller: &KnownCaller, keys: impl Iterator<Item = &'k [u8]>, now: Instant) {
        let until_s = self.second(now) + BUSY_S;
        caller.meter.redis.has_busy_keys_until.store(until_s, Relaxed);
        // A command with very many keys must not push out those of all others.
        for key in keys.take(32) {
            let (slot, tag) = self.slot(caller, key);
            slot.store(tag << 32 | u64::from(until_s), Relaxed);
        }
    }

    /// Whether one of the keys is busy.
    #[inline]
    pub fn has_any<'k>(&self, caller: &KnownCaller, mut keys: impl Iterator<Item = &'k [u8]>, now: Instant) -> bool {
        let until_s @ 1.. = caller.meter.redis.has_busy_keys_until.load(Relaxed) else { return false };
        let now_s = self.second(now);
        now_s < until_s
            && keys.any(|key| {
                let (slot, tag) = self.slot(caller, key);
                let noted = slot.load(Relaxed);
                noted >> 32 == tag && now_s < noted as u32
            })
    }

    fn second(&self, now: Instant) -> u32 {
        (now - self.began).as_secs() as u32
    }

    fn slot(&self, caller: &KnownCaller, key: &[u8]) -> (&AtomicU64, u64) {
        let hash = FixedState::default().hash_one((caller.scope().0.as_u128(), key));
        (&self.slots[hash as usize % SLOTS], hash >> 32)
    }
}
