//! How long a script may run, and how it is stopped for good.
//!
//! Lua stops a script with an error, which the script can catch. So whatever stops it is remembered here, and the error is
//! raised again by everything that catches errors, and at the next look at the clock.

use std::{
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use mlua::{Debug, DebugEvent, HookTriggers, Lua, VmState};
use tokio::time::Instant;

use crate::redis::{errors::Error, views::Stop};

/// How long one run of a script takes at most.
const TIME_MAX: Duration = Duration::from_millis(250);
/// What is left of the command's time for the store.
const STORE_TIME_MIN: Duration = Duration::from_millis(150);
/// How many instructions of Lua one run takes at most.
const INSTRUCTIONS_MAX: u64 = 50_000_000;
/// After so many instructions there is a look at the clock, and at each call of a function. One instruction may join two
/// long strings.
const INSTRUCTIONS_PER_LOOK: u32 = 200;
/// The memory of one run in bytes, and how many times the largest value comes on top.
const MEMORY_BYTES_MIN: usize = 16 << 20;
const MEMORY_VALUES: usize = 4;

/// Garbage is collected when there is so much memory in use, compared with what was left after the last time.
const GARBAGE_PERCENT: i32 = 150;
/// How much faster than the script's own requests for memory the collector works.
const STEP_PERCENT: i32 = 10_000;

/// What the run of a script has left. An interpreter has one for all its runs, one after another.
pub(super) struct Limits(Mutex<Run>);

struct Run {
    until: Instant,
    /// The time beyond `until` that the script has earned by deleting keys.
    extra: Duration,
    instructions: u64,
    has_stopped: bool,
    stop: Option<Stop>,
}

impl Limits {
    /// Those of a run that begins now. The command has to be answered by `deadline`.
    pub(super) fn new(deadline: Instant) -> Self {
        Self(Mutex::new(Run::until(deadline)))
    }

    /// Begins another run.
    pub(super) fn renew(&self, deadline: Instant) {
        *self.run() = Run::until(deadline);
    }

    /// Lets the run take `extra` longer than usual.
    pub(super) fn extend(&self, extra: Duration) {
        self.run().extra = extra;
    }

    fn run(&self) -> MutexGuard<'_, Run> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// When Lua looks at the clock, in coroutines too.
    pub(super) fn triggers() -> HookTriggers {
        HookTriggers::new().on_calls().every_nth_instruction(INSTRUCTIONS_PER_LOOK)
    }

    /// What Lua does then.
    pub(super) fn look(&self, event: &Debug<'_>) -> mlua::Result<VmState> {
        if event.event() == DebugEvent::Count {
            self.run().instructions += u64::from(INSTRUCTIONS_PER_LOOK);
        }
        self.check()?;
        Ok(VmState::Continue)
    }

    /// Whether the script may go on. What works for long without instructions of Lua asks again and again.
    ///
    /// # Errors
    /// When it was stopped, now or before.
    pub(super) fn check(&self) -> mlua::Result<()> {
        let mut run = self.run();
        if !run.has_stopped && run.instructions <= INSTRUCTIONS_MAX && Instant::now() < run.until + run.extra {
            return Ok(());
        }
        Err(run.halt(Error::SCRIPT_TOO_LONG.into()))
    }

    /// Stops the script for good.
    pub(super) fn halt(&self, stop: Stop) -> mlua::Error {
        self.run().halt(stop)
    }

    /// What has stopped the script, if anything has.
    pub(super) fn take_stop(&self) -> Option<Stop> {
        self.run().stop.take()
    }
}

impl Run {
    fn until(deadline: Instant) -> Self {
        let until = (Instant::now() + TIME_MAX).min(last_moment(deadline));
        Self { until, extra: Duration::ZERO, instructions: 0, has_stopped: false, stop: None }
    }

    fn halt(&mut self, stop: Stop) -> mlua::Error {
        if !self.has_stopped {
            self.has_stopped = true;
            self.stop = Some(stop);
        }
        mlua::Error::runtime("the script was stopped")
    }
}

/// Bounds the memory of an interpreter.
pub(super) fn bound_memory(lua: &Lua, value_bytes_max: usize) -> mlua::Result<()> {
    // Lua 5.1 does not collect garbage when memory is short. So it collects early, and all of it at once.
    lua.gc_inc(GARBAGE_PERCENT, STEP_PERCENT, 0);
    lua.set_memory_limit(MEMORY_BYTES_MIN + MEMORY_VALUES * value_bytes_max).map(drop)
}

/// When a script must have ended whose command has to be answered by `deadline`.
pub(in crate::redis) fn last_moment(deadline: Instant) -> Instant {
    deadline - STORE_TIME_MIN
}
