//! The period after startup in which a leader serves nothing.
//!
//! A member of an older generation may still serve reads until its lease expires (`ARCHITECTURE.md`, "The volatile
//! group", rule 4).

use std::sync::atomic::{AtomicBool, Ordering};

use tokio::time::Instant;

/// A period that ends at a fixed instant.
pub(crate) struct QuietPeriod {
    until: Instant,
    /// Set once the period is over, so that later reads need not read the clock.
    is_over: AtomicBool,
}

impl QuietPeriod {
    pub(crate) fn new(until: Instant) -> Self {
        Self { until, is_over: AtomicBool::new(false) }
    }

    /// Returns the end of the period.
    pub(crate) fn until(&self) -> Instant {
        self.until
    }

    /// Whether a leader may serve now.
    pub(crate) fn is_over(&self) -> bool {
        self.is_over.load(Ordering::Relaxed) || {
            let is_over = Instant::now() >= self.until;
            self.is_over.store(is_over, Ordering::Relaxed);
            is_over
        }
    }
}
