//! Names for writes, so that they can be sent again.
//!
//! A cluster that remembers requests carries out a write once, however often it comes under the same name. An older one would
//! not look at the name. So the cluster is asked first what it can do; what it has learned it does not forget.

use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use api::account;
use tokio::sync::Mutex;
use tokio::time::Instant;

/// How long a cluster that cannot do something is not asked again.
const ASK_AGAIN: Duration = Duration::from_secs(30);

/// What the cluster can do, and the names that this client gives.
pub(crate) struct Once {
    /// The feature level that the cluster was found to have; 0 as long as nobody asked.
    level: AtomicU64,
    asked: Mutex<Option<Instant>>,
    /// What all names of this client begin with.
    prefix: [u64; 2],
    count: AtomicU64,
}

impl Default for Once {
    fn default() -> Self {
        // A hasher's seed is the randomness that std has.
        let random = || RandomState::new().hash_one(0_u8);
        Self {
            level: AtomicU64::default(),
            asked: Mutex::default(),
            prefix: [random(), random()],
            count: AtomicU64::default(),
        }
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

    /// A name that no other request has.
    pub(crate) fn name(&self) -> String {
        let [high, low] = self.prefix;
        format!("{high:016x}{low:016x}-{:x}", self.count.fetch_add(1, Ordering::Relaxed))
    }
}
