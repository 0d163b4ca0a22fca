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
//! 6. On a slow disk, a small batch is a direct write that [overlaps](super::overlap) with others. Batches are published in order, so none is
//!    acknowledged before all earlier ones are durable. No two writes in flight share a page: the later one skips to the next page,
//!    and names the frame that it follows. Any other batch first waits for all writes in flight.

use std::{
    collections::VecDeque,
    io, mem,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use state::ids::Position;

use self::batch::{Batch, Waiting};
use super::{
    ended::again,
    identity::Identity,
    observer::Observer,
    overlap::Overlap,
    pace::WRITES_MAX,
    record::{self, FrameEnd, LogOffset, SEALED_FRAME_BYTES, State},
    segment::{Header, PAGE_BYTES, SEGMENT_BYTES_MAX, Segment},
    shared::{Op, PoisonOnPanic, Queue, Shared},
    slot::Location,
    witness::Witness,
};
use crate::{
    env::{Body, Env},
    types::Entry,
};

mod batch;
mod flush;

/// The most bytes of a batch that overlaps with others. A larger one takes longer for its size than for the disk's latency.
const SMALL_BATCH_BYTES: usize = 128 << 10;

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
    /// The position up to which the log is durable.
    synced: LogOffset,
    /// The position that the last durable sync mark confirms.
    marked: LogOffset,
    /// Whether there are durable records that no durable sync mark covers.
    unmarked: bool,
    /// The position of the newest durable purge and the oldest segment that it keeps, until the older ones are retired.
    purge: Option<(LogOffset, u64)>,
    /// The log's metadata after the last record in `buffer`.
    state: State,
    /// The earlier records of the page in which the next batch begins, and that batch. Every write has whole pages.
    buffer: Vec<u8>,
    /// The offset of that page.
    page: u64,
    last_frame: FrameEnd,
    batch: Batch,
    overlap: Overlap<Batch>,
}

impl Writer {
    /// Creates a writer that continues at `offset` of the `active` segment, with the log's metadata `state`.
    pub(super) fn new(
        shared: Arc<Shared>,
        (env, observer): (Arc<dyn Env>, Arc<dyn Observer>),
        (identity, witness): (Identity, Witness),
        (active, offset): (Arc<Segment>, u64),
        state: State,
    ) -> io::Result<Self> {
        let synced = LogOffset { segment: active.seq, offset };
        let keep = shared.live().oldest_needed_segment();
        let (mut buffer, page) = (vec![0; (offset % PAGE_BYTES) as usize], offset - offset % PAGE_BYTES);
        active.file.read_exact_at(&mut buffer, page)?;
        Ok(Self {
            overlap: Overlap::new(&*env),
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
            buffer,
            page,
            last_frame: FrameEnd::default(),
            batch: Batch::default(),
        })
    }

    /// The bodies of the threads for direct writes. They end with the writer.
    pub(super) fn direct_threads(&self) -> [Body; WRITES_MAX] {
        self.overlap.bodies(&self.shared, &self.env)
    }

    /// The body of the sync thread.
    pub(super) fn run(mut self) {
        let shared = Arc::clone(&self.shared);
        let _guard = PoisonOnPanic(&shared);
        let mut queue = Queue::default();
        match self.serve(&mut queue) {
            Ok(()) => shared.stop(),
            Err(error) => self.fail(queue.ops, &error),
        }
    }

    /// Writes until the log is closed. After an error, the unprocessed operations remain in `queue`.
    fn serve(&mut self, queue: &mut Queue) -> io::Result<()> {
        loop {
            let closing = self.await_work(queue)?;
            let overlaps = queue.urgent && !closing && self.may_overlap();
            self.shared.overlaps.store(overlaps, Relaxed);
            self.shared.is_slow.store(self.overlap.pace.is_slow(), Relaxed);
            self.write(queue, overlaps)?;
            if closing && self.unmarked {
                self.write(&mut Queue::default(), false)?;
            }
            self.witness()?;
            if closing {
                return Ok(());
            }
        }
    }

    /// Takes the queue once a caller needs a write and one may begin, the log becomes idle with unwritten operations, or the log is
    /// closed. Returns whether it is closed.
    fn await_work(&mut self, queue: &mut Queue) -> io::Result<bool> {
        let mut is_idle = false;
        loop {
            self.publish_completed()?;
            let is_writing = self.overlap.since().is_some();
            let delay =
                self.overlap.next_at().map(|at| if is_writing { at.saturating_sub(self.env.monotonic()) } else { at });
            let timeout = {
                let mut live = self.shared.live();
                live.asleep = false;
                if is_idle || live.closing || (live.queue.urgent && delay == Some(Duration::ZERO)) {
                    *queue = mem::take(&mut live.queue);
                    return Ok(live.closing);
                } else if is_writing {
                    delay.filter(|_| live.queue.urgent)
                } else {
                    let left = self.unmarked || !live.queue.ops.is_empty() || live.queue.committed.is_some();
                    live.asleep = !left;
                    left.then_some(IDLE)
                }
            };
            is_idle = !self.shared.work.wait(timeout) && !is_writing;
        }
    }

    /// Whether the next batch may overlap with others. The rest of a page that it skips must not be the last free space.
    fn may_overlap(&self) -> bool {
        self.shared.may_overlap.load(Relaxed)
            && self.overlap.pace.overlaps(self.env.monotonic())
            && self.page + 2 * PAGE_BYTES <= self.active.bytes
            && self.shared.files.has_next()
    }

    /// Writes the queued operations. Unless they `overlap`, they are durable afterwards.
    fn write(&mut self, queue: &mut Queue, overlaps: bool) -> io::Result<()> {
        if !overlaps {
            self.await_writes()?;
        }
        self.begin()?;
        while let Some(op) = queue.ops.pop_front() {
            self.op(op)?;
        }
        if let Some(committed) = queue.committed.take() {
            self.push(|out| record::put_committed(out, committed))?;
            self.state.committed = committed;
        }
        if overlaps && self.buffer.len() <= SMALL_BATCH_BYTES {
            self.begin_direct_write();
            return Ok(());
        }
        self.flush()
    }

    /// Updates the witness, if a sync mark covers all records and the witness is behind that mark.
    fn witness(&mut self) -> io::Result<()> {
        if self.unmarked || self.overlap.since().is_some() || !self.witness.is_behind(self.marked) {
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

    /// Starts a batch with a sync mark. Before it come the header and the log's metadata in a new segment, and the link to the last frame
    /// in a new page.
    fn begin(&mut self) -> io::Result<()> {
        if self.end() == 0 {
            return self.open_segment(self.synced);
        }
        if self.overlap.since().is_some() && !self.buffer.is_empty() {
            self.buffer.clear();
            self.page += PAGE_BYTES;
            let previous = self.last_frame;
            self.push(|out| record::put_continued(out, previous))?;
        }
        self.mark(self.synced)
    }

    /// The offset after the last record.
    fn end(&self) -> u64 {
        self.page + self.buffer.len() as u64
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
            let mut frame = mem::take(&mut self.buffer);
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
        let offset = self.page + begin as u64;
        record::close(&mut self.buffer, begin, self.active.seed, offset);
        self.last_frame = FrameEnd::of(&self.buffer[begin..], offset);
        self.batch.records += 1;
        Ok(Location {
            segment: self.active.seq,
            offset: u32::try_from(offset).expect("segments are small"),
            length: u32::try_from(self.buffer.len() - begin).expect("a frame fits its segment"),
        })
    }

    /// Whether the buffer and a sealing record fit into the rest of the segment.
    fn fits(&self) -> bool {
        self.end() + SEALED_FRAME_BYTES as u64 <= self.active.bytes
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
        record::close(&mut self.buffer, begin, self.active.seed, self.page + begin as u64);
        self.batch.records += 1;
        self.flush()?;

        // Request another segment only now, because recovery relies on at most one segment following an unsealed one.
        self.shared.files.order(next.seq + 1);
        let sealed = self.synced;
        self.active = Arc::new(next);
        self.synced = LogOffset { segment: self.active.seq, offset: 0 };
        self.page = 0;
        self.buffer.clear();
        {
            let mut live = self.shared.live();
            live.segments.insert(self.active.seq, Arc::clone(&self.active));
            live.free_bytes = self.active.bytes;
        }
        self.open_segment(sealed)
    }

    fn fail(mut self, left: VecDeque<Op>, error: &io::Error) {
        tracing::error!(%error, "the log has failed: this node can no longer promise anything");
        self.shared.poison(error);
        for batch in self.overlap.abandon().chain([self.batch]) {
            batch.fail(again(error));
        }
        for op in left {
            op.fail(again(error));
        }
    }
}
