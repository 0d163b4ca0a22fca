//! A real environment in which a test can simulate suspending the machine, or a slow one.

use std::{io, sync::Arc, time::Duration};

use parking_lot::Mutex;

use super::{Body, Env, Join, Signal, System};

/// [`System`] with simulated suspensions, which only [`Env::boottime`] counts.
#[derive(Debug, Default)]
pub struct Suspendable {
    system: System,
    suspended: Mutex<Duration>,
    long_apply_time: Option<Duration>,
}

impl Suspendable {
    /// An environment in which each long entry takes this time to apply.
    pub fn slow(long_apply_time: Duration) -> Self {
        Self { long_apply_time: Some(long_apply_time), ..Self::default() }
    }

    /// Simulates a suspension of length `time`, and returns immediately.
    pub fn suspend(&self, time: Duration) {
        *self.suspended.lock() += time;
    }
}

impl Env for Suspendable {
    fn spawn(&self, name: &str, body: Body) -> io::Result<Box<dyn Join>> {
        self.system.spawn(name, body)
    }

    fn run_blocking(&self, body: Body) {
        self.system.run_blocking(body);
    }

    fn run_in_background(&self, body: Body) {
        self.system.run_in_background(body);
    }

    fn signal(&self) -> Arc<dyn Signal> {
        self.system.signal()
    }

    fn monotonic(&self) -> Duration {
        self.system.monotonic()
    }

    fn boottime(&self) -> Duration {
        self.system.boottime() + *self.suspended.lock()
    }

    fn unix_ms(&self) -> u64 {
        self.system.unix_ms()
    }

    fn long_apply_time(&self) -> Option<Duration> {
        self.long_apply_time
    }

    fn random_u64(&self) -> u64 {
        self.system.random_u64()
    }
}
