//! The one scheduler of a node's background jobs. A job polls at its interval while something happens, and then rests.
//!
//! 1. An *event* is anything that can give a job work: an applied entry, a change of leader or members, a new generation of the Cache, or
//!    pressure on memory. Events have no kinds. Each wakes every job, so a job cannot listen for the wrong one.
//! 2. A job runs once in each of its intervals that has an event, and once more after the last. That run sees what is published shortly
//!    after an event, such as Raft's metrics.
//! 3. Then the job sleeps until the next event, unless it names a deadline ([`Rest`]).
//!
//! All intervals count from one moment, so the jobs of a thread wake together.

use std::{
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::SeqCst},
    },
    time::Duration,
};

use tokio::{
    sync::Notify,
    time::{Instant, sleep_until, timeout_at},
};

const SECOND: Duration = Duration::from_secs(1);

/// How long a job sleeps if no event comes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Rest {
    /// It polls at its interval, because it has unfinished work or watches other nodes.
    Never,
    /// Until the next whole second. It watches something that raises no event, such as a clock or a disk.
    Second,
    /// Until a deadline.
    Until(Instant),
    /// It has nothing to do without an event.
    UntilEvent,
}

impl Rest {
    /// This rest if the job `is_idle`, and otherwise none.
    pub fn only_if(self, is_idle: bool) -> Self {
        if is_idle { self } else { Self::Never }
    }
}

/// A handle on a node's scheduler. Clones share it.
#[derive(Clone, Debug)]
pub struct Scheduler(Arc<Events>);

#[derive(Debug)]
struct Events {
    began: Instant,
    count: AtomicU64,
    raised: Notify,
}

impl Default for Scheduler {
    fn default() -> Self {
        Self(Arc::new(Events { began: Instant::now(), count: AtomicU64::new(0), raised: Notify::new() }))
    }
}

impl Scheduler {
    /// Wakes the resting jobs. Call it after the change that they must see.
    pub fn raise(&self) {
        self.0.count.fetch_add(1, SeqCst);
        self.0.raised.notify_waiters();
    }

    /// The timer of a job that polls at this interval.
    pub fn timer(&self, interval: Duration) -> Timer {
        Timer { scheduler: self.clone(), interval, seen: self.0.count.load(SeqCst), had_event: true }
    }

    /// The end of the running interval of this length.
    pub(crate) fn next_tick(&self, interval: Duration) -> Instant {
        let now = Instant::now();
        let past_ns = now.saturating_duration_since(self.0.began).as_nanos() % interval.as_nanos();
        now + (interval - Duration::from_nanos(past_ns as u64))
    }
}

/// Tells one job when to run.
#[derive(Debug)]
pub struct Timer {
    scheduler: Scheduler,
    interval: Duration,
    /// The number of events before the job's last run, and whether any of them was new to that run.
    seen: u64,
    had_event: bool,
}

impl Timer {
    /// Waits until the job's next run. It is safe to cancel.
    pub async fn wait(&mut self, rest: Rest) {
        let (scheduler, events) = (&self.scheduler, &*self.scheduler.0);
        // It receives each event from now on, also before it is polled.
        let raised = pin!(events.raised.notified());
        match rest.only_if(!self.had_event && events.count.load(SeqCst) == self.seen) {
            Rest::Never => sleep_until(scheduler.next_tick(self.interval)).await,
            Rest::Second => drop(timeout_at(scheduler.next_tick(SECOND), raised).await),
            Rest::Until(deadline) => drop(timeout_at(deadline.max(scheduler.next_tick(self.interval)), raised).await),
            Rest::UntilEvent => raised.await,
        }
        let count = events.count.load(SeqCst);
        (self.had_event, self.seen) = (count != self.seen, count);
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{sleep, timeout};

    use super::*;

    /// The milliseconds at which a job with an interval of 100 runs in three seconds. Each run takes 10.
    async fn runs(rest: impl Fn(Instant) -> Rest, events_ms: &[u64]) -> Vec<u128> {
        let (scheduler, began, mut runs) = (Scheduler::default(), Instant::now(), Vec::new());
        let mut timer = scheduler.timer(Duration::from_millis(100));
        let job = async {
            loop {
                timer.wait(rest(began)).await;
                runs.push(began.elapsed().as_millis());
                sleep(Duration::from_millis(10)).await;
            }
        };
        let events = async {
            for ms in events_ms {
                sleep_until(began + Duration::from_millis(*ms)).await;
                scheduler.raise();
            }
        };
        drop(tokio::join!(timeout(Duration::from_millis(2_999), job), events));
        runs
    }

    #[tokio::test(start_paused = true)]
    async fn a_job_runs_at_an_event_and_once_more() {
        assert_eq!(runs(|_| Rest::UntilEvent, &[]).await, [100]);
        assert_eq!(runs(|_| Rest::UntilEvent, &[1_250]).await, [100, 1_250, 1_300]);
    }

    #[tokio::test(start_paused = true)]
    async fn an_event_during_the_last_run_is_not_lost() {
        assert_eq!(runs(|_| Rest::UntilEvent, &[105]).await, [100, 200, 300]);
    }

    #[tokio::test(start_paused = true)]
    async fn many_events_cost_one_run_in_each_interval() {
        assert_eq!(runs(|_| Rest::UntilEvent, &Vec::from_iter(550..750)).await, [100, 550, 600, 700, 800, 900]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_rest_ends_at_its_deadline() {
        assert_eq!(runs(|_| Rest::Second, &[1_250]).await, [100, 1_000, 1_250, 1_300, 2_000]);
        assert_eq!(
            runs(|began| Rest::Until(began + Duration::from_millis(2_750)), &[]).await,
            [100, 2_750, 2_800, 2_900]
        );
        assert_eq!(runs(|_| Rest::Never, &[]).await.len(), 29);
    }
}
