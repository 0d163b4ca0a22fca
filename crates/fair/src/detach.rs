//! Takes a poll off the only worker thread of its runtime, without ending the poll.
//!
//! [`block_in_place`] offers the runtime's tasks to another thread, and takes them back afterwards unless that thread has
//! accepted them. So a poll that blocks until some other task has run goes on without them.

use std::{
    sync::{
        atomic::{AtomicU64, AtomicUsize, Ordering::SeqCst},
        mpsc,
    },
    time::Duration,
};

use tokio::{
    runtime::{Handle, RuntimeFlavor},
    task::block_in_place,
};

/// The most detached polls of a process.
const THREADS_MAX: usize = 2_048;
/// The blocking threads that a runtime must allow. It would stall without one for its tasks.
pub const RUNTIME_THREADS: usize = THREADS_MAX + 256;
/// How long a poll waits for another thread to take over. The system may refuse to start one.
const TAKEOVER_TIME_MAX: Duration = Duration::from_millis(10);

static THREADS: AtomicUsize = AtomicUsize::new(0);
/// Counts the calls of [`block_in_place`].
static OFFERS: AtomicU64 = AtomicU64::new(0);

/// A poll's right to a thread of its own.
pub(crate) struct Thread {
    /// Whether another thread certainly runs the runtime's tasks.
    is_detached: bool,
}

impl Thread {
    /// `None` if no thread is left, or if the runtime cannot use another, as in the simulator.
    pub(crate) fn take() -> Option<Self> {
        Handle::try_current().ok().filter(|runtime| runtime.runtime_flavor() == RuntimeFlavor::MultiThread)?;
        THREADS.fetch_update(SeqCst, SeqCst, |count| (count < THREADS_MAX).then_some(count + 1)).ok()?;
        Some(Self { is_detached: false })
    }

    pub(crate) fn is_detached(&self) -> bool {
        self.is_detached
    }

    /// Tries to leave the runtime's tasks to another thread for the rest of the poll.
    pub(crate) fn detach(&mut self) {
        if !self.is_detached {
            let (offers, (sender, has_run)) = (OFFERS.load(SeqCst), mpsc::sync_channel(1));
            tokio::spawn(async move { sender.send(()) });
            let has_run = self.block(|| has_run.recv_timeout(TAKEOVER_TIME_MAX).is_ok());
            // If the next thread has offered the tasks in turn, this one may have taken them back.
            self.is_detached = has_run && OFFERS.load(SeqCst) == offers + 1;
        }
    }

    /// Runs work that must not hold up the runtime's tasks.
    pub(crate) fn block<T>(&self, work: impl FnOnce() -> T) -> T {
        if self.is_detached {
            return work();
        }
        OFFERS.fetch_add(1, SeqCst);
        block_in_place(work)
    }
}

impl Drop for Thread {
    fn drop(&mut self) {
        THREADS.fetch_sub(1, SeqCst);
    }
}
