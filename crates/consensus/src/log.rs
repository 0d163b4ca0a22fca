//! The two Raft logs of a node: [`disk`] for the `values` group, and [`memory`] for the `cache` group.
//!
//! Both implement openraft's storage traits, and [`LocalLog`] for the rest of this crate. Both hold their entries in a
//! `span`: a purge point and the consecutive entries after it. They estimate an entry's size with `entry_size`, and
//! free purged entries a few at a time (`deferred_free`).

#[cfg(test)]
pub(crate) mod counting_log;
mod deferred_free;
pub mod disk;
pub(crate) mod entry_size;
pub mod memory;
pub(crate) mod pins;
mod span;

use std::{
    io,
    ops::{Bound, Range, RangeBounds},
    time::Duration,
};

use state::ids::Position;
use tokio::sync::oneshot;

/// The most bytes of entries that one bounded read returns. A read always returns at least one entry.
pub const READ_BYTES_MAX: usize = 1_048_576;

/// The operations that a group needs from its log in addition to openraft's.
pub trait LocalLog: Send + Sync + 'static {
    /// Returns how long the current write or sync has taken, or zero if there is none. Waiting for space on a full disk
    /// does not count.
    fn stalled_for(&self) -> Duration;

    /// Whether entries of `bytes` can be written now. While the disk has no space for the next segment, the rest of the
    /// current one is reserved for `vital` entries and for votes.
    fn has_space_for(&self, bytes: u64, vital: bool) -> bool;

    /// Prepares for commands of this size, so that the first of them does not wait for that.
    fn expect_commands(&self, _bytes: u64) {}

    /// Lets the log keep several writes in flight from now on. Directory format 14 lacks their records.
    fn allow_overlap(&self) {}

    /// Whether the disk is so slow that writes would overlap, if they came at once.
    fn is_slow(&self) -> bool {
        false
    }

    /// Whether the log now begins a write without waiting for the earlier ones.
    fn overlaps(&self) -> bool {
        false
    }

    /// Frees the disk space that the log has preallocated only for speed. Called when another writer finds the disk
    /// full.
    fn release_spare_space(&self);

    /// Returns how many bytes of checkpointed entries the log keeps for lagging members.
    fn tail_bytes(&self) -> u64;

    /// Returns the first index of the longest tail of the log whose stored size is at most `bytes`. If the last entry
    /// alone is larger, returns the index after it.
    fn tail_start(&self, bytes: u64) -> u64;

    /// Records that everything up to `position` is committed, even if the log does not hold those entries yet. The
    /// receiver completes once this record and all earlier writes to the log are durable.
    fn note_committed(&self, position: Position) -> oneshot::Receiver<io::Result<()>>;
}

/// Flattens the result of [`LocalLog::note_committed`]. A log that has stopped drops the sender.
pub(crate) fn noted(answer: Result<io::Result<()>, oneshot::error::RecvError>) -> io::Result<()> {
    answer.unwrap_or_else(|_| Err(io::Error::new(io::ErrorKind::BrokenPipe, "the log has ended")))
}

/// A range of indexes as `start..end`.
fn half_open(range: &impl RangeBounds<u64>) -> Range<u64> {
    let start = match range.start_bound() {
        Bound::Included(&start) => start,
        Bound::Excluded(&start) => start.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(&end) => end.saturating_add(1),
        Bound::Excluded(&end) => end,
        Bound::Unbounded => u64::MAX,
    };
    start..end
}
