//! Divides the time of a task into waiting, running and idling, for the slow log.

use std::mem;

/// Where a task's time has gone, in nanoseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Lap {
    /// Waiting for its tenant's share.
    pub waiting_ns: u64,
    /// The part of that time in which it has waited for its tenant's rate limit.
    pub rate_ns: u64,
    /// In its polls.
    pub running_ns: u64,
    /// Waiting for anything else.
    pub idle_ns: u64,
}

impl Lap {
    /// The whole time.
    #[inline]
    pub fn total_ns(self) -> u64 {
        self.waiting_ns + self.running_ns + self.idle_ns
    }

    /// Counts idle time as running and waiting, as far as there is any.
    pub fn explain_idle(&mut self, running_ns: u64, waiting_ns: u64) {
        for (sum_ns, explained_ns) in [(&mut self.running_ns, running_ns), (&mut self.waiting_ns, waiting_ns)] {
            let moved_ns = explained_ns.min(self.idle_ns);
            (*sum_ns, self.idle_ns) = (*sum_ns + moved_ns, self.idle_ns - moved_ns);
        }
    }
}

/// The lap that a task is in.
#[derive(Clone, Copy, Default)]
pub(crate) struct Laps {
    pub(crate) current: Lap,
    /// The part of the running slice that belongs to earlier laps.
    lapped_ns: u64,
    /// How long the running poll has waited in its lane.
    turn_ns: u64,
}

impl Laps {
    #[inline]
    pub(crate) fn begin_poll(&mut self, turn_ns: u64) {
        self.turn_ns = turn_ns;
        self.current.waiting_ns += turn_ns;
    }

    #[inline]
    pub(crate) fn end_slice(&mut self, slice_ns: u64) {
        self.current.running_ns += slice_ns.saturating_sub(mem::take(&mut self.lapped_ns));
    }

    /// Drops all that came before the running poll and its wait.
    #[inline]
    pub(crate) fn restart(&mut self) {
        self.current = Lap { waiting_ns: mem::take(&mut self.turn_ns), ..Lap::default() };
    }

    /// Ends the lap, `slice_ns` into the running slice.
    #[inline]
    pub(crate) fn take(&mut self, slice_ns: u64) -> Lap {
        self.end_slice(slice_ns);
        (self.lapped_ns, self.turn_ns) = (slice_ns, 0);
        mem::take(&mut self.current)
    }
}
