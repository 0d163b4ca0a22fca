//! The progress of the running checkpoint.

use std::sync::atomic::{AtomicU64, Ordering};

#[derive(Debug, Default)]
pub(super) struct Progress {
    /// The bytes of keys and values written so far.
    written: AtomicU64,
}

impl Progress {
    /// Resets the count at the start of a checkpoint.
    pub(super) fn begin(&self) {
        self.written.store(0, Ordering::Relaxed);
    }

    /// Counts a written row of `row_bytes`.
    pub(super) fn add(&self, row_bytes: u64) {
        self.written.fetch_add(row_bytes, Ordering::Relaxed);
    }

    pub(super) fn written_bytes(&self) -> u64 {
        self.written.load(Ordering::Relaxed)
    }
}
