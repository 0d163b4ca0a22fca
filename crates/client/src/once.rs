//! Idempotency keys, which make it safe to send a write again.
//!
//! An old release ignores the key, so the client first asks for the cluster's feature level. A level never falls, so the
//! answer is cached.

use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use api::account;
use tokio::sync::Mutex;
use tokio::time::Instant;

/// How long to wait before asking again a cluster whose feature level was too low.
const ASK_AGAIN: Duration = Duration::from_secs(30);

/// The cluster's feature level, and the generator of this client's idempotency keys.
pub(crate) struct Once {
    /// The cluster's known feature level; 0 until a node has reported it.
    level: AtomicU64,
    asked: Mutex<Option<Instant>>,
    /// The random prefix of all idempotency keys of this client.
    prefix: [u64; 2],
    count: AtomicU64,
}

impl Default for Once {
    fn default() -> Self {
        // A hasher's seed is the only source of randomness in std.
        let random = || RandomState::new().hash_one(0_u8);
        Self { level: 0.into(), asked: Mutex::default(), prefix: [random(), random()], count: 0.into() }
    }
}

impl Once {
    /// Whether the cluster has this feature level. `ask` is called when that is not known.
    pub(crate) async fn has_level(&self, level: u32, ask: impl Future<Output = Option<account::Ping>>) -> bool {
        let knows = || self.level.load(Ordering::Relaxed) >= u64::from(level);
        if knows() {
            return true;
        }
        let mut asked = self.asked.lock().await;
        if !knows()
            && asked.is_none_or(|asked| asked.elapsed() >= ASK_AGAIN)
            && let Some(ping) = ask.await
        {
            self.level.store(ping.feature_level.into(), Ordering::Relaxed);
            *asked = Some(Instant::now());
        }
        knows()
    }

    /// Whether a node has told the cluster's feature level.
    pub(crate) fn is_level_known(&self) -> bool {
        self.level.load(Ordering::Relaxed) > 0
    }

    /// A new, unique idempotency key.
    pub(crate) fn name(&self) -> String {
        let [high, low] = self.prefix;
        format!("{high:016x}{low:016x}-{:x}", self.count.fetch_add(1, Ordering::Relaxed))
    }
}
