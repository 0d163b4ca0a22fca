//! Divides the time of a task into waiting, running and idling, for the slow log.

use std::{mem, time::Duration};

/// What a command can wait for, besides the processors and an ordinary commit. The order is the peers' format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Wait {
    /// Its tenant's rate limit.
    RateLimit,
    /// Its tenant's share of something that the node limits, such as the requests in flight.
    Overload,
    /// The node's memory.
    Memory,
    /// A leader with a quorum.
    Leader,
    /// The move of its tenant.
    Move,
    /// A log entry that takes long to replicate or to apply.
    LongEntry,
    /// A checkpoint or a snapshot that has fallen behind the writes.
    Backpressure,
}

impl Wait {
    /// All of them, in order.
    pub const ALL: [Self; 7] =
        [Self::RateLimit, Self::Overload, Self::Memory, Self::Leader, Self::Move, Self::LongEntry, Self::Backpressure];

    /// Its name in the API.
    pub fn name(self) -> &'static str {
        match self {
            Self::RateLimit => "rate_limit",
            Self::Overload => "overload",
            Self::Memory => "memory",
            Self::Leader => "leader",
            Self::Move => "move",
            Self::LongEntry => "long_entry",
            Self::Backpressure => "backpressure",
        }
    }
}

/// Where a task's time has gone, in nanoseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Lap {
    /// Waiting for its tenant's share.
    pub waiting_ns: u64,
    /// In its polls.
    pub running_ns: u64,
    /// Waiting for anything else.
    pub idle_ns: u64,
    /// The parts of the waiting and idle time that have a known cause, in microseconds and in the order of [`Wait::ALL`].
    pub waits_us: [u32; Wait::ALL.len()],
}

impl Lap {
    /// The whole time.
    #[inline]
    pub fn total_ns(self) -> u64 {
        self.waiting_ns + self.running_ns + self.idle_ns
    }

    /// Names the cause of the time without running that has none yet, or of `time_max` of it. Returns that part in microseconds.
    pub fn blame(&mut self, cause: Wait, time_max: Duration) -> u32 {
        let left = Duration::from_nanos(self.waiting_ns + self.idle_ns).saturating_sub(self.blamed()).min(time_max);
        let (sum_us, us) = (&mut self.waits_us[cause as usize], u32::try_from(left.as_micros()).unwrap_or(u32::MAX));
        *sum_us = sum_us.saturating_add(us);
        us
    }

    /// The time that has a known cause.
    pub fn blamed(&self) -> Duration {
        Duration::from_micros(self.waits_us.into_iter().map(u64::from).sum())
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
