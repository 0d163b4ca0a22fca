//! How far a write may exceed its quota, so that a full queue can still be worked off.
//!
//! A consumer may pop a job, and record it in a separate command, perhaps on another connection. A refusal would lose the job. So each
//! pop leaves a *credit* of its size and a margin, for a few seconds:
//!
//! | a commit that | may exceed the quota by |
//! | --- | --- |
//! | only delivers or removes members | the whole [grace](grace_bytes) |
//! | adds to a list or a stream | nothing, because it is a producer's |
//! | adds about a credit's size to a hash or a set | the whole grace. It spends that credit if it needed it |
//! | does anything else | the sum of the credits, up to half of the grace |
//!
//! So other writes can neither spend a consumer's credit nor fill the grace. A write to a single key spends a credit only for its
//! like, and never for a transaction that records a job together with its index.
//! The node that commits a pop keeps its credit in memory.
//! A follower also keeps those of its clients' blocking pops, which a new leader would not know.

use std::{
    collections::VecDeque,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::Duration,
};

use parking_lot::{Mutex, MutexGuard};
use state::{bounds::grace_bytes, ids::Store, usage::Purpose};
use tokio::time::Instant;

const CREDIT_TIME: Duration = Duration::from_secs(5);
/// What the record of a job may take beyond the job.
const MARGIN_BYTES: u64 = 1024;
/// The most credits of a scope. A further one replaces the oldest.
const CREDITS_MAX: usize = 256;

#[derive(Debug)]
struct Credit {
    store: Store,
    popped_bytes: u64,
    /// The term in which the pop was committed.
    term: u64,
    until: Instant,
    /// Whether a write to a single key has used it.
    is_used: bool,
}

impl Credit {
    fn covers(&self, store: Store, purpose: Purpose) -> bool {
        let sizes = self.popped_bytes / 2..=self.popped_bytes + MARGIN_BYTES;
        self.store == store
            && matches!(purpose, Purpose::Record { bytes, is_single } if sizes.contains(&bytes) && !(is_single && self.is_used))
    }
}

/// The credits of one scope, oldest first.
#[derive(Debug, Default)]
pub(crate) struct Credits {
    all: Mutex<VecDeque<Credit>>,
    /// Spares the writes of a scope without pops the lock and the clock.
    has_any: AtomicBool,
}

impl Credits {
    /// Those that have not expired, if there are any.
    fn current(&self) -> Option<MutexGuard<'_, VecDeque<Credit>>> {
        let (mut all, now) = self.has_any.load(Relaxed).then(|| (self.all.lock(), Instant::now()))?;
        while all.pop_front_if(|credit| credit.until <= now).is_some() {}
        if all.is_empty() {
            *all = VecDeque::new();
            self.has_any.store(false, Relaxed);
            return None;
        }
        Some(all)
    }

    /// Whether a credit of the store is from before this term.
    pub(crate) fn has_older(&self, store: Store, term: impl Fn() -> u64) -> bool {
        self.current()
            .is_some_and(|all| all.iter().find(|it| it.store == store).is_some_and(|oldest| oldest.term < term()))
    }

    /// The bytes by which a commit may exceed a quota.
    pub(crate) fn grace(&self, store: Store, purpose: Purpose, quota_bytes: u64) -> u64 {
        let whole_bytes = grace_bytes(quota_bytes);
        match purpose {
            Purpose::Take => whole_bytes,
            Purpose::Produce => 0,
            Purpose::Record { .. } | Purpose::Other => self.current().map_or(0, |all| {
                if all.iter().any(|credit| credit.covers(store, purpose)) {
                    return whole_bytes;
                }
                let of_store = all.iter().filter(|credit| credit.store == store && !credit.is_used);
                of_store.map(|credit| credit.popped_bytes + MARGIN_BYTES).sum::<u64>().min(whole_bytes / 2)
            }),
        }
    }

    /// Spends a credit for a commit that has succeeded, if that `is_over` the quota. An attempt that fails spends nothing.
    pub(crate) fn spend(&self, store: Store, purpose: Purpose, is_over: impl FnOnce() -> bool) {
        let Purpose::Record { is_single, .. } = purpose else { return };
        let Some(mut all) = self.current().filter(|_| is_over()) else { return };
        // The smallest credit that covers it leaves the larger ones to larger records.
        let covering = all.iter().enumerate().filter(|(_, credit)| credit.covers(store, purpose));
        match covering.min_by_key(|(_, credit)| credit.popped_bytes) {
            Some((at, _)) if is_single => all[at].is_used = true,
            Some((at, _)) => _ = all.remove(at),
            None => {}
        }
    }

    /// Adds the credits of committed pops.
    pub(crate) fn add(&self, store: Store, popped_bytes: &[u64], term: u64) {
        let (until, mut all) = (Instant::now() + CREDIT_TIME, self.all.lock());
        all.extend(popped_bytes.iter().map(|&popped_bytes| Credit {
            store,
            popped_bytes,
            term,
            until,
            is_used: false,
        }));
        let surplus = all.len().saturating_sub(CREDITS_MAX);
        all.drain(..surplus);
        self.has_any.store(true, Relaxed);
    }
}
