//! The figures of the ledger, and the one place that divides a volume.
//!
//! ```text
//! | live data | spare: history, backups, restores | slack / 2 | working reserve |
//! |           the store's limit            |      slack       | working reserve |
//! ```
//!
//! The whole is the *capacity*: the free space and this node's files. Deleting data does not change it. The *slack* holds the log, the next
//! checkpoint and the garbage that waits for compaction. The less of it there is, the more often compaction rewrites each row.

use std::ops::RangeInclusive;

use super::Shortage;
use crate::fs::FREED_BYTES_MAX;

/// What disk space is reserved for, in the order of priority.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// The store's manifest, without which no file can be freed.
    Manifest,
    /// A segment of the log.
    Log,
    /// A checkpoint, or a step of a pass of compaction.
    Store,
    /// A command that frees space.
    Delete,
    /// Any other command.
    Write,
    /// A merge that only makes reads faster.
    Merge,
    /// A snapshot that arrives.
    Snapshot,
    /// The history, a backup or a restore.
    Job,
}

/// The figures of a ledger at one moment, in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub struct Balance {
    /// The rows in memory, which the next checkpoint writes.
    pub dirty: u64,
    /// The tenants' keys and values.
    pub stored: u64,
    /// What the store's live rows take beyond their keys and values, as compaction has last measured it.
    pub overhead: u64,
    /// Those keys and values.
    pub measured: u64,
    /// The files of a history that gives way to the store.
    pub history: u64,
    /// Whether a restore keeps that history from giving way.
    pub is_history_pinned: bool,
    /// Whether a write waits for the space of that history, because nothing else is left to take back.
    pub is_history_wanted: bool,
    /// Whether that history is making a backup, beside which its log must fit.
    pub is_backing_up: bool,
    /// The garbage that compaction has replaced, and that a long reader keeps on the disk.
    pub held: u64,
    /// How many writes have waited too long for such a reader.
    pub starved_writes: u64,
    /// The number of upper runs by which compaction is so far behind that writes are slowed.
    pub excess_runs: u32,
    /// The same for the slowest follower that a commit needs.
    pub quorum_excess_runs: u32,
    /// The space for which the largest command has waited lately.
    pub wanted: u64,
    pub(super) free: u64,
    pub(super) ballast: u64,
    /// The files of the log, of the store and of jobs.
    files: [u64; 3],
    /// The reservations that no file has taken yet, and the jobs' and the commands' parts of them.
    reserved: u64,
    claimed: u64,
    admitted: u64,
    segment: u64,
}

impl Balance {
    /// The disk space that this node could use.
    #[inline]
    pub fn capacity(&self) -> u64 {
        self.free + self.ballast + self.history + self.log() + self.store() + self.scratch()
    }

    /// The most keys and values that the tenants should have together. The overhead is measured late, and only roughly after a flush. So
    /// it counts in proportion to what is still stored, or a delete could lower this limit.
    pub fn stored_max(&self) -> u64 {
        let whole = self.measured.max(self.overhead / 16).max(1);
        let overhead = u128::from(self.overhead) * u128::from(self.stored.min(whole)) / u128::from(whole);
        // Overwriting the largest value takes its size in the log, in a checkpoint and as garbage.
        let overwrite = (self.capacity() / 2).saturating_sub(40 << 20).min(64 << 20);
        self.beside(self.slack().max(overwrite)).saturating_sub(overhead as u64)
    }

    /// Whether a command of this size fits once everything is taken back. Beyond the store's limit, three quarters of the slack are a margin for
    /// quotas that are late or too large.
    #[inline]
    pub fn may_grow(&self, bytes: u64) -> bool {
        let pinned = if self.is_history_pinned { self.history } else { 0 };
        self.live() + pinned + self.files[2] <= self.beside((self.slack() / 4).max(3 * bytes))
    }

    /// The free space above the floor of tenants' writes. Of the space that jobs have claimed, writes get a trickle, so that they never stand still.
    #[inline]
    pub fn headroom(&self) -> u64 {
        let bytes = self.available(Purpose::Write);
        bytes.saturating_sub(self.claimed).max(bytes.min(self.slack() / 128))
    }

    /// The headroom with which a long reader should begin, if there is much less. Compaction frees nothing while it reads.
    pub fn headroom_for_reader(&self) -> Option<u64> {
        Some(self.spare().min(self.slack() / 2)).filter(|bytes| self.headroom() < bytes / 3 * 2)
    }

    /// Whether everything that nobody needs should be given back now.
    #[inline]
    pub fn is_short(&self) -> bool {
        self.headroom() <= (self.slack() / 4).max(self.wanted)
    }

    /// Whether the history has space that is worth taking back.
    pub fn can_history_give_way(&self) -> bool {
        self.history > self.step() / 8 && !self.is_history_pinned
    }

    /// What must be taken back before every reservation is backed by free space. A job that is under way may use the floor of writes.
    pub fn uncovered(&self) -> u64 {
        (self.above(Purpose::Delete) - self.claimed.cast_signed()).min(0).unsigned_abs()
    }

    /// What jobs can still claim.
    pub fn spare(&self) -> u64 {
        self.spare_or_excess().max(0).unsigned_abs()
    }

    /// The same for files that never give way. They leave the tenants as much again as they leave the slack.
    pub fn spare_for_good(&self) -> u64 {
        self.spare().saturating_sub(self.slack())
    }

    /// By how much the capacity must grow for jobs to get `bytes` more. The slack grows with it.
    pub fn growth_for(&self, bytes: u64) -> u64 {
        bytes + bytes / 7 + self.segment / 2
    }

    /// The size of a history that leaves space to restore a fifth of the capacity. That needs two copies: the past, and the tenant's keys.
    pub fn history_max(&self) -> u64 {
        let with_jobs = self.beside(self.slack() / 2);
        with_jobs.saturating_sub((self.capacity() / 100 * 43).max(self.live()))
    }

    /// The most bytes of one tenant that can be restored after a flush, while the history keeps its size.
    pub fn restorable(&self) -> u64 {
        self.beside(self.slack() / 2).saturating_sub(self.live() + self.history) / 11 * 10
    }

    /// The size of a checkpoint, and of a step of compaction.
    pub fn step(&self) -> u64 {
        (self.capacity() / 64).max(self.segment / 2)
    }

    /// How much of a replaced file is freed at once. That is more when much of the store is garbage, so that a flush of any size takes only
    /// some hundred syncs.
    pub fn freed_at_once(&self) -> u64 {
        (self.store().saturating_sub(self.live() / 2 * 3) / 128).max(FREED_BYTES_MAX)
    }

    /// The most bytes of log that are kept for the archive. Twice as much is kept for a member that catches up.
    pub fn kept_log(&self) -> u64 {
        (self.slack() / 3).max(self.spare() / 3)
    }

    /// How far an estimate of the live data may be off without harm.
    pub fn tolerance(&self) -> u64 {
        self.slack() / 8
    }

    /// The disk space that the node takes, by the names under which operators see it.
    pub fn uses(&self) -> [(&'static str, u64); 6] {
        let data_bytes = self.live().min(self.store());
        [
            ("data", data_bytes),
            ("garbage", self.store() - data_bytes),
            ("log", self.log()),
            ("history", self.history),
            ("restore", self.scratch()),
            ("ballast", self.ballast),
        ]
    }

    /// The disk space of the log's files.
    pub fn log(&self) -> u64 {
        self.files[0]
    }

    /// The disk space of the store's files, with their garbage.
    pub fn store(&self) -> u64 {
        self.files[1]
    }

    /// The disk space of a restore's scratch files.
    pub fn scratch(&self) -> u64 {
        self.files[2]
    }

    /// The disk space of the ballast.
    pub fn ballast(&self) -> u64 {
        self.ballast
    }

    /// The free space, as the file system has last reported it.
    pub fn free(&self) -> u64 {
        self.free
    }

    /// What `purpose` can reserve now.
    pub fn available(&self, purpose: Purpose) -> u64 {
        self.above(purpose).max(0).unsigned_abs()
    }

    #[inline]
    pub(super) fn floor(&self, purpose: Purpose) -> u64 {
        match purpose {
            Purpose::Manifest => 0,
            // The last of the ballast is kept for the way out of a flush. Another program may take all that other steps free.
            Purpose::Log | Purpose::Store if self.stored > self.store() / 8 => self.segment / 8,
            Purpose::Log | Purpose::Store => self.margin(),
            // The log's next segment, and a small step of compaction.
            Purpose::Delete => self.dirty + self.segment * 3 / 2,
            Purpose::Write | Purpose::Merge | Purpose::Snapshot | Purpose::Job => self.dirty + 2 * self.segment,
        }
    }

    /// What a write leaves free for the file system's own blocks, and for other threads that write at that moment.
    #[inline]
    pub(super) fn margin(&self) -> u64 {
        self.segment / 64
    }

    pub(super) fn fit_segments(&mut self, range: RangeInclusive<u64>) -> u64 {
        self.segment = (self.capacity() / 128).next_power_of_two().min(*range.end()).max(*range.start());
        self.segment
    }

    #[inline]
    pub(super) fn reserve(&mut self, purpose: Purpose, bytes: u64) -> Result<(), Shortage> {
        require(bytes, self.above(purpose))?;
        if purpose == Purpose::Job {
            return self.claim(bytes);
        }
        self.reserved += bytes;
        self.admitted += if matches!(purpose, Purpose::Delete | Purpose::Write) { bytes } else { 0 };
        Ok(())
    }

    pub(super) fn claim(&mut self, bytes: u64) -> Result<(), Shortage> {
        require(bytes, self.spare_or_excess())?;
        (self.reserved, self.claimed) = (self.reserved + bytes, self.claimed + bytes);
        Ok(())
    }

    #[inline]
    pub(super) fn release(&mut self, purpose: Purpose, bytes: u64) {
        self.reserved -= bytes;
        self.claimed -= if purpose == Purpose::Job { bytes } else { 0 };
        self.admitted -= if matches!(purpose, Purpose::Delete | Purpose::Write) { bytes } else { 0 };
    }

    pub(super) fn files_mut(&mut self, purpose: Purpose) -> &mut u64 {
        &mut self.files[match purpose {
            Purpose::Log | Purpose::Delete | Purpose::Write => 0,
            Purpose::Manifest | Purpose::Store | Purpose::Merge | Purpose::Snapshot => 1,
            Purpose::Job => 2,
        }]
    }

    #[inline]
    fn above(&self, purpose: Purpose) -> i64 {
        // A claim may be far larger than the free space, and must not stop what comes before it.
        let outranked = match purpose {
            Purpose::Manifest | Purpose::Store | Purpose::Delete | Purpose::Write => self.claimed,
            // Commands have reserved their space for the log, and keep it until they are applied.
            Purpose::Log => self.claimed + self.admitted,
            Purpose::Merge | Purpose::Snapshot | Purpose::Job => 0,
        };
        (self.free + self.ballast).cast_signed() - (self.reserved - outranked + self.floor(purpose)).cast_signed()
    }

    fn spare_or_excess(&self) -> i64 {
        let taken = self.live() + self.history + self.files[2] + self.claimed;
        self.capacity().cast_signed() - (self.working_reserve() + self.slack() / 2 + taken).cast_signed()
    }

    #[inline]
    fn live(&self) -> u64 {
        self.stored + self.overhead
    }

    #[inline]
    fn slack(&self) -> u64 {
        self.capacity() / 8 + (self.capacity() / 8).min(64 << 20)
    }

    /// The floor of writes, and a log that is purged up to its tail: that, a segment that is partly purged, the current one and the next.
    #[inline]
    fn working_reserve(&self) -> u64 {
        6 * self.segment
    }

    /// The capacity that remains beside the working reserve and `bytes`.
    #[inline]
    fn beside(&self, bytes: u64) -> u64 {
        self.capacity().saturating_sub(self.working_reserve() + bytes)
    }
}

fn require(bytes: u64, available: i64) -> Result<(), Shortage> {
    match i128::from(bytes) - i128::from(available) {
        missing @ 1.. if bytes > 0 => Err(Shortage { missing_bytes: missing.try_into().unwrap_or(u64::MAX) }),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    /// An empty volume that offers so many MiB.
    fn empty(free_mib: u64) -> Balance {
        let mut balance = Balance { free: free_mib * MIB, ..Balance::default() };
        balance.fit_segments(4 * MIB + MIB / 4..=16 * MIB);
        balance
    }

    /// Ext4 offers about this much of 256 MiB, 1 GiB and 8 GiB. Rows of 1 kB have less than 4 % of overhead.
    #[test]
    fn small_volumes_hold_what_is_promised() {
        for (free_mib, promised_mib) in [(207, 80), (906, 600), (7_540, 6_144)] {
            let stored = promised_mib * MIB;
            let balance = Balance { stored, measured: stored, overhead: stored / 25, ..empty(free_mib) };
            assert!(balance.stored_max() >= promised_mib * MIB, "{} of {free_mib}", balance.stored_max() / MIB);
        }
    }

    #[test]
    fn the_overhead_of_deleted_data_does_not_lower_the_limit() {
        let lost_mib = |stored, measured| {
            let balance = Balance { stored: stored * MIB, measured: measured * MIB, overhead: 8 * MIB, ..empty(207) };
            (empty(207).stored_max() - balance.stored_max()) / MIB
        };
        assert_eq!([lost_mib(130, 120), lost_mib(120, 120), lost_mib(30, 120), lost_mib(0, 120)], [8, 8, 2, 0]);
        assert_eq!([lost_mib(0, 0), lost_mib(1, 0)], [0, 8], "a rough estimate after a flush");
    }

    #[test]
    fn a_fifth_of_the_volume_can_be_restored_beside_the_largest_history_which_holds_its_backup() {
        for free_mib in [207, 906, 7_540, 1 << 20] {
            let fifth = free_mib * MIB / 5;
            let mut balance = Balance { stored: fifth, overhead: fifth / 25, ..empty(free_mib) };
            balance.history = balance.history_max();
            balance.free -= balance.history;
            assert!(balance.history > fifth * 3 / 2 && balance.restorable() >= fifth, "{free_mib}");
        }
    }

    #[test]
    fn each_purpose_leaves_the_space_of_those_before_it() {
        use Purpose::*;
        let mut balance = Balance { dirty: 10 * MIB, ..empty(906) };
        for (purpose, left_kib) in [(Write, 26_624), (Delete, 22_528), (Store, 128), (Manifest, 0)] {
            let bytes = balance.available(purpose);
            assert_eq!(balance.reserve(purpose, bytes + 5), Err(Shortage { missing_bytes: 5 }));
            balance.reserve(purpose, bytes).unwrap();
            assert_eq!(balance.available(Manifest), left_kib << 10, "{purpose:?}");
        }
    }

    #[test]
    fn the_log_gets_the_space_that_a_write_has_reserved_for_it() {
        let mut balance = Balance { free: 41 * MIB, ..empty(207) };
        let bytes = balance.available(Purpose::Write);
        balance.reserve(Purpose::Write, bytes).unwrap();
        assert_eq!(balance.reserve(Purpose::Log, bytes / 2 + 2 * balance.segment), Ok(()));
    }

    #[test]
    fn the_last_space_goes_to_the_checkpoint_after_a_flush() {
        let full = Balance { stored: 100 * MIB, free: MIB, files: [0, 130 * MIB, 0], ..empty(906) };
        let flushed = Balance { stored: MIB, ..full };
        assert_eq!([full, flushed].map(|balance| balance.available(Purpose::Store) >> 10), [0, 896]);
    }

    #[test]
    fn the_largest_value_can_be_overwritten_at_the_limit_of_the_smallest_volume() {
        let stored = empty(207).stored_max() + empty(207).tolerance();
        assert!(Balance { stored, ..empty(207) }.may_grow(16 * MIB + 1_024));
    }

    #[test]
    fn a_claim_succeeds_once_the_volume_has_grown_by_the_named_amount() {
        for (free_mib, claimed_mib) in [(207, 160), (207, 400), (906, 900), (7_540, 9_000)] {
            let mut balance = empty(free_mib);
            let Shortage { missing_bytes } = balance.claim(claimed_mib * MIB).unwrap_err();
            balance.free += balance.growth_for(missing_bytes);
            assert_eq!(balance.claim(claimed_mib * MIB), Ok(()));
        }
    }

    #[test]
    fn garbage_changes_neither_the_limit_nor_what_jobs_can_claim() {
        let compacted = Balance { stored: 100 * MIB, free: 806 * MIB, files: [0, 100 * MIB, 0], ..empty(906) };
        let mut littered = Balance { free: 6 * MIB, files: [50 * MIB, 850 * MIB, 0], ..compacted };
        assert_eq!((littered.stored_max(), littered.spare()), (compacted.stored_max(), compacted.spare()));
        assert!(littered.is_short() && littered.may_grow(MIB) && !compacted.is_short());
        assert_eq!([compacted, littered].map(|balance| balance.freed_at_once() / MIB), [1, 5]);
        littered.claim(200 * MIB).unwrap();
        assert_eq!(littered.uncovered(), 206 * MIB);
    }

    #[test]
    fn a_claim_that_is_not_covered_yet_slows_writes_and_stops_nothing_before_it() {
        let mut balance = Balance { stored: 100 * MIB, free: 56 * MIB, files: [0, 850 * MIB, 0], ..empty(906) };
        balance.claim(200 * MIB).unwrap();
        assert!(balance.is_short() && (MIB..2 * MIB).contains(&balance.headroom()));
        for purpose in [Purpose::Write, Purpose::Delete, Purpose::Store, Purpose::Log] {
            balance.reserve(purpose, 8 * MIB).unwrap();
        }
        assert!(balance.reserve(Purpose::Merge, 1).is_err());
    }
}
