//! The state that the log's threads and callers share: the in-memory log, and the queue of operations to write.

use std::{
    collections::{BTreeMap, VecDeque},
    io,
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use openraft::storage::IOFlushed;
use parking_lot::{Mutex, MutexGuard};
use state::ids::Position;
use tokio::sync::oneshot;

use super::{
    cache::Cache,
    ended::{again, closed},
    files::Files,
    reader::{Frame, Reader},
    record::StoredVote,
    segment::Segment,
    slot::{EntryState, Location, Slot},
};
use crate::{
    env::Signal,
    log::span::Span,
    types::{Entry, TypeConfig},
};

/// An operation that is queued for writing.
pub(super) enum Op {
    /// Entries with a total size of `bytes`. They have consecutive tickets, starting at `ticket`.
    Append { entries: Vec<Entry>, bytes: u64, ticket: u64, done: IOFlushed<TypeConfig> },
    /// A vote.
    Vote(StoredVote, oneshot::Sender<io::Result<()>>),
    /// The removal of all entries after this one.
    Truncate(Option<Position>),
    /// The removal of all entries up to `upto`. After it and the operations before it, no segment older than `keep` is needed.
    Purge { upto: Position, keep: u64 },
    /// Records that everything up to this entry is committed, even if the log lacks the entry. The sender is notified
    /// once the record is durable.
    Committed(Position, oneshot::Sender<io::Result<()>>),
    /// The end of the current segment.
    Rotate(oneshot::Sender<io::Result<()>>),
}

impl Op {
    /// Tells the operation's waiter that it has failed.
    pub(super) fn fail(self, error: io::Error) {
        match self {
            Self::Append { done, .. } => done.io_completed(Err(error)),
            Self::Vote(_, done) | Self::Committed(_, done) | Self::Rotate(done) => {
                // The requester may have stopped waiting.
                let _ = done.send(Err(error));
            }
            Self::Truncate(_) | Self::Purge { .. } => {}
        }
    }
}

/// Notifies the caller that waits for a committed position to become durable.
pub(super) type CommitWaiter = oneshot::Sender<io::Result<()>>;

/// The operations that wait to be written.
#[derive(Default)]
pub(super) struct Queue {
    /// The operations, in the order of their requests.
    pub(super) ops: VecDeque<Op>,
    /// The newest committed position that is not written yet. It is only a hint for the next startup, so nobody waits
    /// for it.
    pub(super) committed: Option<Option<Position>>,
    /// Whether a caller is waiting for a queued operation to be synced.
    pub(super) urgent: bool,
}

/// The log in memory.
pub(super) struct Live {
    /// The term and location of every entry.
    pub(super) span: Span<Slot>,
    /// The newest entries themselves.
    pub(super) cache: Cache,
    /// The vote.
    pub(super) vote: Option<StoredVote>,
    /// The last entry known to be committed.
    pub(super) committed: Option<Position>,
    /// The segments, by number.
    pub(super) segments: BTreeMap<u64, Arc<Segment>>,
    /// The operations that wait to be written.
    pub(super) queue: Queue,
    /// The ticket of the next entry.
    pub(super) ticket: u64,
    /// The bytes left in the active segment after the durable records.
    pub(super) free_bytes: u64,
    /// The approximate size of the entries that are not durable yet.
    pub(super) queued_bytes: u64,
    /// Whether the sync thread is waiting without a timeout, and must be woken for new work.
    pub(super) asleep: bool,
    /// Whether the log is being closed.
    pub(super) closing: bool,
    failure: Option<(io::ErrorKind, String)>,
}

impl Live {
    /// Creates the in-memory log from the recovered state.
    pub(super) fn new(
        state: super::record::State,
        span: Span<Slot>,
        segments: BTreeMap<u64, Arc<Segment>>,
        (cache_bytes_max, free_bytes): (usize, u64),
    ) -> Self {
        Self {
            span,
            cache: Cache::new(cache_bytes_max),
            vote: state.vote,
            committed: state.committed,
            segments,
            queue: Queue::default(),
            ticket: 0,
            free_bytes,
            queued_bytes: 0,
            asleep: false,
            closing: false,
            failure: None,
        }
    }

    /// Returns the error that poisoned the log, if any.
    pub(super) fn failure(&self) -> Option<io::Error> {
        self.failure.as_ref().map(|(kind, what)| io::Error::new(*kind, what.clone()))
    }

    /// Fails when the log is poisoned or closed.
    pub(super) fn check(&self) -> io::Result<()> {
        match self.failure() {
            Some(failure) => Err(failure),
            None if self.closing => Err(closed()),
            None => Ok(()),
        }
    }

    /// The number of the oldest segment that holds an entry, or may get one.
    pub(super) fn oldest_needed_segment(&self) -> u64 {
        match self.span.front().map(|slot| slot.state) {
            Some(EntryState::Written(location)) => location.segment,
            Some(EntryState::Queued(_)) | None => *self.segments.keys().next_back().expect("a log has a segment"),
        }
    }

    /// As [`LocalLog::tail_start`](crate::log::LocalLog::tail_start). An entry's size includes all that its segment has before the next entry.
    pub(super) fn tail_start(&self, bytes: u64) -> u64 {
        let mut later = None::<Location>;
        self.span.tail_start(bytes, |index, slot| match slot.state {
            EntryState::Written(location) => {
                let next = later.replace(location).filter(|next| next.segment == location.segment);
                next.map_or(location.length, |next| next.offset - location.offset).into()
            }
            EntryState::Queued(_) => self.cache.get(index).map_or(0, |(_, bytes)| bytes as u64),
        })
    }

    /// Selects the entries of `range` that fit into `bytes_max`, and at least one. Cached entries are cloned, and the
    /// others are returned as locations on the disk.
    pub(super) fn pick(&self, range: Range<u64>, bytes_max: usize) -> Picked {
        let mut picked = Picked { frames: Vec::new(), entries: Vec::new() };
        let mut bytes = 0;
        for (index, slot) in self.span.range(range) {
            let cached = self.cache.get(index);
            bytes += match (&cached, slot.state) {
                (Some((_, bytes)), _) => *bytes,
                (None, EntryState::Written(location)) => location.length as usize,
                (None, EntryState::Queued(_)) => unreachable!("a queued entry is in the cache until it is written"),
            };
            if bytes > bytes_max && !(picked.frames.is_empty() && picked.entries.is_empty()) {
                break;
            }
            match (cached, slot.state) {
                (Some((entry, _)), _) => picked.entries.push(entry),
                (None, EntryState::Written(location)) => {
                    let segment = self.segments.get(&location.segment).expect("a segment with live entries is kept");
                    picked.frames.push((Arc::clone(segment), location, Position { term: slot.term, index }));
                }
                (None, EntryState::Queued(_)) => {}
            }
        }
        picked
    }
}

/// The entries of a read: the first ones come from the disk, the rest from memory.
pub(super) struct Picked {
    /// The locations of the older entries on the disk.
    pub(super) frames: Vec<Frame>,
    /// The newer entries, from the cache.
    pub(super) entries: Vec<Entry>,
}

/// The start time of the sync thread's current write, sync, or wait for the next segment.
#[derive(Default)]
pub(super) struct Busy(AtomicU64);

impl Busy {
    /// Records that an operation starts at `at`, by the environment's monotonic clock.
    pub(super) fn begin(&self, at: Duration) {
        self.0.store(u64::try_from(at.as_micros()).unwrap_or(u64::MAX).saturating_add(1), Ordering::Relaxed);
    }

    /// The operation has ended.
    pub(super) fn end(&self) {
        self.0.store(0, Ordering::Relaxed);
    }

    /// Returns the start time of the current operation, if there is one.
    pub(super) fn since(&self) -> Option<Duration> {
        self.0.load(Ordering::Relaxed).checked_sub(1).map(Duration::from_micros)
    }
}

/// The state that all handles and threads of one log share.
pub(super) struct Shared {
    live: Mutex<Live>,
    /// The sync thread's current operation, for the disk watchdog.
    pub(super) busy: Busy,
    /// Whether the data directory's format allows writes to [overlap](super::overlap), and whether the last one could.
    pub(super) may_overlap: AtomicBool,
    pub(super) overlaps: AtomicBool,
    /// Whether the disk's latency is worth that.
    pub(super) is_slow: AtomicBool,
    /// Wakes the sync thread.
    pub(super) work: Arc<dyn Signal>,
    /// The segments that are made ahead of need and removed after a purge.
    pub(super) files: Files,
    /// The reads that go to the disk.
    pub(super) reader: Reader,
}

impl Shared {
    /// Puts the parts together.
    pub(super) fn new(live: Live, work: Arc<dyn Signal>, files: Files, reader: Reader) -> Self {
        let (busy, may_overlap, overlaps, is_slow) = Default::default();
        Self { live: Mutex::new(live), busy, may_overlap, overlaps, is_slow, work, files, reader }
    }

    /// The log in memory.
    pub(super) fn live(&self) -> MutexGuard<'_, Live> {
        self.live.lock()
    }

    /// Queues a record of the committed `position`, and notifies `done` once it is durable. Returns `done` with the
    /// error if the log has stopped.
    pub(super) fn note_committed(
        &self,
        position: Position,
        done: CommitWaiter,
    ) -> Result<(), (CommitWaiter, io::Error)> {
        {
            let mut live = self.live();
            if let Err(error) = live.check() {
                return Err((done, error));
            }
            live.committed = live.committed.max(Some(position));
            let committed = live.committed.unwrap_or(position);
            // Drop the pending hint. It is no newer than this record, and would be written after it.
            live.queue.committed = None;
            live.queue.ops.push_back(Op::Committed(committed, done));
            live.queue.urgent = true;
        }
        self.work.raise();
        Ok(())
    }

    /// Stops the log, and makes every queued and later operation fail. Only the first `error` is kept.
    pub(super) fn poison(&self, error: &io::Error) {
        let ops = {
            let mut live = self.live();
            live.failure.get_or_insert_with(|| (error.kind(), error.to_string()));
            std::mem::take(&mut live.queue).ops
        };
        for op in ops {
            op.fail(again(error));
        }
        self.stop();
    }

    /// Asks the sync thread to write what is queued, and to end.
    pub(super) fn close(&self) {
        self.live().closing = true;
        self.work.raise();
        self.files.close();
    }

    /// Tells all threads to stop without waiting for queued work.
    pub(super) fn stop(&self) {
        self.live().closing = true;
        self.work.raise();
        self.files.stop();
        self.reader.stop();
    }
}

/// Runs a thread of the log. If it fails or panics, the log ends.
pub(super) fn run_thread(shared: &Shared, work: impl FnOnce(&Shared) -> io::Result<()>) {
    let _guard = PoisonOnPanic(shared);
    if let Err(error) = work(shared) {
        shared.poison(&error);
    }
}

/// Poisons the log if the thread that holds this guard panics, so that no caller waits forever for that thread.
pub(super) struct PoisonOnPanic<'a>(pub(super) &'a Shared);

impl Drop for PoisonOnPanic<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.0.poison(&io::Error::other("a thread of the log has panicked"));
        }
    }
}
