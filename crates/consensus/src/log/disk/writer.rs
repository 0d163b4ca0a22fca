//! The sync thread, which writes all of the log's records.
//!
//! 1. It encodes everything that is queued into one batch, which starts with a sync mark that says how far the log is
//!    durable. Each batch costs one write and one `fdatasync`. Operations queued meanwhile form the next batch.
//! 2. It then publishes the entries' locations to readers, and notifies the waiters.
//! 3. A batch that reaches the end of its segment is split. The rest goes into the next segment, which starts with its
//!    header and the log's metadata, and only after the full segment is durable.
//! 4. Nobody waits for purges, truncations or most committed positions. They are written with the next batch, or when
//!    the log becomes idle, as is the final sync mark. Until a mark covers a batch, recovery cannot tell corruption of
//!    that batch from a torn write, and may truncate it. So purged segments are retired only once a durable mark covers
//!    the purge. A durable final mark is also copied to the witness.
//! 5. On a full disk, the write and its sync are retried until they succeed. Any other error stops the log. A failed
//!    sync is never retried without the write, because the kernel may have dropped the data, and a second sync would
//!    falsely succeed.

use std::{collections::VecDeque, io, sync::Arc, time::Duration};

use openraft::storage::IOFlushed;
use state::ids::Position;
use storage::fs::is_full;
use tokio::sync::oneshot;

use super::{
    ended::again,
    identity::Identity,
    observer::Observer,
    record::{self, LogOffset, SEALED_FRAME_BYTES, State},
    segment::{Header, PAGE_BYTES, SEGMENT_BYTES_MAX, Segment},
    shared::{Live, Op, PoisonOnPanic, Queue, Shared},
    slot::{EntryState, Location},
    witness::Witness,
};
use crate::{
    env::Env,
    types::{Entry, TypeConfig},
};

/// The capacity that the buffer keeps after a large batch.
const BUFFER_BYTES_KEPT: usize = 4 << 20;

/// How long the log must be idle before it writes the operations that nobody waits for.
const IDLE: Duration = Duration::from_millis(100);

/// The sync thread's own state.
pub(super) struct Writer {
    shared: Arc<Shared>,
    env: Arc<dyn Env>,
    observer: Arc<dyn Observer>,
    identity: Identity,
    witness: Witness,
    /// The segment that is written to.
    active: Arc<Segment>,
    /// The position up to which the log is durable. The batch in `buffer` will be written there.
    synced: LogOffset,
    /// The position that the last durable sync mark confirms.
    marked: LogOffset,
    /// Whether there are durable records that no durable sync mark covers.
    unmarked: bool,
    /// The position of the newest durable purge and the oldest segment that it keeps, until the older ones are retired.
    purge: Option<(LogOffset, u64)>,
    /// The log's metadata after the last record in `buffer`.
    state: State,
    buffer: Vec<u8>,
    batch: Batch,
}

/// The bookkeeping for the records in the buffer, published once they are durable.
#[derive(Default)]
struct Batch {
    mark: Option<LogOffset>,
    records: usize,
    /// The oldest segment that the batch's last purge keeps, if it has one.
    keep: Option<u64>,
    /// The batch's share of [`Live::queued_bytes`].
    queued_bytes: u64,
    /// The index, ticket and future location of each entry.
    entries: Vec<(u64, u64, Location)>,
    waiting: Vec<Waiting>,
}

/// A caller to notify once the batch is durable.
enum Waiting {
    Append(IOFlushed<TypeConfig>),
    Other(oneshot::Sender<io::Result<()>>),
}

impl Waiting {
    fn tell(self, result: io::Result<()>) {
        match self {
            Self::Append(done) => done.io_completed(result),
            Self::Other(done) => {
                // The requester may have stopped waiting.
                let _ = done.send(result);
            }
        }
    }
}

impl Writer {
    /// Creates a writer that continues at `offset` of the `active` segment, with the log's metadata `state`.
    pub(super) fn new(
        shared: Arc<Shared>,
        (env, observer): (Arc<dyn Env>, Arc<dyn Observer>),
        (identity, witness): (Identity, Witness),
        (active, offset): (Arc<Segment>, u64),
        state: State,
    ) -> Self {
        let synced = LogOffset { segment: active.seq, offset };
        let keep = shared.live().oldest_needed_segment();
        Self {
            shared,
            env,
            observer,
            identity,
            witness,
            active,
            synced,
            marked: LogOffset::default(),
            unmarked: offset > 0,
            // The previous process may have stopped before it retired all purged segments.
            purge: state.purged.map(|_| (synced, keep)),
            state,
            buffer: Vec::new(),
            batch: Batch::default(),
        }
    }

    /// The body of the sync thread.
    pub(super) fn run(mut self) {
        let shared = Arc::clone(&self.shared);
        let _guard = PoisonOnPanic(&shared);
        loop {
            let (mut queue, closing) = self.await_work();
            let mut done = self.write(&mut queue);
            if closing && done.is_ok() && self.unmarked {
                done = self.write(&mut Queue::default());
            }
            if let Err(error) = done.and_then(|()| self.witness()) {
                self.fail(queue.ops, &error);
                return;
            }
            if closing {
                shared.stop();
                return;
            }
        }
    }

    /// Waits until a caller needs a sync, the log becomes idle with unwritten operations, or the log is closed.
    fn await_work(&self) -> (Queue, bool) {
        loop {
            let timeout = {
                let mut live = self.shared.live();
                live.asleep = false;
                if live.queue.urgent || live.closing {
                    return (std::mem::take(&mut live.queue), live.closing);
                }
                let left = self.unmarked || !live.queue.ops.is_empty() || live.queue.committed.is_some();
                live.asleep = !left;
                left.then_some(IDLE)
            };
            if !self.shared.work.wait(timeout) {
                let mut live = self.shared.live();
                return (std::mem::take(&mut live.queue), live.closing);
            }
        }
    }

    /// Writes the queued operations and makes them durable. After an error, the unprocessed ones remain in `queue`.
    fn write(&mut self, queue: &mut Queue) -> io::Result<()> {
        self.begin()?;
        while let Some(op) = queue.ops.pop_front() {
            self.op(op)?;
        }
        if let Some(committed) = queue.committed.take() {
            self.push(|out| record::put_committed(out, committed))?;
            self.state.committed = committed;
        }
        self.flush()
    }

    /// Updates the witness, if a sync mark covers all records and the witness is behind that mark.
    fn witness(&mut self) -> io::Result<()> {
        if self.unmarked || !self.witness.is_behind(self.marked) {
            return Ok(());
        }
        self.shared.busy.begin(self.env.monotonic());
        self.witness.record(self.marked)?;
        self.shared.busy.end();
        Ok(())
    }

    fn op(&mut self, op: Op) -> io::Result<()> {
        match op {
            Op::Append { entries, bytes, ticket, done } => {
                let pushed = (ticket..).zip(&entries).try_for_each(|(ticket, entry)| self.entry(ticket, entry));
                self.batch.queued_bytes += bytes;
                self.settle(pushed, Waiting::Append(done))
            }
            Op::Vote(vote, done) => {
                let pushed = self.push(|out| record::put_vote(out, &vote)).map(|_| ());
                self.state.vote = Some(vote);
                self.settle(pushed, Waiting::Other(done))
            }
            Op::Committed(upto, done) => {
                let pushed = self.push(|out| record::put_committed(out, Some(upto))).map(|_| ());
                self.state.committed = Some(upto);
                self.settle(pushed, Waiting::Other(done))
            }
            Op::Rotate(done) => {
                let rotated = self.rotate(0);
                self.settle(rotated, Waiting::Other(done))
            }
            Op::Truncate(last) => {
                self.push(|out| record::put_truncated(out, last))?;
                self.state.last = last;
                Ok(())
            }
            Op::Purge { upto, keep } => {
                self.push(|out| record::put_purged(out, upto))?;
                self.state.purge(upto);
                self.batch.keep = Some(keep);
                Ok(())
            }
        }
    }

    fn entry(&mut self, ticket: u64, entry: &Entry) -> io::Result<()> {
        let location = self.push(|out| record::put_entry(out, entry))?;
        let index = entry.log_id.index;
        self.state.last = Some(Position { term: entry.log_id.leader_id.term, index });
        self.batch.entries.push((index, ticket, location));
        Ok(())
    }

    /// Registers `waiting` for the next flush if its record was buffered, and fails it immediately otherwise.
    fn settle(&mut self, pushed: io::Result<()>, waiting: Waiting) -> io::Result<()> {
        match pushed {
            Ok(()) => {
                self.batch.waiting.push(waiting);
                Ok(())
            }
            Err(error) => {
                waiting.tell(Err(again(&error)));
                Err(error)
            }
        }
    }

    /// Starts a batch with a sync mark, preceded in a new segment by the header and the log's metadata.
    fn begin(&mut self) -> io::Result<()> {
        if self.synced.offset > 0 || !self.buffer.is_empty() {
            return self.mark(self.synced);
        }
        self.open_segment(self.synced)
    }

    fn open_segment(&mut self, synced: LogOffset) -> io::Result<()> {
        self.buffer.extend_from_slice(&Header::new(&self.active, &self.identity).encode());
        let state = self.state;
        self.push(|out| record::put_state(out, &state))?;
        self.mark(synced)
    }

    fn mark(&mut self, synced: LogOffset) -> io::Result<()> {
        self.push(|out| record::put_synced(out, synced))?;
        self.batch.mark = self.batch.mark.max(Some(synced));
        self.batch.records -= 1;
        Ok(())
    }

    /// Appends one record to the buffer. Switches to the next segment first if the record does not fit into this one.
    fn push(&mut self, body: impl FnOnce(&mut Vec<u8>)) -> io::Result<Location> {
        let mut begin = record::open(&mut self.buffer);
        body(&mut self.buffer);
        if !self.fits() {
            // The record may be large, so it stays in its buffer.
            let mut frame = std::mem::take(&mut self.buffer);
            self.buffer.extend(frame.drain(..begin));
            self.rotate(frame.len() as u64)?;
            begin = self.buffer.len();
            frame.splice(..0, self.buffer.drain(..));
            self.buffer = frame;
            if !self.fits() {
                let (bytes, segment) = (self.buffer.len() - begin, self.active.bytes);
                let what = format!("a record of {bytes} bytes does not fit a log segment of {segment} bytes");
                return Err(io::Error::new(io::ErrorKind::FileTooLarge, what));
            }
        }
        let offset = self.synced.offset + begin as u64;
        record::close(&mut self.buffer, begin, self.active.seed, offset);
        self.batch.records += 1;
        Ok(Location {
            segment: self.active.seq,
            offset: u32::try_from(offset).expect("segments are small"),
            length: u32::try_from(self.buffer.len() - begin).expect("a frame fits its segment"),
        })
    }

    /// Whether the buffer and a sealing record fit into the rest of the segment.
    fn fits(&self) -> bool {
        self.synced.offset + (self.buffer.len() + SEALED_FRAME_BYTES) as u64 <= self.active.bytes
    }

    /// Seals and syncs the active segment, and starts the next one. It seals only once the next segment exists, and can take
    /// a record of `frame_bytes`.
    fn rotate(&mut self, frame_bytes: u64) -> io::Result<()> {
        // A page is left for what begins and ends the segment.
        let bytes = SEGMENT_BYTES_MAX.min(frame_bytes + PAGE_BYTES);
        if bytes > self.shared.files.segment_bytes() {
            self.shared.files.grow(super::segment_bytes(0, frame_bytes));
        }
        let next = match self.shared.files.try_next(bytes) {
            Some(next) => next,
            None => {
                // The wait can last until disk space is freed, so first flush the buffered records and notify their
                // waiters.
                self.flush()?;
                self.shared.busy.begin(self.env.monotonic());
                let next = self.shared.files.wait_next(bytes);
                self.shared.busy.end();
                next?
            }
        };
        let begin = record::open(&mut self.buffer);
        record::put_sealed(&mut self.buffer);
        record::close(&mut self.buffer, begin, self.active.seed, self.synced.offset + begin as u64);
        self.batch.records += 1;
        self.flush()?;

        // Request another segment only now, because recovery relies on at most one segment following an unsealed one.
        self.shared.files.order(next.seq + 1);
        let sealed = self.synced;
        self.active = Arc::new(next);
        self.synced = LogOffset { segment: self.active.seq, offset: 0 };
        {
            let mut live = self.shared.live();
            live.segments.insert(self.active.seq, Arc::clone(&self.active));
            live.free_bytes = self.active.bytes;
        }
        self.open_segment(sealed)
    }

    /// Writes and syncs the buffer, then notifies the waiters.
    fn flush(&mut self) -> io::Result<()> {
        let end = self.synced.offset + self.buffer.len() as u64;
        // Pad to whole pages, so that the kernel never has to read a page in order to modify it.
        let padded = end.next_multiple_of(PAGE_BYTES).min(self.active.bytes);
        let bytes = usize::try_from(padded - self.synced.offset).expect("a segment fits memory");
        self.buffer.resize(bytes, 0);

        let mut began = self.env.monotonic();
        self.shared.busy.begin(began);
        while let Err(error) = self.write_buffer() {
            if !is_full(&error) {
                return Err(error);
            }
            self.shared.files.await_disk_space(&error)?;
            began = self.env.monotonic();
            self.shared.busy.begin(began);
        }
        self.shared.files.clear_starved();
        self.shared.busy.end();
        self.observer.synced(self.env.monotonic().saturating_sub(began), bytes, self.batch.records);

        self.buffer.clear();
        self.buffer.shrink_to(BUFFER_BYTES_KEPT);
        self.synced.offset = end;
        self.publish();
        Ok(())
    }

    fn write_buffer(&self) -> io::Result<()> {
        let (file, path) = (&self.active.file, self.active.path.display());
        let named = |what: &str, error: io::Error| io::Error::new(error.kind(), format!("{what} {path}: {error}"));
        file.write_all_at(&self.buffer, self.synced.offset).map_err(|error| named("write to", error))?;
        file.sync_data().map_err(|error| named("sync", error))
    }

    /// Publishes the batch that has just become durable to readers and waiters.
    fn publish(&mut self) {
        let batch = std::mem::take(&mut self.batch);
        self.marked = self.marked.max(batch.mark.unwrap_or_default());
        self.unmarked = batch.records > 0;
        let shared = Arc::clone(&self.shared);
        let (retired, old_entries) = {
            let mut live = shared.live();
            live.queued_bytes -= batch.queued_bytes;
            live.free_bytes = self.active.bytes - self.synced.offset;
            let Live { span, cache, .. } = &mut *live;
            let new = batch.entries.first().map(|(index, ..)| *index);
            for (index, ticket, location) in batch.entries {
                if let Some(slot) = span.get_mut(index).filter(|slot| slot.state == EntryState::Queued(ticket)) {
                    slot.state = EntryState::Written(location);
                }
            }
            let old_entries = cache.shrink(span, new);
            (self.retire(&mut live), old_entries)
        };
        if !retired.is_empty() {
            shared.files.retire(retired);
        }
        if let Some(keep) = batch.keep {
            self.purge = Some((self.synced, keep));
        }
        for waiting in batch.waiting {
            waiting.tell(Ok(()));
        }
        drop(old_entries); // Freeing is slow, so it comes after the waiters are notified.
    }

    /// Removes and returns the fully purged segments, once a durable sync mark covers the purge.
    ///
    /// The entries in memory cannot tell which those are: they reflect later purges and truncations, which a crash may undo.
    fn retire(&mut self, live: &mut Live) -> Vec<Arc<Segment>> {
        let Some((_, keep)) = self.purge.take_if(|(purge, _)| *purge <= self.marked) else { return Vec::new() };
        let kept = live.segments.split_off(&keep);
        std::mem::replace(&mut live.segments, kept).into_values().collect()
    }

    fn fail(mut self, left: VecDeque<Op>, error: &io::Error) {
        tracing::error!(%error, "the log has failed: this node can no longer promise anything");
        self.shared.poison(error);
        for waiting in std::mem::take(&mut self.batch.waiting) {
            waiting.tell(Err(again(error)));
        }
        for op in left {
            op.fail(again(error));
        }
    }
}
