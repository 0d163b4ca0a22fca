//! The in-memory Raft log of the `cache` group. An append needs no sync, so every callback completes before the call
//! returns.

use std::{fmt::Debug, io, ops::RangeBounds, sync::Arc, time::Duration};

use openraft::{
    LogState, OptionalSend, RaftLogReader,
    storage::{IOFlushed, RaftLogStorage},
};
use parking_lot::Mutex;

use state::ids::Position;
use tokio::sync::oneshot;

use super::{
    LocalLog, READ_BYTES_MAX,
    deferred_free::DeferredFree,
    entry_size, half_open,
    span::{HasTerm, Span},
};
use crate::types::{Entry, LogId, TypeConfig, Vote, log_id, position};

/// A log that is lost with its process. Clones share it.
#[derive(Clone, Debug)]
pub struct MemoryLog {
    live: Arc<Mutex<Live>>,
    tail_bytes: u64,
}

#[derive(Debug)]
struct Live {
    span: Span<SizedEntry>,
    purged: DeferredFree<SizedEntry>,
    vote: Option<Vote>,
    committed: Option<LogId>,
}

/// An entry with its [size](entry_size::entry_memory_bytes).
#[derive(Debug)]
struct SizedEntry {
    entry: Entry,
    bytes: usize,
}

impl HasTerm for SizedEntry {
    fn term(&self) -> u64 {
        self.entry.log_id.leader_id.term
    }
}

impl MemoryLog {
    /// An empty log, without a vote, that keeps `tail_bytes` of entries for members that lag.
    pub fn new(tail_bytes: u64) -> Self {
        let live = Live { span: Span::after(None), purged: DeferredFree::default(), vote: None, committed: None };
        Self { live: Arc::new(Mutex::new(live)), tail_bytes }
    }
}

/// An empty log that keeps no tail for lagging members.
impl Default for MemoryLog {
    fn default() -> Self {
        Self::new(0)
    }
}

impl LocalLog for MemoryLog {
    fn stalled_for(&self) -> Duration {
        Duration::ZERO
    }

    fn has_space_for(&self, _: u64, _: bool) -> bool {
        true
    }

    fn release_spare_space(&self) {}

    fn tail_bytes(&self) -> u64 {
        self.tail_bytes
    }

    fn tail_start(&self, bytes: u64) -> u64 {
        self.live.lock().span.tail_start(bytes, |_, sized| sized.bytes as u64)
    }

    fn note_committed(&self, position: Position) -> oneshot::Receiver<io::Result<()>> {
        {
            let mut live = self.live.lock();
            live.committed = live.committed.max(Some(log_id(position)));
        }
        let (done, noted) = oneshot::channel();
        // The send cannot fail, because this function still holds the receiver.
        let _ = done.send(Ok(()));
        noted
    }
}

impl RaftLogReader<TypeConfig> for MemoryLog {
    async fn try_get_log_entries<RB>(&mut self, range: RB) -> io::Result<Vec<Entry>>
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        Ok(self.live.lock().span.range(half_open(&range)).map(|(_, sized)| sized.entry.clone()).collect())
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.live.lock().vote)
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        let live = self.live.lock();
        let mut entries = Vec::new();
        let mut bytes = 0;
        for (_, sized) in live.span.range(start..end) {
            bytes += sized.bytes;
            if bytes > READ_BYTES_MAX && !entries.is_empty() {
                break;
            }
            entries.push(sized.entry.clone());
        }
        Ok(entries)
    }
}

impl RaftLogStorage<TypeConfig> for MemoryLog {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        let live = self.live.lock();
        Ok(LogState { last_purged_log_id: live.span.purged().map(log_id), last_log_id: live.span.last().map(log_id) })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        self.live.lock().vote = Some(*vote);
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        self.live.lock().committed = committed;
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        Ok(self.live.lock().committed)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        {
            let mut live = self.live.lock();
            for entry in entries {
                let bytes = entry_size::entry_memory_bytes(&entry);
                live.span.push(entry.log_id.index, SizedEntry { entry, bytes }).map_err(io::Error::other)?;
                live.purged.free_some();
            }
        }
        callback.io_completed(Ok(()));
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        self.live.lock().span.truncate_after(last.map(|last| last.index));
        Ok(())
    }

    async fn purge(&mut self, upto: LogId) -> io::Result<()> {
        let Live { span, purged, .. } = &mut *self.live.lock();
        let mut entries = span.purge(position(&upto));
        // An idle group would keep them, and they are few.
        entries.retain(|sized| sized.bytes < READ_BYTES_MAX / 2);
        purged.take(entries);
        Ok(())
    }
}
