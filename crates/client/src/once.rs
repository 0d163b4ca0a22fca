//! Idempotency keys, which make it safe to send a write again.

use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::{AtomicU64, Ordering};

/// The generator of this client's idempotency keys.
pub(crate) struct Once {
    /// The random prefix of all its keys.
    prefix: [u64; 2],
    count: AtomicU64,
}

impl Default for Once {
    fn default() -> Self {
        // A hasher's seed is the only source of randomness in std.
        let random = || RandomState::new().hash_one(0_u8);
        Self { prefix: [random(), random()], count: 0.into() }
    }
}

impl Once {
    /// A new, unique idempotency key.
    pub(crate) fn name(&self) -> String {
        let [high, low] = self.prefix;
        format!("{high:016x}{low:016x}-{:x}", self.count.fetch_add(1, Ordering::Relaxed))
    }
}
