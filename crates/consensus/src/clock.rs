//! Measures ages, including the time during which the machine was suspended.
//!
//! The clock of openraft and tokio stops while the machine is suspended. After resuming, a leader would trust a lease
//! that expired hours ago, and a follower would consider an old state fresh. So every age that a response relies on is
//! measured here:
//!
//! 1. [`Env::boottime`] keeps running during a suspension. Its lead over openraft's clock is the total suspended time.
//! 2. If that lead has grown since the last reading, the machine has resumed in between. Every earlier moment is then
//!    treated as if all suspensions had come after it, which overestimates ages rather than underestimating them.
//!
//! A pause that stops every clock is not detected. A host can pause a virtual machine in this way.

use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use openraft::{Instant as _, type_config::alias::InstantOf};

use crate::{env::Env, types::TypeConfig};

/// A moment on openraft's clock.
pub(crate) type Moment = InstantOf<TypeConfig>;

/// The smallest growth of the lead that counts as a suspension. The two clocks are not read at the same instant.
const LEAD_MIN_NS: u64 = 1_000_000;

/// Measures ages. A measurement reads two clocks and takes no lock.
pub(crate) struct Clock {
    env: Arc<dyn Env>,
    /// The moment at which this clock was created, on the boot clock and on openraft's clock.
    began: (Duration, Moment),
    /// The total suspended time detected since `began`.
    suspended_ns: AtomicU64,
    /// When the last suspension was detected, counted from `began`, or 0 if there was none.
    woke_at_ns: AtomicU64,
}

impl Clock {
    pub(crate) fn new(env: Arc<dyn Env>) -> Self {
        let began = (env.boottime(), Moment::now());
        Self { env, began, suspended_ns: AtomicU64::new(0), woke_at_ns: AtomicU64::new(0) }
    }

    /// Returns the time since `at`. The result may be too large if the machine was suspended meanwhile.
    pub(crate) fn age_of(&self, at: Moment) -> Duration {
        let (now, woke_at) = self.read_clocks();
        let is_awake_since = woke_at.is_none_or(|woke_at| at > woke_at);
        let suspended_ns = if is_awake_since { 0 } else { self.suspended_ns.load(Ordering::Relaxed) };
        now.saturating_duration_since(at) + Duration::from_nanos(suspended_ns)
    }

    /// Returns when the last resume from a suspension was detected, or `None` if there was none.
    pub(crate) fn woke_at(&self) -> Option<Moment> {
        self.read_clocks().1
    }

    /// Reads both clocks to detect a suspension. Returns the current moment, and that of the last detected resume.
    fn read_clocks(&self) -> (Moment, Option<Moment>) {
        // Read the boot clock first, so that a delay between the two reads does not look like a suspension.
        let boottime = self.env.boottime();
        let now = Moment::now();
        let awake = now.saturating_duration_since(self.began.1);
        let suspended_ns = nanos(boottime.saturating_sub(self.began.0).saturating_sub(awake));
        if suspended_ns > self.suspended_ns.load(Ordering::Acquire) + LEAD_MIN_NS {
            // Store `woke_at_ns` first, so that a thread that sees the new `suspended_ns` sees both.
            self.woke_at_ns.fetch_max(nanos(awake), Ordering::Relaxed);
            self.suspended_ns.fetch_max(suspended_ns, Ordering::Release);
        }
        let woke_at_ns = self.woke_at_ns.load(Ordering::Relaxed);
        (now, (woke_at_ns > 0).then(|| self.began.1 + Duration::from_nanos(woke_at_ns)))
    }
}

impl fmt::Debug for Clock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Clock").finish_non_exhaustive()
    }
}

fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::env::Suspendable;

    const HOUR: Duration = Duration::from_secs(3_600);

    #[tokio::test]
    async fn a_suspension_makes_all_older_that_was_before_it_and_nothing_else() {
        let env = Arc::new(Suspendable::default());
        // A preemption between the first two readings counts as a suspension.
        let clock = (0..100).map(|_| Clock::new(env.clone())).find(|clock| clock.woke_at().is_none()).unwrap();
        let before = Moment::now();
        assert!(clock.age_of(before) < HOUR);
        assert_eq!(clock.woke_at(), None);

        env.suspend(HOUR);
        assert!(clock.age_of(before) >= HOUR);
        let woke_at = clock.woke_at();
        let after = Moment::now();
        assert!(woke_at.is_some_and(|woke_at| before < woke_at && woke_at < after));
        assert!(clock.age_of(after) < HOUR);
        assert!(clock.age_of(before) >= HOUR, "it stays as old");
        assert_eq!(clock.woke_at(), woke_at, "it woke up once");

        env.suspend(HOUR);
        assert!(clock.age_of(after) >= HOUR);
        assert!(clock.age_of(before) >= 2 * HOUR);
    }
}
