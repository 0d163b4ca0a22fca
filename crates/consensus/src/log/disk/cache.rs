//! Keeps the newest entries in memory. Replication and the state machine nearly always read those.

use std::{
    collections::VecDeque,
    sync::{Arc, Weak},
};

use openraft::EntryPayload;
use state::command::Batch;

use super::slot::{EntryState, Slot};
use crate::{
    log::{
        deferred_free::{self, DeferredFree},
        span::Span,
    },
    types::{Entry, LogId, Proposal},
};

/// The number of newest entries that stay cached whatever their size, within the cache's overall limit. The state
/// machine and up-to-date followers are about to read them.
///
/// Older entries are evicted early, because the allocator returns a command's memory to the connection's thread that
/// allocated it. After seconds in this cache, that memory would be cold when it is reused.
const RECENT_ENTRIES: usize = 16;
/// The newest entries also stay cached up to this size, whatever their number.
const RECENT_BYTES: usize = 128 << 10;

/// A contiguous suffix of the log, bounded in bytes.
pub(super) struct Cache {
    entries: VecDeque<Cached>,
    bytes: usize,
    bytes_max: usize,
    purged: DeferredFree<Cached>,
    /// The entry before `entries`, and its size. If it was too large to stay, its proposer still has it. Reading it back would make a second copy.
    evicted: Option<(LogId, Weak<Batch>, usize)>,
}

/// An entry with its [size](crate::log::entry_size).
struct Cached {
    entry: Entry,
    bytes: usize,
}

impl Cached {
    fn index(&self) -> u64 {
        self.entry.log_id.index
    }
}

impl Cache {
    /// An empty cache, bounded to `bytes_max`.
    pub(super) fn new(bytes_max: usize) -> Self {
        Self { entries: VecDeque::new(), bytes: 0, bytes_max, purged: DeferredFree::default(), evicted: None }
    }

    fn first(&self) -> Option<u64> {
        self.entries.front().map(Cached::index)
    }

    /// Returns the entry at `index` and its size.
    pub(super) fn get(&self, index: u64) -> Option<(Entry, usize)> {
        if let Some((log_id, batch, bytes)) = self.evicted.as_ref().filter(|(log_id, ..)| log_id.index == index) {
            return Some((
                Entry { log_id: *log_id, payload: EntryPayload::Normal(Proposal(batch.upgrade()?)) },
                *bytes,
            ));
        }
        let cached = self.entries.get(usize::try_from(index.checked_sub(self.first()?)?).ok()?)?;
        Some((cached.entry.clone(), cached.bytes))
    }

    /// Appends the log's new last entry, whose size is `bytes`.
    pub(super) fn push(&mut self, entry: Entry, bytes: usize) {
        self.bytes += bytes;
        self.entries.push_back(Cached { entry, bytes });
        self.purged.free_some();
    }

    /// Drops the entries after `last`, to mirror a truncation of the log.
    pub(super) fn truncate_after(&mut self, last: Option<u64>) {
        self.evicted.take_if(|(log_id, ..)| Some(log_id.index) > last);
        while let Some(cached) = self.entries.pop_back_if(|cached| Some(cached.index()) > last) {
            self.bytes -= cached.bytes;
        }
    }

    /// Drops the entries up to `upto`, to mirror a purge of the log.
    pub(super) fn purge(&mut self, upto: u64) {
        self.evicted.take_if(|(log_id, ..)| log_id.index <= upto);
        let count = self.entries.partition_point(|cached| cached.index() <= upto);
        self.bytes -= self.entries.range(..count).map(|cached| cached.bytes).sum::<usize>();
        self.purged.take(deferred_free::take_front(&mut self.entries, count));
    }

    /// Evicts the oldest durable entries until the cache is within its limits. Entries from index `new` on were just
    /// written and the state machine reads them next, so only the overall limit evicts them. Returns the evicted
    /// entries, so that the caller can free them after it has notified the waiters.
    pub(super) fn shrink(&mut self, span: &mut Span<Slot>, new: Option<u64>) -> Vec<Entry> {
        let mut old = Vec::new();
        let is_read = |first: Option<u64>| new.is_none_or(|new| first.is_some_and(|first| first < new));
        while self.bytes > self.bytes_max
            || (self.bytes > RECENT_BYTES && self.entries.len() > RECENT_ENTRIES && is_read(self.first()))
        {
            let written = |cached: &mut Cached| {
                let slot = span.get_mut(cached.index());
                slot.is_some_and(|slot| matches!(slot.state, EntryState::Written(_)))
            };
            let Some(cached) = self.entries.pop_front_if(written) else { break };
            self.bytes -= cached.bytes;
            self.evicted = match &cached.entry.payload {
                EntryPayload::Normal(Proposal(batch)) => {
                    Some((cached.entry.log_id, Arc::downgrade(batch), cached.bytes))
                }
                EntryPayload::Blank | EntryPayload::Membership(_) => None,
            };
            old.push(cached.entry);
        }
        old
    }
}

#[cfg(test)]
mod tests {
    use state::ids::Position;

    use super::{super::slot::Location, *};
    use crate::types::log_id;

    /// A log of entries 0, 1, 2 … of `bytes` each, of which the first `written` lie on the disk.
    fn log(bytes: &[usize], written: usize) -> (Span<Slot>, Cache) {
        let (mut span, mut cache) = (Span::after(None), Cache::new(64 << 20));
        for (index, bytes) in (0..).zip(bytes) {
            let location = Location { segment: 1, offset: 0, length: 0 };
            let is_written = index < written as u64;
            let state = if is_written { EntryState::Written(location) } else { EntryState::Queued(index) };
            span.push(index, Slot { term: 1, state }).unwrap();
            let log_id = log_id(Position { term: 1, index });
            cache.push(Entry { log_id, payload: EntryPayload::Blank }, *bytes);
        }
        (span, cache)
    }

    /// How many entries are left.
    fn shrunk((mut span, mut cache): (Span<Slot>, Cache), new: Option<u64>) -> usize {
        let (all, bytes) = (cache.entries.len(), cache.bytes);
        let old = cache.shrink(&mut span, new);
        assert!(old.iter().zip(0..).all(|(entry, index)| entry.log_id.index == index), "the oldest, in their order");
        assert_eq!(cache.first(), (all > old.len()).then_some(old.len() as u64));
        assert_eq!(cache.bytes, cache.entries.iter().map(|cached| cached.bytes).sum::<usize>());
        assert!(cache.bytes <= bytes && all == old.len() + cache.entries.len());
        cache.entries.len()
    }

    #[test]
    fn of_what_is_written_the_newest_stay_by_count_or_by_bytes() {
        assert_eq!(shrunk(log(&[100; 1_000], 1_000), None), 1_000, "few bytes");
        assert_eq!(shrunk(log(&[1_000; 1_000], 1_000), None), RECENT_BYTES / 1_000);
        assert_eq!(shrunk(log(&[1 << 20; 60], 60), None), RECENT_ENTRIES);
        assert_eq!(shrunk(log(&[20 << 20; 10], 10), None), 3, "no more than the cache's own bound");
    }

    #[test]
    fn what_was_written_just_now_stays_within_the_caches_own_bound() {
        assert_eq!(shrunk(log(&[1 << 20; 60], 60), Some(20)), 40);
        assert_eq!(shrunk(log(&[1 << 20; 60], 60), Some(50)), RECENT_ENTRIES);
        assert_eq!(shrunk(log(&[1 << 20; 100], 100), Some(20)), 64);
    }

    #[test]
    fn an_entry_that_is_too_large_is_found_while_its_proposer_has_it() {
        for is_truncated in [false, true] {
            let ((mut span, mut cache), batch) =
                (log(&[100 << 20], 1), Arc::new(Batch { time_unix_ms: 7, commands: Vec::new() }));
            cache.entries[0].entry.payload = EntryPayload::Normal(Proposal(batch.clone()));
            assert_eq!(cache.shrink(&mut span, Some(0)).len(), 1);
            assert_eq!(cache.get(0).unwrap().0.payload, EntryPayload::Normal(Proposal(batch.clone())));
            if is_truncated {
                cache.truncate_after(None)
            } else {
                drop(batch)
            }
            assert!(cache.get(0).is_none());
        }
    }

    #[test]
    fn what_is_not_written_stays() {
        assert_eq!(shrunk(log(&[1 << 20; 100], 0), None), 100);
        assert_eq!(shrunk(log(&[1 << 20; 100], 70), None), 30);
        assert_eq!(shrunk(log(&[1 << 20; 100], 90), None), RECENT_ENTRIES);
    }
}
