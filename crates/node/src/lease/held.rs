//! The lease that this node holds: until when it may serve.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use crate::timing::NODE_LEASE;

/// This node's lease.
#[derive(Debug, Default)]
pub struct HeldLease {
    /// When it ends, in nanoseconds. [`GIVEN_UP`] is later than any time, and means that it never begins again.
    valid_until_ns: AtomicU64,
}

const GIVEN_UP: u64 = u64::MAX;

impl HeldLease {
    /// Takes a lease that was asked for at the moment `asked_at`, unless the lease was given up for good.
    pub(crate) fn granted(&self, asked_at: Duration) {
        self.valid_until_ns.fetch_max(nanos(asked_at + NODE_LEASE), Ordering::AcqRel);
    }

    /// Ends the lease; the next grant begins another.
    pub(crate) fn suspend(&self) {
        let until = |until_ns| (until_ns != GIVEN_UP).then_some(0);
        // It fails only where it is given up already.
        let _ = self.valid_until_ns.fetch_update(Ordering::AcqRel, Ordering::Acquire, until);
    }

    /// Gives the lease up for good: this process must not serve any more, whatever it is granted.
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
