//! The group's time, by which keys expire on all members.
//!
//! It is elapsed time, not the time of day. Each leader advances it with its own boot clock, from a starting point that
//! is fixed for its term, and stamps every entry with it. Keys would expire early if a leader started ahead of its
//! predecessor. So a member's knowledge of the time is a lower bound, apart from clock drift and steps of a wall clock,
//! and is labelled with the term for which it holds.
//!
//! 1. Followers measure the leader's time every second, and with each linearizable read (`time_keeper.rs`).
//! 2. A durable member saves its measurement together with its own clocks' readings (`file.rs`). After a restart it
//!    adds the downtime, by the boot clock or, if the machine has rebooted, by the wall clock.
//! 3. A new leader collects the readings of a quorum, and starts from the best one (`reading.rs`). It serves no read
//!    before that.
//! 4. Before it stamps entries, it waits for a quorum to measure and save the new term's time, so that the next leader
//!    finds it. This is best effort: the leader proceeds after a timeout or a failed save.
//!
//! A change of leader therefore sets the time back by the transit time of one or two messages.

pub(crate) mod file;
pub(crate) mod reading;

use std::{
    sync::{
        Arc,
        atomic::{AtomicI64, AtomicU64, Ordering},
    },
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{
    sync::{Notify, watch},
    time::timeout,
};

pub use self::file::TimeFile;
pub(crate) use self::reading::Reading;
use self::{
    file::Record,
    reading::{Source, Stamp},
};
use crate::env::Env;

/// The clocks of two members differ in speed by at most one part in this many.
const DRIFT_DIVISOR: i64 = 500;
/// The first measurement of a term is kept only if its response took at most this long. This also bounds each wait for
/// a new leader's time.
pub(crate) const ANSWER_WAIT_MAX: Duration = Duration::from_secs(1);

/// One member's knowledge of its group's time.
#[derive(Debug)]
pub(crate) struct GroupTime {
    env: Arc<dyn Env>,
    known: Mutex<Known>,
    progress: watch::Sender<Progress>,
    /// Asks the keeper to measure and save the time now.
    pub(crate) wanted: Notify,
    /// The greater of the offsets in [`Known`], for lock-free readers.
    offset_us: AtomicI64,
    /// The newest term whose time this member has started as the leader.
    leading_term: AtomicU64,
    /// The last result of [`GroupTime::unix_offset_ms`].
    unix_offset_ms: AtomicI64,
    /// The last result of [`GroupTime::seal`].
    sealed_ms: AtomicU64,
}

/// The sources of a member's time. Each offset is the group's time minus this member's boot clock.
#[derive(Debug, Default)]
struct Known {
    /// The timestamp of the newest applied entry. It may already have been old when it was applied.
    stamp: Stamp,
    stamp_offset_us: i64,
    measured: Option<Measurement>,
    /// The record that this member saved before its machine rebooted.
    before_reboot: Option<Record>,
}

#[derive(Clone, Copy, Debug)]
struct Measurement {
    term: u64,
    offset_us: i64,
    /// When the measurement was taken, by this member's boot clock.
    at_us: i64,
}

/// The newest term for which this member has completed each step of the module's protocol.
#[derive(Clone, Copy, Debug, Default)]
struct Progress {
    measured: u64,
    saved: u64,
    /// The newest term in which this member, as the leader, finished steps 3 and 4 or was deposed during them.
    announced: u64,
    /// The reading in this member's file.
    on_disk: Option<Reading>,
}

impl GroupTime {
    pub(crate) fn new(env: Arc<dyn Env>) -> Self {
        Self {
            env,
            known: Mutex::default(),
            progress: watch::Sender::default(),
            wanted: Notify::new(),
            offset_us: AtomicI64::new(0),
            leading_term: AtomicU64::new(0),
            unix_offset_ms: AtomicI64::new(0),
            sealed_ms: AtomicU64::new(0),
        }
    }

    /// Returns the group's time as this member knows it. On a follower it may be slightly behind the leader's.
    pub(crate) fn now_ms(&self) -> u64 {
        self.ms_at(self.clock())
    }

    /// The group's time at a reading of this member's boot clock.
    pub(crate) fn ms_at(&self, boottime: Duration) -> u64 {
        to_ms(micros(boottime).saturating_add(self.offset_us.load(Ordering::Relaxed)))
    }

    /// Returns the group's time, before which no appointment is kept from now on.
    pub(crate) fn seal(&self) -> u64 {
        let now_ms = self.now_ms();
        self.sealed_ms.fetch_max(now_ms, Ordering::SeqCst);
        now_ms
    }

    /// The earliest timestamp that an entry may get.
    pub(crate) fn sealed_ms(&self) -> u64 {
        self.sealed_ms.load(Ordering::SeqCst)
    }

    /// Returns this member's wall clock minus the group's time.
    ///
    /// Both are rounded to milliseconds. The result ignores that jitter, so that a deadline always converts to the same
    /// time of day.
    pub(crate) fn unix_offset_ms(&self) -> i64 {
        let offset_ms = self.env.unix_ms().cast_signed().wrapping_sub_unsigned(self.now_ms());
        let former_ms = self.unix_offset_ms.load(Ordering::Relaxed);
        if former_ms.abs_diff(offset_ms) <= 1 {
            return former_ms;
        }
        self.unix_offset_ms.store(offset_ms, Ordering::Relaxed);
        offset_ms
    }

    /// Records the state's timestamp after entries of `term` were applied.
    pub(crate) fn note_stamp(&self, term: u64, time_ms: u64) {
        let mut known = self.known.lock();
        known.stamp = Stamp { term, time_ms };
        known.stamp_offset_us = to_us(time_ms) - self.clock_us();
        self.publish(&known);
    }

    /// Records the time that the leader of `term` reported, in response to a request sent at `asked_at` by
    /// [`GroupTime::clock`].
    pub(crate) fn measure(&self, term: u64, time_ms: u64, asked_at: Duration) {
        let mut known = self.known.lock();
        let now = self.env.boottime();
        let (at_us, is_slow) = (micros(now), now.saturating_sub(asked_at) > ANSWER_WAIT_MAX);
        let mut offset_us = to_us(time_ms) - at_us;
        match known.measured {
            Some(former) if former.term > term || self.leading_term() == term => return,
            // Keep the greatest offset, which comes from the fastest response. Reduce the old one by the drift that
            // this member's clock may have gained since.
            Some(former) if former.term == term => {
                offset_us = offset_us.max(former.offset_us - 1 - (at_us - former.at_us) / DRIFT_DIVISOR);
            }
            _ if is_slow => {
                // A slow response is good enough for the read that asked, but no leader may start from it.
                self.offset_us.fetch_max(offset_us, Ordering::Relaxed);
                return;
            }
            _ => {}
        }
        known.measured = Some(Measurement { term, offset_us, at_us });
        self.publish(&known);
    }

    pub(crate) fn leading_term(&self) -> u64 {
        self.leading_term.load(Ordering::Acquire)
    }

    /// Waits until a new leader has started its time (step 3), and returns whether this member keeps the time of
    /// `term`.
    pub(crate) async fn await_leading(&self, term: u64) -> bool {
        if self.leading_term() != term {
            self.await_measured(term).await;
        }
        self.leading_term() == term
    }

    /// Waits, with a timeout, until step 4 has ended, and returns whether this member may stamp entries of `term`.
    pub(crate) async fn await_stamping(&self, term: u64) -> bool {
        let is_announced = |progress: &Progress| progress.announced >= term;
        let is_done = is_announced(&self.progress.borrow());
        (is_done || self.await_progress(ANSWER_WAIT_MAX, is_announced).await) && self.leading_term() == term
    }

    /// Waits, with a timeout, until this member has saved the time of `term`. Then returns its reading.
    pub(crate) async fn reading_after(&self, term: u64) -> Option<Reading> {
        self.await_progress(ANSWER_WAIT_MAX * 3 / 4, |progress| progress.saved >= term).await;
        self.reading()
    }

    /// Waits, with a timeout, until this member's file has a time that it has heard at `time_ms` or later. Returns that reading.
    pub(crate) async fn save_from(&self, time_ms: u64) -> Option<Reading> {
        let saved = |progress: &Progress| progress.on_disk.filter(|reading| reading.measured_ms >= time_ms);
        if saved(&self.progress.borrow()).is_none() {
            self.wanted.notify_one();
            self.await_progress(ANSWER_WAIT_MAX * 3 / 4, |progress| saved(progress).is_some()).await;
        }
        saved(&self.progress.borrow())
    }

    /// Records that this reading is durable.
    pub(crate) fn note_on_disk(&self, reading: Reading) {
        self.progress.send_modify(|progress| progress.on_disk = Some(reading));
    }

    pub(crate) fn reading(&self) -> Option<Reading> {
        let known = self.known.lock();
        let Some(Measurement { term, offset_us, at_us }) = known.measured else {
            // Convert as late as possible, because a wall clock is often corrected shortly after a boot.
            return known.before_reboot.map(|record| record.by_wall_clock(self.env.unix_ms()));
        };
        let now_us = self.clock_us();
        let at_us = if self.leading_term() == term { now_us } else { at_us };
        let (time_ms, measured_ms) = (to_ms(now_us + offset_us), to_ms(at_us + offset_us));
        Some(Reading { term, time_ms, measured_ms, source: Source::BootClock })
    }

    /// Resumes from the time saved in `file`. Call it after replaying the log. `term` is the term of the member's vote.
    pub(crate) fn load(&self, file: &TimeFile, term: u64) {
        match file.load() {
            // A recovered directory continues from its last entry, whose term may be older than the record's.
            Ok(Some(record)) => self.resume(record.at_most(term)),
            Ok(None) if self.known.lock().stamp.time_ms > 0 => self.resume(Record::of_earlier_release()),
            Ok(None) => {}
            Err(error) => {
                let file = file.path().display();
                tracing::warn!(%file, %error, "cannot read the saved time: this node cannot count its downtime");
            }
        }
    }

    /// Resumes from the record that an earlier process saved.
    fn resume(&self, record: Record) {
        let mut known = self.known.lock();
        match self.env.boot().and_then(|boot| record.since(boot)) {
            Some(downtime) => {
                let offset_us = to_us(record.time_ms) + micros(downtime) - self.clock_us();
                let at_us = to_us(record.measured_ms) - offset_us;
                known.measured = Some(Measurement { term: record.term, offset_us, at_us });
                self.publish(&known);
            }
            None => known.before_reboot = Some(record),
        }
    }

    /// Starts the time of `term` at `time_ms`, or at the last stamp if that is later.
    pub(crate) fn lead(&self, term: u64, time_ms: u64) {
        let mut known = self.known.lock();
        if known.measured.is_some_and(|measured| measured.term > term) {
            return;
        }
        let at_us = self.clock_us();
        let offset_us = (to_us(time_ms) - at_us).max(known.stamp_offset_us);
        known.measured = Some(Measurement { term, offset_us, at_us });
        self.offset_us.store(offset_us, Ordering::Relaxed);
        self.leading_term.store(term, Ordering::Release);
        self.publish(&known);
    }

    /// The timestamp of the newest applied entry.
    pub(crate) fn stamp(&self) -> Stamp {
        self.known.lock().stamp
    }

    /// Whether this member has measured the time of `term`, or of a later one.
    pub(crate) fn has_measured(&self, term: u64) -> bool {
        self.progress.borrow().measured >= term
    }

    /// Waits, with a timeout, until [`GroupTime::has_measured`] holds.
    pub(crate) async fn await_measured(&self, term: u64) {
        self.await_progress(ANSWER_WAIT_MAX, |progress| progress.measured >= term).await;
    }

    /// Records that this member has saved the time of `term`, or has tried to.
    pub(crate) fn note_saved(&self, term: u64) {
        self.progress.send_modify(|progress| progress.saved = term);
    }

    /// Records that step 4 of `term` has ended.
    pub(crate) fn note_announced(&self, term: u64) {
        self.progress.send_modify(|progress| progress.announced = term);
    }

    fn publish(&self, known: &Known) {
        let measured_us = known.measured.map_or(i64::MIN, |measured| measured.offset_us);
        self.offset_us.store(known.stamp_offset_us.max(measured_us), Ordering::Relaxed);
        let term = known.measured.map_or(0, |measured| measured.term);
        if self.progress.borrow().measured != term {
            self.progress.send_modify(|progress| progress.measured = term);
        }
    }

    async fn await_progress(&self, wait_max: Duration, is_reached: impl FnMut(&Progress) -> bool) -> bool {
        // This path is rare. Boxing it keeps the timer out of the future of every read and every entry.
        Box::pin(async { timeout(wait_max, self.progress.subscribe().wait_for(is_reached)).await.is_ok() }).await
    }

    /// This member's boot clock.
    pub(crate) fn clock(&self) -> Duration {
        self.env.boottime()
    }

    fn clock_us(&self) -> i64 {
        micros(self.clock())
    }
}

/// An upper bound on times. It exceeds any real time, and sums of such times in microseconds do not overflow.
const TIME_MAX_MS: u64 = 1 << 50;

fn to_us(time_ms: u64) -> i64 {
    (time_ms.min(TIME_MAX_MS) * 1_000).cast_signed()
}

fn to_ms(time_us: i64) -> u64 {
    time_us.max(0).cast_unsigned() / 1_000
}

fn micros(duration: Duration) -> i64 {
    to_us(duration.as_secs().saturating_mul(1_000)) + i64::from(duration.subsec_micros())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::env::Suspendable;

    const HOUR: Duration = Duration::from_secs(3_600);
    const HOUR_MS: u64 = 3_600_000;

    fn member() -> (Arc<Suspendable>, GroupTime) {
        let env = Arc::new(Suspendable::default());
        (env.clone(), GroupTime::new(env))
    }

    /// The real clock advances during the test, so times are compared in whole hours.
    fn hours(time_ms: u64) -> u64 {
        (time_ms + HOUR_MS / 2) / HOUR_MS
    }

    /// Passes a request time in the future, so that the measurement never counts as slow.
    fn measure(time: &GroupTime, term: u64, at_hours: u64) {
        time.measure(term, at_hours * HOUR_MS, Duration::MAX);
    }

    fn reading(time: &GroupTime) -> Option<(u64, u64)> {
        time.reading().map(|reading| (reading.term, hours(reading.time_ms)))
    }

    #[test]
    fn a_stale_stamp_of_a_new_term_does_not_erase_a_measurement() {
        let (env, time) = member();
        measure(&time, 1, 100);
        env.suspend(5 * HOUR);
        time.note_stamp(2, 101 * HOUR_MS);
        assert_eq!(hours(time.now_ms()), 105);
        assert_eq!(reading(&time), Some((1, 105)));
    }

    #[test]
    fn a_measurement_of_a_newer_term_wins_even_if_it_is_behind() {
        let (_, time) = member();
        measure(&time, 1, 100);
        measure(&time, 2, 90);
        measure(&time, 1, 100);
        assert_eq!((reading(&time), hours(time.now_ms())), (Some((2, 90)), 90));
    }

    #[test]
    fn an_answer_that_arrives_after_a_pause_is_no_measurement() {
        let (env, time) = member();
        let asked_at = env.boottime();
        env.suspend(HOUR);
        time.measure(1, 100 * HOUR_MS, asked_at);
        assert_eq!((reading(&time), hours(time.now_ms())), (None, 100));
    }

    #[test]
    fn a_leader_never_moves_the_time_of_its_term() {
        let (_, time) = member();
        time.note_stamp(1, 100 * HOUR_MS);
        time.lead(2, 90 * HOUR_MS);
        assert_eq!(hours(time.now_ms()), 100, "it starts no earlier than the last stamp");
        measure(&time, 2, 200);
        measure(&time, 1, 200);
        assert_eq!(hours(time.now_ms()), 100);
    }

    #[test]
    fn a_fast_clock_does_not_run_away() {
        let (env, time) = member();
        for thousands in 1..=10 {
            measure(&time, 1, thousands * 1_000);
            env.suspend(1_001 * HOUR);
        }
        assert_eq!(hours(time.now_ms()), 11_001);
    }

    #[test]
    fn the_offset_to_the_time_of_day_follows_the_wall_clock() {
        let (env, time) = member();
        time.lead(1, env.unix_ms() - 2 * HOUR_MS);
        assert_eq!(hours(time.unix_offset_ms().cast_unsigned()), 2);
    }
}
