//! The time and memory limits of a script.
//!
//! Lua can stop a script only by raising an error, which the script can catch. So the reason for the stop is recorded
//! here, and the hook raises the error again before every call of a C function. That is enough, because only C
//! functions can catch errors or have side effects.

use std::{cell::Cell, time::Duration};

use scoped_tls_hkt::scoped_thread_local;

use crate::{
    Bounds, Error,
    failure::{Failure, Result},
};

/// The most instructions for each millisecond of [`Bounds::lua_time`].
const INSTRUCTIONS_PER_MS: i64 = 200_000;
/// The hook runs after this many instructions. The number is small, because one instruction can copy or compare megabytes.
pub(super) const INSTRUCTIONS_PER_CHECK: u8 = 32;
/// A step can take as long as a pass over the heap. So each [`Limits::tick`] counts the heap's size, and reads the clock at this sum.
const UNTIMED_BYTES_MAX: usize = 4 << 20;
/// Until a run is this old, its commands are not timed one by one. The time around them counts as theirs.
const TIMED_AFTER: Duration = Duration::from_millis(5);

/// A script asks its allowance again once it has allocated this much.
const UNREPORTED_BYTES_MAX: usize = 128 << 10;
/// A heap has `MEMORY_BYTES_MIN` plus `MEMORY_VALUES` times the maximum value size.
const MEMORY_BYTES_MIN: usize = 16 << 20;
const MEMORY_VALUES: usize = 4;
/// Extra memory that the allocator allows for the arguments of a call: see [`Limits::resize_block`].
const STACK_RESERVE_BYTES: usize = 1 << 20;
const ERROR_BYTES: usize = 1_024;
/// The limit of a heap in which no script runs.
const UNLIMITED_BYTES: usize = usize::MAX / 4;

/// The limits of an interpreter's current run.
pub(super) struct Limits {
    bounds: Cell<Bounds>,
    heap_bytes: Cell<usize>,
    heap_bytes_max: Cell<usize>,
    unreported_bytes: Cell<usize>,
    /// The size of the last buffer outside the heap.
    buffer_bytes: Cell<usize>,
    instructions_left: Cell<i64>,
    untimed_bytes: Cell<usize>,
    /// The time from its beginning to the last reading of the clock, and its part in Lua.
    elapsed: Cell<(Duration, Duration)>,
    /// Whether the run is outside Lua, and whether it has been since that reading.
    is_outside: Cell<bool>,
    was_outside: Cell<bool>,
    /// The time beyond both limits that the script is granted for deleting keys.
    extra: Cell<Duration>,
    has_stopped: Cell<bool>,
    stop: Cell<Option<Error>>,
    /// Set from an error that Redis would not have raised until the next command. A script that fails meanwhile has not
    /// handled that error, and ends with this one.
    refusal: Cell<Option<Error>>,
}

scoped_thread_local!(static ALLOWANCE: for<'a> &'a (dyn Fn(usize) -> bool + 'a));

/// Runs scripts that call `allowance` as their memory grows, with the size of their next allocation. They are stopped if it returns
/// false, even if they catch errors. It must not panic.
pub fn with_allowance<T>(allowance: &dyn Fn(usize) -> bool, run: impl FnOnce() -> T) -> T {
    ALLOWANCE.set(allowance, run)
}

/// The [limit on the heap](Bounds::heap_bytes) of a tenant whose values may have this size.
pub fn heap_bytes(value_bytes_max: usize) -> usize {
    MEMORY_BYTES_MIN + MEMORY_VALUES * value_bytes_max
}

impl Limits {
    /// The limits of a new interpreter. It must be [renewed](Limits::renew) before each run.
    pub(super) fn new(bounds: Bounds) -> Self {
        Self {
            bounds: bounds.into(),
            heap_bytes: 0.into(),
            heap_bytes_max: UNLIMITED_BYTES.into(),
            unreported_bytes: 0.into(),
            buffer_bytes: 0.into(),
            instructions_left: 0.into(),
            untimed_bytes: 0.into(),
            elapsed: Cell::default(),
            is_outside: false.into(),
            was_outside: false.into(),
            extra: Cell::default(),
            has_stopped: false.into(),
            stop: None.into(),
            refusal: None.into(),
        }
    }

    /// Begins a run.
    pub(super) fn renew(&self, bounds: Bounds) {
        self.bounds.set(bounds);
        self.instructions_left.set(bounds.lua_time.as_millis() as i64 * INSTRUCTIONS_PER_MS);
        self.untimed_bytes.set(0);
        self.elapsed.take();
        self.was_outside.set(false);
        self.end_command(Duration::ZERO, false);
        self.lift_heap_limit();
    }

    /// The time since the run began.
    pub(super) fn age(&self) -> Duration {
        (self.bounds.get().clock)() - self.bounds.get().began
    }

    pub(super) fn heap_bytes(&self) -> usize {
        self.heap_bytes.get()
    }

    /// Limits the heap to the script's memory plus `extra_bytes`.
    pub(super) fn limit_heap(&self, extra_bytes: usize) {
        self.heap_bytes_max.set(self.bounds.get().heap_bytes + extra_bytes);
    }

    pub(super) fn lift_heap_limit(&self) {
        self.heap_bytes_max.set(UNLIMITED_BYTES);
    }

    /// Counts an allocation, unless it is refused.
    ///
    /// The hook enforces the heap's limit. The allocator's is twice as high, so that the hook can always double a stack.
    #[inline]
    pub(super) fn resize_block(&self, old_bytes: usize, new_bytes: usize, may_refuse: bool) -> bool {
        let bytes = self.heap_bytes.get() - old_bytes + new_bytes;
        if new_bytes > old_bytes {
            // Once the allowance has refused, only a small stack can still grow, and an error gets its text.
            let is_granted = self.report(new_bytes - old_bytes)
                || new_bytes <= if old_bytes > 0 { STACK_RESERVE_BYTES } else { ERROR_BYTES };
            if may_refuse && (!is_granted || bytes > 2 * self.heap_bytes_max.get() + STACK_RESERVE_BYTES) {
                return false;
            }
        }
        self.heap_bytes.set(bytes);
        true
    }

    /// Counts an allocation for the allowance. If that refuses it, stops the script and returns false.
    #[inline]
    fn report(&self, bytes: usize) -> bool {
        self.unreported_bytes.set(self.unreported_bytes.get().saturating_add(bytes));
        self.unreported_bytes.get() < UNREPORTED_BYTES_MAX || self.ask_allowance(bytes)
    }

    #[cold]
    fn ask_allowance(&self, bytes: usize) -> bool {
        // No block beyond the heap's limit is kept, and that limit has an error of its own.
        let is_beyond = bytes > 2 * self.heap_bytes_max.get() + STACK_RESERVE_BYTES;
        let is_granted = !self.has_stopped.get()
            && (is_beyond || !ALLOWANCE.is_set() || ALLOWANCE.with(|allowance| allowance(bytes)));
        if is_granted {
            self.unreported_bytes.set(0)
        } else {
            _ = self.halt(Error::LacksMemory)
        }
        is_granted
    }

    /// Stops the script if its heap is over the limit, or a new value of this size would be.
    #[inline]
    pub(super) fn check_heap(&self, new_bytes: usize) -> Result {
        if self.heap_bytes.get().max(new_bytes) <= self.heap_bytes_max.get() {
            Ok(())
        } else {
            Err(self.halt(Error::TooLarge))
        }
    }

    /// Stops the script if a buffer of `bytes` bytes outside the Lua heap would exceed its memory limit.
    pub(super) fn check_buffer(&self, bytes: usize) -> Result {
        if bytes > self.bounds.get().heap_bytes {
            return Err(self.halt(Error::TooLarge));
        }
        let growth_bytes = bytes.saturating_sub(self.buffer_bytes.replace(bytes));
        if self.report(growth_bytes.min(UNREPORTED_BYTES_MAX)) { Ok(()) } else { Err(Failure::Stopped) }
    }

    /// Notes the end of a command, after which the run may exceed its time limit and its deadline by `extra`.
    pub(super) fn end_command(&self, extra: Duration, is_refused: bool) {
        self.extra.set(extra);
        self.refusal.set(is_refused.then_some(Error::Aborted));
    }

    /// Notes that a library function fails with this text, at a bound that Redis does not have.
    pub(super) fn refuse(&self, text: &'static str) -> &'static str {
        self.refusal.set(Some(Error::Refused(text)));
        text
    }

    /// Stops a script that has failed, if a refusal is the cause.
    pub(super) fn check_refusal(&self) -> Result {
        self.refusal.take().map_or(Ok(()), |refusal| Err(self.halt(refusal)))
    }

    /// Checks that the script has time left, and was not stopped before.
    pub(super) fn check(&self) -> Result {
        let (Bounds { clock, deadline, lua_time, .. }, (before, in_lua), extra) =
            (self.bounds.get(), self.elapsed.get(), self.extra.get());
        let now = clock();
        let elapsed = now - self.bounds.get().began;
        let in_lua = if self.was_outside.replace(self.is_outside.get()) {
            in_lua
        } else {
            in_lua + elapsed.saturating_sub(before)
        };
        self.elapsed.set((elapsed, in_lua));
        self.untimed_bytes.set(0);
        if in_lua < lua_time + extra && now < deadline + extra && !self.has_stopped.get() {
            Ok(())
        } else {
            Err(self.halt(Error::TooLong))
        }
    }

    /// As [`Limits::check`], but reads the clock only now and then. Every loop in Rust must call one of the two.
    #[inline]
    pub(super) fn tick(&self) -> Result {
        self.untimed_bytes.set(self.untimed_bytes.get() + self.heap_bytes.get());
        if self.untimed_bytes.get() < UNTIMED_BYTES_MAX && !self.has_stopped.get() { Ok(()) } else { self.check() }
    }

    /// The hook's check: counts executed instructions, and checks the heap and the time.
    #[inline]
    pub(super) fn check_in_hook(&self, instructions: u8) -> Result {
        self.instructions_left.set(self.instructions_left.get() - i64::from(instructions));
        self.check_heap(0)?;
        if self.instructions_left.get() >= 0 { self.tick() } else { Err(self.halt(Error::TooLong)) }
    }

    /// Runs a command or a conversion without charging its time to the script's time limit. Only the deadline applies,
    /// so that a script can handle as many keys as a transaction.
    pub(super) fn outside_lua<T>(&self, work: impl FnOnce() -> Result<T>) -> Result<T> {
        let is_timed = self.elapsed.get().0 > TIMED_AFTER;
        if is_timed {
            self.check()?;
        }
        self.is_outside.set(true);
        self.was_outside.set(true);
        let result = work();
        self.is_outside.set(false);
        if is_timed { self.check().and(result) } else { result }
    }

    /// Stops the script. If it is stopped more than once, the first reason is kept.
    #[cold]
    pub(super) fn halt(&self, stop: Error) -> Failure {
        if !self.has_stopped.replace(true) {
            self.stop.set(Some(stop));
        }
        Failure::Stopped
    }

    /// The reason why the script was stopped, if it was.
    pub(super) fn take_stop(&self) -> Option<Error> {
        self.has_stopped.set(false);
        self.stop.take()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::*;

    #[test]
    fn a_large_block_does_not_double_against_the_allowance() {
        let (clock, lua_time) = (Instant::now, Duration::ZERO);
        let limits = Limits::new(Bounds { began: clock(), deadline: clock(), lua_time, clock, heap_bytes: 64 << 20 });
        assert!(limits.resize_block(0, 16 << 20, true));
        assert!(!with_allowance(&|_| false, || limits.resize_block(16 << 20, 32 << 20, true)));
        assert_eq!(limits.heap_bytes(), 16 << 20);
    }
}
