//! Gets a command its disk space before it enters the log.
//!
//! A writer can outrun compaction. Writes are therefore paced: together they may take the volume's headroom no faster than within a second, so
//! the less is left, the slower they get. That settles at the rate at which compaction frees space, without a write ever standing still.
//! On a large volume the store's runs gather before the space gets short, and they slow writes in the same way. So do those of the
//! followers that a commit needs.
//! The pace takes at most half of a write's time, so only a real lack of space refuses it.

use std::{
    sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed},
    time::Duration,
};

use parking_lot::Mutex;
use state::command::Command;
use storage::volume::{Admission, Balance, Purpose, Volume};
use tokio::time::{Instant, sleep, sleep_until};

use super::{DiskSpace, is_vital};
use crate::{Error, log::LocalLog};

/// The shortest time in which writes may take all of the headroom.
const DRAIN_TIME: Duration = Duration::from_secs(1);
/// The same while nothing can be freed, because a backup or a snapshot is being read. It then grows with the reader's time, so that the
/// headroom outlasts a long one.
const HELD_DRAIN_TIME: Duration = Duration::from_secs(8);
/// Writes may be this far ahead of their pace.
const BURST: Duration = Duration::from_millis(50);
/// The most that one command delays the next.
const SLOT_MAX: Duration = Duration::from_millis(500);
/// The same while nothing can be freed, or while a job waits for what is freed. It is half of an application's usual patience.
const LONG_SLOT_MAX: Duration = Duration::from_millis(2_500);
/// The disk space that writes may take in a second once the store has [too many runs](Balance::excess_runs). It halves with each so many more.
const LATE_BYTES_PER_SECOND: u64 = 64 << 20;
const RUNS_PER_HALVING: u32 = 8;
/// How often a command that waits asks for its space again.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// After this long, a command takes the space of the next higher priority, if it may.
const FLOOR_WAIT_MAX: Duration = Duration::from_millis(250);
/// The longest wait of a step of expiry for space in the log. A read that submits the step needs the rest of its deadline to settle the time.
const EXPIRY_WAIT_MAX: Duration = Duration::from_millis(300);
/// A write that has waited this long while nothing was being freed finds the disk full, whatever the estimate of the live data says.
const IDLE_WAIT_MAX: Duration = Duration::from_secs(1);
/// After this much of that time, the history has to give way first.
const HISTORY_WAIT: Duration = Duration::from_millis(250);
/// A write that has waited this long for a reader is starved. The rest of its time must suffice to end that reader and to compact.
const STARVED_WAIT: Duration = Duration::from_secs(1);
/// A follower that has waited this long is blocked.
const LONG_WAIT: Duration = Duration::from_secs(2);

/// The pace of one member's writes.
#[derive(Default)]
pub(super) struct Pace {
    /// When the commands so far have had their time.
    next_slot: Mutex<Option<Instant>>,
    /// Since when a reader has kept garbage on the disk.
    held_since: Mutex<Option<Instant>>,
    blocked_appends: AtomicUsize,
    /// The space for which a write has waited although nothing was left to take back, or 0.
    missing_bytes: AtomicU64,
    is_compacting: AtomicBool,
}

impl Pace {
    /// Whether waiting for space has not helped.
    pub(super) fn is_blocked(&self) -> bool {
        self.blocked_appends.load(Relaxed) > 0 || self.missing_bytes.load(Relaxed) > 0
    }

    pub(super) fn is_compacting(&self) -> bool {
        self.is_compacting.load(Relaxed)
    }

    /// When a command of this size may go on. `None` if it need not wait.
    fn slot(&self, balance: &Balance, bytes: u64, deadline: Instant) -> Option<Instant> {
        /// Nothing writes this much in a few seconds, so a large volume costs no reading of the clock.
        const AMPLE_BYTES: u64 = 8 << 30;
        let spare_bytes = if balance.is_backing_up { balance.spare().max(balance.headroom() / 2) } else { u64::MAX };
        let left_bytes = balance.headroom().min(spare_bytes).max(1);
        let excess_runs = balance.excess_runs.max(balance.quorum_excess_runs);
        if left_bytes >= AMPLE_BYTES && excess_runs == 0 {
            return None;
        }
        let (now, mut held_since) = (Instant::now(), self.held_since.lock());
        *held_since = (balance.held > 0).then(|| held_since.unwrap_or(now));
        let held = held_since.map_or(Duration::ZERO, |since| now - since);
        let (drain_time, slot_max) = match held > DRAIN_TIME || spare_bytes == left_bytes {
            true => (HELD_DRAIN_TIME + 2 * held, LONG_SLOT_MAX),
            false if balance.uncovered() > 0 => (DRAIN_TIME, LONG_SLOT_MAX),
            false => (DRAIN_TIME, SLOT_MAX),
        };
        let mut slot = drain_time.mul_f64(bytes as f64 / left_bytes as f64).min(slot_max);
        if excess_runs > 0 {
            let rate = LATE_BYTES_PER_SECOND >> (excess_runs / RUNS_PER_HALVING);
            slot = slot.max(Duration::from_secs_f64(bytes as f64 / rate as f64).min(LONG_SLOT_MAX));
        }
        let mut next_slot = self.next_slot.lock();
        let next = next_slot.map_or(now, |next| next.max(now));
        let start = next.min(now + deadline.saturating_duration_since(now) / 2);
        *next_slot = Some(next.max(start + slot));
        (start > now + BURST).then(|| start - BURST)
    }
}

/// What becomes of a command that is not refused.
enum Decision<'a> {
    Admitted(Option<Admission<'a>>),
    WaitsAsDelete(&'a Volume),
    /// It waits for its slot, if it has one, and then for the space.
    WaitsAsWrite(&'a Volume, Option<Instant>),
}

/// Counts an append as blocked until it is dropped.
struct Blocked<'a>(&'a AtomicUsize);

impl Drop for Blocked<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Relaxed);
    }
}

/// A command takes its size in the log, and as much again in the next checkpoint.
fn disk_bytes(bytes: u64) -> u64 {
    2 * bytes
}

impl DiskSpace {
    pub(crate) fn note_compacting(&self, is_compacting: bool) {
        self.pace.is_compacting.store(is_compacting, Relaxed);
    }

    /// Lets writes in again once the space that they have missed is there.
    pub(crate) fn note_headroom(&self, bytes: u64) {
        self.pace.missing_bytes.update(Relaxed, Relaxed, |missing| if missing <= bytes { 0 } else { missing });
    }

    /// Waits until the leader may propose a command of this size. The caller keeps the result until the command is applied.
    ///
    /// # Errors
    /// [`Error::DiskFull`], and [`Error::Overloaded`] if the space is not there by the deadline.
    pub(crate) async fn admit(
        &self,
        (command, bytes): (&Command, u64),
        log: &dyn LocalLog,
        deadline: Instant,
    ) -> Result<Option<Admission<'_>>, Error> {
        match self.decide(command, bytes, deadline)? {
            Decision::Admitted(admission) => Ok(admission),
            Decision::WaitsAsDelete(volume) => {
                let wait_max = if matches!(command, Command::Expire(_)) { EXPIRY_WAIT_MAX } else { LONG_WAIT };
                Box::pin(self.admit_delete(volume, log, bytes, deadline.min(Instant::now() + wait_max))).await
            }
            Decision::WaitsAsWrite(volume, slot) => {
                Box::pin(self.admit_write(volume, bytes, slot, deadline)).await.map(Some)
            }
        }
    }

    fn decide(&self, command: &Command, bytes: u64, deadline: Instant) -> Result<Decision<'_>, Error> {
        let lacks_space = self.lacks_disk_space();
        let volume = match &self.volume {
            _ if is_vital(command) => return Ok(Decision::Admitted(None)),
            Some(volume) => volume,
            None if lacks_space && !command.frees_space() => return Err(Error::DiskFull),
            None => return Ok(Decision::Admitted(None)),
        };
        let balance = &volume.balance();
        let may_grow = !lacks_space && balance.may_grow(bytes);
        if (balance.is_short() || !may_grow) && command.frees_space() {
            return Ok(Decision::WaitsAsDelete(volume));
        } else if !may_grow {
            return Err(Error::DiskFull);
        }
        let slot = self.pace.slot(balance, disk_bytes(bytes), deadline);
        let admission = if slot.is_none() { volume.admit(Purpose::Write, disk_bytes(bytes)).ok() } else { None };
        Ok(admission.map_or(Decision::WaitsAsWrite(volume, slot), |it| Decision::Admitted(Some(it))))
    }

    async fn admit_write<'a>(
        &self,
        volume: &'a Volume,
        bytes: u64,
        slot: Option<Instant>,
        deadline: Instant,
    ) -> Result<Admission<'a>, Error> {
        let (began, mut idle) = (Instant::now(), Duration::ZERO);
        sleep_until(slot.unwrap_or(began)).await;
        loop {
            if self.lacks_disk_space() || !volume.balance().may_grow(bytes) {
                return Err(Error::DiskFull);
            } else if let Ok(admission) = volume.admit(Purpose::Write, disk_bytes(bytes)) {
                return Ok(admission);
            } else if Instant::now() + POLL_INTERVAL >= deadline {
                return Err(Error::Overloaded);
            }
            if idle >= IDLE_WAIT_MAX {
                self.pace.missing_bytes.store(disk_bytes(bytes), Relaxed);
            }
            volume.note(|balance| {
                let is_idle = !self.pace.is_compacting() && balance.held == 0 && balance.dirty < balance.step();
                let has_history = balance.can_history_give_way();
                balance.is_history_wanted |= has_history && idle >= HISTORY_WAIT;
                idle += if is_idle && !(has_history && idle >= HISTORY_WAIT) { POLL_INTERVAL } else { Duration::ZERO };
                balance.wanted = balance.wanted.max(disk_bytes(bytes));
                balance.starved_writes += u64::from(balance.held > 0 && began.elapsed() > STARVED_WAIT);
            });
            self.shortage.notify_one();
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Without the ledger's consent a delete goes on slowly, since it may be the only way to any space.
    async fn admit_delete<'a>(
        &self,
        volume: &'a Volume,
        log: &dyn LocalLog,
        bytes: u64,
        deadline: Instant,
    ) -> Result<Option<Admission<'a>>, Error> {
        let began = Instant::now();
        loop {
            let admission = volume.admit(Purpose::Delete, disk_bytes(bytes)).ok();
            if log.has_space_for(bytes, false) && (admission.is_some() || began.elapsed() >= FLOOR_WAIT_MAX) {
                return Ok(admission);
            } else if Instant::now() + POLL_INTERVAL >= deadline {
                return Err(Error::DiskFull);
            }
            self.shortage.notify_one();
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits until a follower may log entries of this size. They cannot be refused, and deletes may wait behind them. So writes that were on
    /// their way when the volume filled up get the space of deletes, slowly.
    pub(crate) async fn admit_entries(&self, bytes: u64, frees_space: impl Fn() -> bool) {
        let Some(volume) = &self.volume else { return };
        let fits = |purpose| volume.admit(purpose, disk_bytes(bytes)).is_ok();
        if fits(Purpose::Write) {
            return;
        }
        let (began, frees_space, mut blocked) = (Instant::now(), frees_space(), None);
        loop {
            let has_waited = began.elapsed() >= FLOOR_WAIT_MAX;
            if fits(Purpose::Write)
                || (frees_space && has_waited)
                || ((frees_space || has_waited) && fits(Purpose::Delete))
            {
                return;
            }
            if blocked.is_none() && (began.elapsed() > LONG_WAIT || !volume.balance().may_grow(bytes)) {
                self.pace.blocked_appends.fetch_add(1, Relaxed);
                blocked = Some(Blocked(&self.pace.blocked_appends));
            }
            volume.note(|balance| balance.wanted = balance.wanted.max(disk_bytes(bytes)));
            self.shortage.notify_one();
            sleep(POLL_INTERVAL).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{path::Path, sync::Arc};

    use state::{
        command::{Condition, Mode, Write, Writes},
        kv::{Key, Value},
    };
    use storage::fs::faulty::FaultyDisk;

    use super::*;
    use crate::log::memory::MemoryLog;

    const MIB: u64 = 1 << 20;

    fn space() -> (DiskSpace, Arc<Volume>) {
        let disk = FaultyDisk::new();
        disk.set_capacity(Some(256 * MIB));
        let volume = Volume::new(Arc::new(disk), Path::new("/"));
        volume.fit_segments(4 * MIB..=4 * MIB);
        (DiskSpace { volume: Some(volume.clone()), ..DiskSpace::new(Arc::new(|| false)) }, volume)
    }

    /// Admits a put of so many bytes, or a delete. Returns the milliseconds that it has waited.
    async fn admit(space: &DiskSpace, bytes: Option<usize>) -> Result<u128, Error> {
        admit_within(space, bytes, Duration::from_secs(5)).await
    }

    async fn admit_within(space: &DiskSpace, bytes: Option<usize>, time: Duration) -> Result<u128, Error> {
        let (key, condition) = (Key::new("k", 9).unwrap(), Condition::Always);
        let write = match bytes {
            Some(bytes) => Write::put(key, Value::new(vec![0; bytes], bytes).unwrap(), condition),
            None => Write::Delete { key, condition },
        };
        let (command, began) = (Command::Writes(Writes::of_root([write], Mode::Plain)), Instant::now());
        space.admit((&command, command.weight_bytes() as u64), &MemoryLog::default(), began + time).await?;
        Ok(began.elapsed().as_millis())
    }

    #[tokio::test(start_paused = true)]
    async fn a_checkpoint_without_space_refuses_writes_only_if_the_shortage_lasts_or_the_data_does_not_fit() {
        for (stored, failures, is_refusing) in [(0, 10, false), (0, 11, true), (256 * MIB, 1, true)] {
            let ((space, volume), was_full, mut attempts) = (space(), AtomicBool::new(false), 0);
            volume.note(|balance| balance.stored = stored);
            let attempt = || {
                attempts += 1;
                std::future::ready(if attempts > failures {
                    Ok(())
                } else {
                    Err(storage::Error::DiskFull { path: "run".into() })
                })
            };
            let on_full = || was_full.store(true, Relaxed);
            space.retry_while_full("a checkpoint", &MemoryLog::default(), on_full, attempt).await.unwrap();
            assert_eq!((was_full.into_inner(), space.is_full()), (is_refusing, false), "{stored}, {failures}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn writes_get_slower_as_the_headroom_shrinks_and_deletes_do_not() {
        let (space, volume) = space();
        let mut times = Vec::new();
        for headroom in [200 * MIB, 20 * MIB] {
            let _garbage = volume.reserve(Purpose::Store, volume.balance().headroom() - headroom).unwrap();
            let began = Instant::now();
            for _ in 0..100 {
                admit(&space, Some(100 << 10)).await.unwrap();
            }
            times.push(began.elapsed().as_millis() / 100);
        }
        assert_eq!(times, [0, 9]);
        let _garbage = volume.reserve(Purpose::Store, volume.balance().headroom()).unwrap();
        space.note_compacting(true);
        assert_eq!((admit(&space, None).await, admit(&space, Some(9)).await), (Ok(0), Err(Error::Overloaded)));
        space.note_compacting(false);
        assert_eq!((admit(&space, Some(9)).await, space.is_full()), (Err(Error::DiskFull), true));
        space.note_headroom(MIB);
        assert!(!space.is_full());
    }

    #[tokio::test(start_paused = true)]
    async fn writes_get_slower_as_runs_gather_although_there_is_space() {
        let mut times = Vec::new();
        for own_and_quorums in [(0, 0), (16, 0), (32, 16), (48, 0), (16, 32)] {
            let ((space, volume), began) = (space(), Instant::now());
            volume.note(|balance| (balance.excess_runs, balance.quorum_excess_runs) = own_and_quorums);
            for _ in 0..17 {
                admit(&space, Some(512 << 10)).await.unwrap();
            }
            times.push(began.elapsed().as_secs_f64().round());
        }
        assert_eq!(times, [0.0, 1.0, 4.0, 16.0, 4.0]);
    }

    #[tokio::test(start_paused = true)]
    async fn large_writes_get_only_a_trickle_of_the_space_that_a_job_waits_for() {
        let (space, volume) = space();
        let _garbage = volume.reserve(Purpose::Store, volume.balance().headroom() - 10 * MIB).unwrap();
        let _job = volume.claim(30 * MIB).unwrap();
        assert_eq!(volume.balance().headroom(), MIB / 2);
        admit(&space, Some(1 << 19)).await.unwrap();
        assert_eq!(admit(&space, Some(1 << 19)).await.unwrap() / 100, 19);
        let impatient = admit_within(&space, Some(9), timing::REQUEST_TIME_MAX).await;
        assert_eq!(impatient, Ok(325), "a write that cannot wait for its slot is slowed, and not refused");
    }

    #[tokio::test(start_paused = true)]
    async fn a_write_asks_for_the_space_of_the_history_before_it_finds_the_disk_full() {
        let (space, volume) = space();
        let _all = volume.reserve(Purpose::Store, volume.balance().headroom()).unwrap();
        volume.note(|balance| balance.history = 30 * MIB);
        assert_eq!((admit(&space, Some(9)).await, volume.balance().is_history_wanted), (Err(Error::Overloaded), true));
        volume.note(|balance| balance.is_history_pinned = true);
        assert_eq!(admit(&space, Some(9)).await, Err(Error::DiskFull));
    }

    #[tokio::test(start_paused = true)]
    async fn only_growth_is_refused_when_nothing_can_be_taken_back() {
        let (space, volume) = space();
        volume.note(|balance| balance.stored = 230 * MIB);
        let _all = volume.reserve(Purpose::Manifest, 256 * MIB).unwrap();
        assert_eq!((admit(&space, Some(9)).await, admit(&space, None).await), (Err(Error::DiskFull), Ok(250)));
    }
}
