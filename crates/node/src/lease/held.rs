//! The lease that this node holds, which says until when it may serve clients.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use crate::timing::NODE_LEASE;

/// This node's lease.
#[derive(Debug, Default)]
pub struct HeldLease {
    /// The expiry time on the boot clock, in nanoseconds. [`GIVEN_UP`] is the largest value, so no grant can replace
    /// it.
    valid_until_ns: AtomicU64,
}

const GIVEN_UP: u64 = u64::MAX;

impl HeldLease {
    /// Extends the lease by a grant that was requested at `asked_at`. Has no effect after [`Self::give_up`].
    pub(crate) fn granted(&self, asked_at: Duration) {
        self.valid_until_ns.fetch_max(nanos(asked_at + NODE_LEASE), Ordering::AcqRel);
    }

    /// Ends the current lease. A later grant starts a new one.
    pub(crate) fn suspend(&self) {
        let until = |until_ns| (until_ns != GIVEN_UP).then_some(0);
        // The update fails only if the lease was given up, and then it must stay so.
        let _ = self.valid_until_ns.fetch_update(Ordering::AcqRel, Ordering::Acquire, until);
    }

    /// Ends the lease permanently: this process never serves again, whatever it is granted.
    pub(crate) fn give_up(&self) {
        self.valid_until_ns.store(GIVEN_UP, Ordering::Release);
    }

    /// Whether the node may serve at the moment `now`.
    pub fn is_valid(&self, now: Duration) -> bool {
        let until_ns = self.valid_until_ns.load(Ordering::Acquire);
        until_ns != GIVEN_UP && nanos(now) < until_ns
    }
}

fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(GIVEN_UP - 1)
}
