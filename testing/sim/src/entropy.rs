//! Replaces the operating system's randomness with seeded randomness while a simulation runs.
//!
//! The standard library's hash maps, tokio's choice among ready branches, and openraft's election timeouts all draw on
//! the C library's `getrandom`. This module defines its own `getrandom`, which the linker prefers. It returns seeded
//! numbers during a simulation, and the kernel's otherwise. A process runs one simulation at a time ([`Simulated`]),
//! and the simulation's threads run one at a time, so the numbers are drawn in the same order in every run.

use std::{
    io::Read,
    sync::{Mutex, MutexGuard, PoisonError},
};

use insidb_testkit::Random;

static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());
static RANDOM: Mutex<Option<Random>> = Mutex::new(None);

fn random() -> MutexGuard<'static, Option<Random>> {
    RANDOM.lock().unwrap_or_else(PoisonError::into_inner)
}

/// While this guard exists, all randomness in the process comes from the simulation's seed.
pub(crate) struct Simulated(#[expect(dead_code, reason = "held")] MutexGuard<'static, ()>);

impl Simulated {
    /// Waits until no other simulation is running, and then installs `of_run` as the source of randomness.
    pub(crate) fn begin(of_run: Random) -> Self {
        let turn = ONE_AT_A_TIME.lock().unwrap_or_else(PoisonError::into_inner);
        // Refer to the function, so that the linker does not discard it.
        std::hint::black_box(getrandom as *const () as usize);
        *random() = Some(of_run);
        Self(turn)
    }
}

impl Drop for Simulated {
    fn drop(&mut self) {
        *random() = None;
    }
}

/// Overrides the C library's `getrandom`.
#[allow(unsafe_code, reason = "the C library's interface")]
#[unsafe(no_mangle)]
extern "C" fn getrandom(buffer: *mut u8, length: usize, _flags: u32) -> isize {
    if buffer.is_null() || length == 0 {
        return 0;
    }
    // SAFETY: the contract of `getrandom` requires that `buffer` points to `length` writable bytes.
    let bytes = unsafe { std::slice::from_raw_parts_mut(buffer, length) };
    match random().as_mut() {
        Some(random) => {
            for chunk in bytes.chunks_mut(8) {
                chunk.copy_from_slice(&random.next().to_le_bytes()[..chunk.len()]);
            }
        }
        None => {
            let filled = std::fs::File::open("/dev/urandom").and_then(|mut source| source.read_exact(bytes));
            if filled.is_err() {
                return -1;
            }
        }
    }
    isize::try_from(length).unwrap_or(isize::MAX)
}
