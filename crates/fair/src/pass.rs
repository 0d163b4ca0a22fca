//! Lets the polls of one *pass* share their readings of the clock. A pass is all that a thread runs between two sleeps.
//!
//! The end of one poll is the start of the next. So a poll reads the clock once, and the runtime's own work between two polls is
//! charged to the later one. Any other task that may run long must be [`untimed`].

use std::{cell::Cell, future::poll_fn, pin::pin};

use tokio::time::Instant;

thread_local! {
    /// Whether the thread tells when it wakes, and when the last poll of this pass ended.
    static PASS: Cell<(bool, Option<Instant>)> = const { Cell::new((false, None)) };
}

/// Tells that the current thread has slept. The polls of a thread that never calls this share no reading.
pub fn begin_pass() {
    PASS.set((true, None));
}

/// Wraps a task that works for no tenant, so that none is charged for its time.
pub async fn untimed<F: Future>(future: F) -> F::Output {
    let mut future = pin!(future);
    poll_fn(|context| {
        let polled = future.as_mut().poll(context);
        end_poll(None);
        polled
    })
    .await
}

pub(crate) fn has_passes() -> bool {
    PASS.get().0
}

pub(crate) fn begin_poll() -> Instant {
    PASS.get().1.unwrap_or_else(Instant::now)
}

/// With `None`, the next poll reads the clock itself.
pub(crate) fn end_poll(now: Option<Instant>) {
    PASS.set(if PASS.get().0 { (true, now) } else { (false, None) });
}
