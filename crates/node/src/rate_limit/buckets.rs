//! The token buckets of a node, one for each scope.

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use parking_lot::Mutex;
use state::ids::ScopeId;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

use super::{
    Share,
    bucket::{Bucket, Source},
};

/// The buckets of a node. Looking up a bucket takes a lock, so callers should keep the result.
#[derive(Debug)]
pub struct Buckets {
    source: Arc<Source>,
    by_scope: Mutex<ByScope>,
}

#[derive(Debug)]
struct ByScope {
    /// The initial state for the bucket of a new scope. No request takes tokens from it.
    template: Bucket,
    buckets: HashMap<ScopeId, Arc<Bucket>>,
}

impl Buckets {
    /// The buckets of a node that has no peers: each scope has its whole limit.
    pub(crate) fn alone() -> Self {
        let source = Arc::new(Source { valid_until_ns: AtomicU64::new(u64::MAX), notifier: None });
        Self::new(source, Share::WHOLE, true)
    }

    /// The buckets of a node in a cluster, which start without a share. The receiver gets each scope whose bucket is
    /// used while untracked, or runs low.
    pub(crate) fn shared() -> (Self, UnboundedReceiver<ScopeId>) {
        // The channel is bounded in practice: a bucket notifies again only after the share task has handled it.
        let (notifier, notifications) = unbounded_channel();
        let source = Arc::new(Source { valid_until_ns: AtomicU64::new(0), notifier: Some(notifier) });
        (Self::new(source, Share::NONE, false), notifications)
    }

    fn new(source: Arc<Source>, share: Share, is_full: bool) -> Self {
        let template = Bucket::new(ScopeId::ROOT, source.clone(), share, is_full);
        Self { source, by_scope: Mutex::new(ByScope { template, buckets: HashMap::new() }) }
    }

    /// The scope's bucket.
    pub fn bucket(&self, scope: ScopeId) -> Arc<Bucket> {
        let ByScope { template, buckets } = &mut *self.by_scope.lock();
        buckets.entry(scope).or_insert_with(|| Arc::new(template.copy_for(scope))).clone()
    }

    /// Whether the node's shares are valid at `now_ns`.
    pub fn is_valid(&self, now_ns: u64) -> bool {
        now_ns < self.source.valid_until_ns.load(Ordering::Acquire)
    }

    /// Drops the buckets that are full and not referenced elsewhere.
    pub fn sweep(&self, now_ns: u64) {
        self.by_scope.lock().buckets.retain(|_, bucket| Arc::strong_count(bucket) > 1 || !bucket.is_full(now_ns));
    }

    /// Sets the time at which the node's shares expire.
    pub(super) fn extend(&self, valid_until_ns: u64) {
        self.source.valid_until_ns.store(valid_until_ns, Ordering::Release);
    }

    /// Sets the share of all present and future scopes, except those for which `has_own` returns true.
    pub(super) fn set_default(&self, now_ns: u64, share: Share, has_own: impl Fn(&ScopeId) -> bool) {
        let ByScope { template, buckets } = &mut *self.by_scope.lock();
        template.set_share(now_ns, share, 0);
        for (_, bucket) in buckets.iter().filter(|(scope, _)| !has_own(scope)) {
            bucket.set_share(now_ns, share, 0);
        }
    }
}
