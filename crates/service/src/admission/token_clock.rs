//! The boot clock as the rate limits read it: all requests of one millisecond share a reading.
//!
//! An earlier time has fewer tokens, so no request is admitted that a new reading would refuse for its rate.

use std::sync::atomic::{
    AtomicU64,
    Ordering::{Acquire, Relaxed, Release},
};

use tokio::time::Instant;

pub(super) struct TokenClock {
    began: Instant,
    /// The millisecond of the reading, counted from `began`.
    tick: AtomicU64,
    boottime_ns: AtomicU64,
}

impl TokenClock {
    pub(super) fn new(began: Instant) -> Self {
        Self { began, tick: u64::MAX.into(), boottime_ns: 0.into() }
    }

    pub(super) fn read(&self, boottime_ns: impl FnOnce() -> u64) -> u64 {
        let tick = (fair::now() - self.began).as_millis() as u64;
        if self.tick.load(Acquire) != tick {
            self.boottime_ns.fetch_max(boottime_ns(), Relaxed);
            self.tick.store(tick, Release);
        }
        self.boottime_ns.load(Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_reading_serves_for_one_millisecond() {
        let clock = TokenClock::new(Instant::now());
        assert_eq!([clock.read(|| 5), clock.read(|| 6)], [5, 5]);
        tokio::time::advance(Duration::from_millis(1)).await;
        assert_eq!(clock.read(|| 7), 7);
    }
}
