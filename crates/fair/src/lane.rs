//! The tasks of one tenant on one thread.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use tokio::{
    sync::{Semaphore, SemaphorePermit},
    task::yield_now,
};

use crate::MILLISECOND;

/// How long a lane runs before it yields.
const SLICE_NS: u64 = MILLISECOND / 4;

#[derive(Debug)]
pub(crate) struct Lane {
    /// How long the lane has kept its thread in this slice, and when it last did.
    used_ns: AtomicU64,
    ran_at_ns: AtomicU64,
    /// Only the first of the waiting tasks has the permit, and waits for the lane's next slice.
    queue: Semaphore,
}

impl Default for Lane {
    fn default() -> Self {
        Self { used_ns: 0.into(), ran_at_ns: 0.into(), queue: Semaphore::new(1) }
    }
}

impl Lane {
    /// Records that a task has kept the thread until now.
    pub(crate) fn count(&self, time_ns: u64, now_ns: u64) {
        self.used_ns.store(self.used_ns(now_ns.saturating_sub(time_ns)) + time_ns, Relaxed);
        self.ran_at_ns.store(now_ns, Relaxed);
    }

    pub(crate) fn has_used_slice(&self, now_ns: u64) -> bool {
        self.used_ns(now_ns) >= SLICE_NS
    }

    pub(crate) fn has_waiters(&self) -> bool {
        self.queue.available_permits() == 0
    }

    /// Waits for the tasks that have entered earlier.
    pub(crate) async fn enter(&self) -> SemaphorePermit<'_> {
        self.queue.acquire().await.expect("the semaphore is never closed")
    }

    /// If the slice is used up, lets the runtime run its other tasks and poll its sockets.
    pub(crate) async fn renew_slice(&self, now_ns: u64) {
        if self.has_used_slice(now_ns) {
            yield_now().await;
            self.used_ns.store(0, Relaxed);
        }
    }

    /// A long pause begins a new slice, so that a quiet tenant never yields.
    fn used_ns(&self, now_ns: u64) -> u64 {
        if now_ns > self.ran_at_ns.load(Relaxed) + 16 * SLICE_NS { 0 } else { self.used_ns.load(Relaxed) }
    }
}
