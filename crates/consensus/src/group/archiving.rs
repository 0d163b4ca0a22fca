//! Gives the archive its entries, and keeps them in the log until it has them.

use std::{io, ops::Range};

use openraft::{EntryPayload, RaftLogReader as _};
use state::apply::{Content, Entry};
use storage::disk::DiskEngine;

use super::Group;
use crate::{
    apply::encode_membership,
    log::{LocalLog as _, disk::DiskLog},
    types::position,
};

impl Group<DiskEngine> {
    /// Reads the first applied entries of a range, up to about a MiB. Returns none if there is none yet, and `None` if this member's `log`
    /// no longer has the first.
    ///
    /// # Errors
    /// When the log or the state cannot be read.
    pub async fn applied_entries(&self, log: &DiskLog, indexes: Range<u64>) -> io::Result<Option<Vec<Entry>>> {
        let Range { start: first, end } = indexes;
        let applied = self.local().applied().map_err(io::Error::other)?.position;
        let Some(applied) = applied.filter(|applied| applied.index >= first) else { return Ok(Some(Vec::new())) };
        // Just after a snapshot is installed, the log may still hold entries that were never committed.
        if !log.has(applied) {
            return Ok(None);
        }
        let entries = log.clone().limited_get_log_entries(first, end.min(applied.index + 1)).await?;
        let convert = |entry: crate::types::Entry| Entry {
            position: position(&entry.log_id),
            content: match entry.payload {
                EntryPayload::Blank => Content::Blank,
                EntryPayload::Normal(proposal) => Content::Batch(proposal.0),
                EntryPayload::Membership(membership) => Content::Membership(encode_membership(&membership)),
            },
        };
        let has_first = entries.first().is_some_and(|entry| entry.log_id.index == first);
        Ok(has_first.then(|| entries.into_iter().map(convert).collect()))
    }

    /// The index of the first entry in this member's `log`.
    pub fn first_index(&self, log: &DiskLog) -> u64 {
        log.tail_start(u64::MAX)
    }

    /// Stops keeping the entries after the snapshots that were sent, as if some seconds had passed.
    #[cfg(any(test, feature = "testing"))]
    pub fn end_lingering_pins(&self) {
        self.inner.source.pins.end_lingering();
    }

    /// Changes [`Options::unarchived_bytes_max`](crate::Options::unarchived_bytes_max).
    pub fn keep_unarchived(&self, bytes_max: u64) {
        self.inner.source.pins.keep_unarchived(bytes_max);
    }
}
