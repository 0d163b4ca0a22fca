//! Reports reads of the Cache to the log, for scopes that allow eviction, until the cluster has feature level 11.
//!
//! Reads do not go through the log, but all replicas must evict the same keys. So each node collects the keys that it has read, and
//! periodically submits them in a command that raises their access counts.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    time::Duration,
};

use parking_lot::Mutex;
use state::{
    command::{Accessed, Command},
    ids::ScopeId,
    kv::Key,
};
use tokio::{
    sync::Notify,
    time::{Instant, sleep},
};

use super::Service;

/// How long reads are collected for one report.
const PAUSE: Duration = Duration::from_millis(20);
/// The most keys of one scope in a report. Further keys are dropped: a popular key is read again soon.
const KEYS_MAX: usize = 4_096;
/// Many scopes get equal parts of this number instead.
const SHARED_KEYS_MAX: usize = 1 << 20;
/// Longer keys are not reported, so that a few long keys cannot fill the log.
const KEY_BYTES_MAX: usize = 1_024;
/// The timeout of one command.
const WAIT_MAX: Duration = Duration::from_secs(1);

/// The keys that were read since the last report.
#[derive(Default)]
pub(crate) struct AccessedKeys {
    scopes: Mutex<BTreeMap<ScopeId, BTreeSet<Key>>>,
    /// Wakes the reporting task.
    added: Notify,
}

impl AccessedKeys {
    /// Adds a read to the next report.
    pub(crate) fn add(&self, scope: ScopeId, key: &Key) {
        if key.as_bytes().len() > KEY_BYTES_MAX {
            return;
        }
        let mut scopes = self.scopes.lock();
        let keys_max = KEYS_MAX.min(SHARED_KEYS_MAX / (scopes.len() + 1));
        let keys = scopes.entry(scope).or_default();
        if keys.len() < keys_max && !keys.contains(key) {
            keys.insert(key.clone());
            self.added.notify_one();
        }
    }
}

impl Service {
    /// Reports the recorded reads to the log. Never returns.
    pub async fn report_accesses(&self) {
        loop {
            self.accessed.added.notified().await;
            sleep(PAUSE).await;
            let Some(cache) = self.cache() else { continue };
            let reader = cache.group.local();
            let scopes = mem::take(&mut *self.accessed.scopes.lock());
            for (scope, keys) in scopes {
                // Skip keys that are gone or have the highest access count already.
                let counts = |key: &Key| reader.would_count_access(scope, key).unwrap_or(false);
                let keys: Vec<Key> = keys.into_iter().filter(counts).collect();
                if !keys.is_empty() {
                    let accessed = Command::Accessed(Accessed { scope, keys });
                    // A lost report is harmless: a popular key is read and reported again.
                    drop(cache.group.submit(accessed, Instant::now() + WAIT_MAX).await);
                }
            }
        }
    }
}
