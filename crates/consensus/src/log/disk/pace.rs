//! Decides from the disk's measured latency whether the log's writes [overlap](super::overlap), and how closely.
//!
//! - On a fast disk they do not. Waiting for the running write costs less than the smaller batches would.
//! - Nor do they while nothing arrives during a write. Handing it to another thread would only delay it.
//! - On a slow disk they begin at even intervals. Otherwise the first arrivals would take all threads, and the rest would wait as before.
//! - A disk that serves one write at a time, or has reached its limit of requests, gets one at a time for a while.

use std::time::Duration;

/// The most writes in flight. With them, a record waits for an eighth of a write on average.
pub(super) const WRITES_MAX: usize = 4;
/// The shortest interval between two writes that overlap. Rented disks often allow 3,000 requests a second, and the store needs some.
const INTERVAL_MIN: Duration = Duration::from_micros(500);
/// Writes overlap if one takes this long.
const SLOW_WRITE: Duration = Duration::from_micros(750);
/// How long writes do not overlap after they have queued, and after a direct write has failed.
const PAUSE_AFTER_QUEUEING: Duration = Duration::from_secs(1);
const PAUSE_AFTER_REFUSAL: Duration = Duration::from_secs(60);
/// So many writes in a row must agree before the pace changes, so that one stall of the disk changes nothing.
const SAMPLES: usize = 8;

/// The latencies of the last small writes.
#[derive(Default)]
pub(super) struct Pace {
    /// Those of writes that began with none in flight.
    lone: [Duration; SAMPLES],
    /// How many overlapped writes in a row have taken half as long again.
    queued: usize,
    /// For how many more writes the log counts as busy, if nothing arrives during them.
    busy_for: usize,
    paused_until: Duration,
}

impl Pace {
    pub(super) fn overlaps(&self, now: Duration) -> bool {
        self.busy_for > 0 && self.is_slow() && now >= self.paused_until
    }

    pub(super) fn is_slow(&self) -> bool {
        self.latency() >= SLOW_WRITE
    }

    /// The time from the start of one write to that of the next.
    pub(super) fn interval(&self) -> Duration {
        (self.latency() / WRITES_MAX as u32).max(INTERVAL_MIN)
    }

    /// Notes whether further records have arrived during a write.
    pub(super) fn note_arrivals(&mut self, has_any: bool) {
        self.busy_for = if has_any { SAMPLES } else { self.busy_for.saturating_sub(1) };
    }

    pub(super) fn note_lone(&mut self, took: Duration) {
        self.lone.rotate_right(1);
        self.lone[0] = took;
    }

    pub(super) fn note_overlapped(&mut self, took: Duration, began: Duration) {
        self.queued = if took > self.latency() * 3 / 2 { self.queued + 1 } else { 0 };
        if self.queued == SAMPLES {
            (self.queued, self.paused_until) = (0, began + took + PAUSE_AFTER_QUEUEING);
        }
    }

    pub(super) fn note_refused(&mut self, began: Duration) {
        self.paused_until = began + PAUSE_AFTER_REFUSAL;
    }

    fn latency(&self) -> Duration {
        self.lone.into_iter().min().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn after(latencies: impl IntoIterator<Item = Duration>) -> Pace {
        let mut pace = Pace::default();
        pace.note_arrivals(true);
        latencies.into_iter().for_each(|took| pace.note_lone(took));
        pace
    }

    #[test]
    fn writes_overlap_only_on_a_disk_that_stays_slow() {
        assert!(!after([MS / 5; 20]).overlaps(MS));
        assert!(!after([MS / 5, 900 * MS, 900 * MS]).overlaps(MS), "a stall");
        assert!(after([MS; 8]).overlaps(MS));
        assert!(!after([MS; 8].into_iter().chain([MS / 5])).overlaps(MS));
        assert_eq!([MS, 8 * MS].map(|took| after([took; 8]).interval()), [MS / 2, 2 * MS]);
    }

    #[test]
    fn writes_that_come_one_at_a_time_do_not_overlap() {
        let mut pace = after([MS; 8]);
        (0..SAMPLES).for_each(|_| pace.note_arrivals(false));
        assert!(!pace.overlaps(MS));
    }

    #[test]
    fn a_disk_on_which_writes_queue_gets_one_at_a_time_for_a_while() {
        let mut pace = after([2 * MS; 8]);
        for took in [8, 8, 8, 8, 8, 8, 8, 2, 8, 8, 8, 8, 8, 8, 8] {
            pace.note_overlapped(took * MS, MS);
            assert!(pace.overlaps(10 * MS));
        }
        pace.note_overlapped(8 * MS, MS);
        assert!(!pace.overlaps(1_000 * MS) && pace.overlaps(1_010 * MS));
    }
}
