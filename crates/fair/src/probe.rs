//! Lets a test count the work between two points at which a poll can leave its thread.

use std::cell::Cell;

thread_local! {
    static WORK: Cell<Option<u64>> = const { Cell::new(None) };
}

/// Adds to this thread's work since its poll began or reached a checkpoint, and returns the sum. Work outside a poll, or
/// [apart](crate::apart), counts as 0.
pub fn add_work(amount: u64) -> u64 {
    WORK.set(WORK.get().map(|sum| sum + amount));
    WORK.get().unwrap_or(0)
}

pub(crate) fn checkpoint() {
    WORK.set(WORK.get().map(|_| 0));
}

/// Sets whether work counts, until it is dropped.
pub(crate) struct Counting(Option<u64>);

impl Counting {
    pub(crate) fn set(counts: bool) -> Self {
        Self(WORK.replace(counts.then_some(0)))
    }
}

impl Drop for Counting {
    fn drop(&mut self) {
        WORK.set(self.0);
    }
}
