//! Throttles checkpoints and compaction.
//!
//! A checkpoint writes all changes since the last one. At full speed it occupies a CPU for a second and then the disk
//! for another, and concurrent writes wait for both. It only has to finish before the next checkpoint is due, so it
//! alternates between half a millisecond of work and a pause twice as long.
//!
//! A checkpoint that is behind schedule does not pause
//! ([`Backpressure::has_time`](crate::propose::backpressure::Backpressure::has_time)), so throttling does not lengthen
//! the worst-case replay after a restart. Nor does it pause while a snapshot installation or a shutdown waits for it.

use std::{sync::Arc, time::Duration};

use crate::env::{Env, Signal};

/// The working time between two pauses: about the latency of one write to the disk.
const WORK: Duration = Duration::from_micros(500);
/// The ratio of a pause to the preceding work.
const PAUSE_FACTOR: u32 = 2;
/// The longest pause. The measured work can be long only because it waited for a CPU or the disk.
const PAUSE_MAX: Duration = Duration::from_millis(2);

/// Pauses the calling thread at regular intervals.
pub(crate) struct Throttle {
    env: Arc<dyn Env>,
    /// A signal that is never raised. Waiting for it with a timeout is a sleep that the simulator controls.
    nothing: Arc<dyn Signal>,
    working_since: Duration,
}

impl Throttle {
    /// Starts measuring work from now.
    pub(crate) fn begin(env: Arc<dyn Env>) -> Self {
        Self { nothing: env.signal(), working_since: env.monotonic(), env }
    }

    /// Sleeps if the thread has worked for [`WORK`] since the last pause, and `has_time` returns true.
    pub(crate) fn pause(&mut self, has_time: impl FnOnce() -> bool) {
        let worked = self.env.monotonic().saturating_sub(self.working_since);
        if worked < WORK {
            return;
        }
        if has_time() {
            self.nothing.wait(Some((worked * PAUSE_FACTOR).min(PAUSE_MAX)));
        }
        self.working_since = self.env.monotonic();
    }
}

#[cfg(test)]
mod tests {
    use std::{
        io,
        sync::{
            Mutex,
            atomic::{AtomicU64, Ordering},
        },
    };

    use super::*;
    use crate::env::{Body, Join};

    /// A test clock that advances when a thread waits, or when the test moves it.
    #[derive(Clone, Debug, Default)]
    struct Clock(Arc<AtomicU64>, Arc<Mutex<Vec<u64>>>);

    impl Clock {
        fn pass(&self, us: u64) {
            self.0.fetch_add(us, Ordering::Relaxed);
        }

        /// Returns the waits since the last call, in microseconds.
        fn waits(&self) -> Vec<u64> {
            std::mem::take(&mut self.1.lock().unwrap())
        }
    }

    impl Signal for Clock {
        fn raise(&self) {
            unreachable!("nobody ends a pause");
        }

        fn wait(&self, timeout: Option<Duration>) -> bool {
            let us = u64::try_from(timeout.unwrap().as_micros()).unwrap();
            self.1.lock().unwrap().push(us);
            self.pass(us);
            false
        }
    }

    impl Env for Clock {
        fn spawn(&self, _: &str, _: Body) -> io::Result<Box<dyn Join>> {
            unreachable!("a pause starts nothing")
        }

        fn run_blocking(&self, _: Body) {
            unreachable!("a pause starts nothing")
        }

        fn run_in_background(&self, _: Body) {
            unreachable!("a pause starts nothing")
        }

        fn signal(&self) -> Arc<dyn Signal> {
            Arc::new(self.clone())
        }

        fn monotonic(&self) -> Duration {
            Duration::from_micros(self.0.load(Ordering::Relaxed))
        }

        fn boottime(&self) -> Duration {
            unreachable!("a pause is this machine's own affair")
        }

        fn unix_ms(&self) -> u64 {
            unreachable!("a pause has no date")
        }

        fn random_u64(&self) -> u64 {
            unreachable!("a pause is not random")
        }
    }

    #[test]
    fn a_pause_is_longer_than_the_work_before_it_but_never_long() {
        let clock = Clock::default();
        let mut throttle = Throttle::begin(Arc::new(clock.clone()));
        let mut waits_after = |works: &[u64]| {
            for us in works {
                clock.pass(*us);
                throttle.pause(|| true);
            }
            clock.waits()
        };
        assert_eq!(waits_after(&[100, 200, 199]), [0; 0]);
        assert_eq!(waits_after(&[1]), [1_000]);
        assert_eq!(waits_after(&[499]), [0; 0], "a pause is no work");
        assert_eq!(waits_after(&[201, 600, 50_000]), [1_400, 1_200, 2_000]);
    }

    #[test]
    fn without_time_there_is_no_pause() {
        let clock = Clock::default();
        let mut throttle = Throttle::begin(Arc::new(clock.clone()));
        let mut waits = |has_time: bool| {
            clock.pass(600);
            throttle.pause(|| has_time);
            clock.waits()
        };
        assert_eq!((waits(false), waits(true)), (vec![], vec![1_200]), "work that no pause followed does not add up");
    }
}
