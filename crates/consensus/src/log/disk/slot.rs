//! The in-memory index of the log: each entry's term and location.

use crate::log::span::HasTerm;

/// The log's in-memory metadata for one entry.
#[derive(Clone, Copy, Debug)]
pub(super) struct Slot {
    /// The entry's term.
    pub(super) term: u64,
    /// Whether the entry is queued or written.
    pub(super) state: EntryState,
}

impl HasTerm for Slot {
    fn term(&self) -> u64 {
        self.term
    }
}

/// Whether an entry is still queued or already written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum EntryState {
    /// The entry is in the queue and in the cache. The ticket distinguishes it from a truncated entry with the same
    /// index.
    Queued(u64),
    /// In a segment, and durable.
    Written(Location),
}

/// The location of an entry's frame on the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Location {
    /// The segment's number.
    pub(super) segment: u64,
    /// The frame's offset in the segment.
    pub(super) offset: u32,
    /// The frame's length.
    pub(super) length: u32,
}
