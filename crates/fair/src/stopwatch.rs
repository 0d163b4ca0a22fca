//! Turns the elapsed time of a thread's work into processor time.
//!
//! Elapsed time is cheap to read, but it includes the time in which the thread was preempted or waited for a disk. Reading the
//! thread's processor clock is a system call. So that clock is read only now and then, and bounds what is charged.

use std::cell::Cell;

use crate::{MILLISECOND, nanos};

/// The most time that is charged between two readings of the processor clock.
const UNCHECKED_NS_MAX: u64 = MILLISECOND / 2;

thread_local! {
    /// The last reading, and the time that was charged since.
    static CLOCK: Cell<(u64, u64)> = const { Cell::new((0, 0)) };
}

/// The processor time of the work that this thread has just done in `elapsed_ns`.
pub(crate) fn processor_ns(elapsed_ns: u64) -> u64 {
    let (last_ns, charged_ns) = CLOCK.get();
    if charged_ns + elapsed_ns < UNCHECKED_NS_MAX {
        CLOCK.set((last_ns, charged_ns + elapsed_ns));
        return elapsed_ns;
    }
    let now_ns = nanos(platform::thread_processor_time());
    CLOCK.set((now_ns, 0));
    elapsed_ns.min(now_ns.saturating_sub(last_ns + charged_ns))
}
