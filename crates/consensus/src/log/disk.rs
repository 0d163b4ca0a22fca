//! The Raft log of the `values` group, stored in segment files.
//!
//! 1. openraft appends to and reads from [`DiskLog`] (`raft`). Each operation updates the in-memory log (`shared`,
//!    `cache`) immediately, and is queued for writing.
//! 2. The sync thread (`writer`) encodes the queued operations as records (`record`), makes them durable with one
//!    `fdatasync` (group commit), and notifies the waiters. On a slow disk it keeps several such batches in flight (`overlap`, `pace`).
//! 3. Records go into fixed-size segments (`segment`). A second thread preallocates segments and removes purged ones
//!    (`files`). A third reads back entries that are no longer cached (`reader`).
//! 4. When the log is opened, `recovery` reads all records. It truncates a tail that a crash has torn, and refuses a
//!    corrupt log. To tell the two apart, a separate file records how far the log is known to be durable (`witness`).
//!
//! Entries, votes, truncations, purges and committed positions are records in one stream, in the order of their
//! requests. So every prefix of the stream is a state that the log once had.

mod cache;
mod claim;
mod ended;
mod error;
mod files;
mod identity;
mod observer;
mod overlap;
mod pace;
mod raft;
mod reader;
mod record;
mod recovery;
mod segment;
mod shared;
mod slot;
mod witness;
mod writer;

use std::{
    collections::BTreeMap,
    fmt, io,
    path::{Path, PathBuf},
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use parking_lot::Mutex;
use state::{bounds::BATCH_BYTES_MAX, ids::Position};
use storage::fs::Disk;
use tokio::sync::oneshot;

#[cfg(any(test, feature = "testing"))]
pub(crate) use self::record::fuzz::LOG_RECORD;
pub use self::{
    error::Error,
    identity::Identity,
    observer::Observer,
    segment::{SEGMENT_BYTES_MAX, SEGMENT_BYTES_MIN},
};
use self::{
    files::Files,
    reader::Reader,
    record::State,
    recovery::Recovered,
    segment::FIRST_SEGMENT,
    shared::{Live, Shared, run_thread},
    witness::Witness,
    writer::Writer,
};
use super::{LocalLog, READ_BYTES_MAX, span::Span};
use crate::env::{Body, Env, Join};

/// The default size of a segment, in bytes.
pub const SEGMENT_BYTES_DEFAULT: u64 = 16 << 20;
/// The default bound on the entries kept in memory, in bytes.
pub const CACHE_BYTES_DEFAULT: usize = 64 << 20;
/// The default of [`Setup::tail_bytes`].
pub const TAIL_BYTES_DEFAULT: u64 = 64 << 20;

/// On a full disk, one part in this many of a segment is reserved for vital entries.
const KEPT_FOR_VITAL: u64 = 8;
/// On a full disk, one part in this many of a segment is reserved for votes alone.
const KEPT_FOR_VOTES: u64 = 16;

/// The location and limits of a log.
#[derive(Clone, Debug)]
pub struct Setup {
    /// The disk.
    pub disk: Arc<dyn Disk>,
    /// Threads and time.
    pub env: Arc<dyn Env>,
    /// Receives a notification for every sync.
    pub observer: Arc<dyn Observer>,
    /// The log's directory. It is created if it does not exist.
    pub dir: PathBuf,
    /// The identity of the log's owner.
    pub identity: Identity,
    /// The size of new segments: a multiple of 4096 from [`SEGMENT_BYTES_MIN`] to [`SEGMENT_BYTES_MAX`]. See
    /// [`segment_bytes`]. They grow for an entry that does not fit.
    pub segment_bytes: u64,
    /// The most bytes of entries cached in memory. Entries that are not durable yet are kept even beyond this.
    pub cache_bytes_max: usize,
    /// How many bytes of checkpointed entries are kept for lagging members. The files use up to two segments more.
    pub tail_bytes: u64,
}

/// Returns the size for a log's segments: at least `least`, and at least four times the largest single write. That
/// write is one command of `command_bytes_max`, a batch of commands in one entry, or one append from a leader.
pub fn segment_bytes(least: u64, command_bytes_max: u64) -> u64 {
    /// An allowance for the framing around the commands of an entry, and around the entries of an append.
    const FRAME_BYTES: u64 = 64 << 10;
    let together_bytes = BATCH_BYTES_MAX.max(READ_BYTES_MAX) as u64 + FRAME_BYTES;
    least.max(4 * command_bytes_max.max(together_bytes)).next_multiple_of(segment::PAGE_BYTES).min(SEGMENT_BYTES_MAX)
}

/// A durable log. Clones share it; when the last one is dropped, the log closes by itself in the background.
#[derive(Clone)]
pub struct DiskLog {
    shared: Arc<Shared>,
    threads: Arc<Threads>,
    env: Arc<dyn Env>,
    tail_bytes: u64,
}

struct Threads {
    shared: Arc<Shared>,
    /// The threads to join. The sync thread comes first, because it stops the others.
    running: Mutex<Vec<Box<dyn Join>>>,
}

impl Drop for Threads {
    fn drop(&mut self) {
        self.shared.close();
    }
}

impl DiskLog {
    /// Opens the log, or creates an empty one. Blocks while it reads every segment.
    ///
    /// Everything in the opened log is durable. Its last entries may never have been acknowledged.
    pub fn open(setup: Setup) -> Result<Self, Error> {
        let Setup { disk, env, observer, dir, identity, segment_bytes, cache_bytes_max, tail_bytes } = setup;
        if !segment::is_size(segment_bytes) {
            return Err(Error::SegmentBytes(segment_bytes));
        }
        disk.create_dir(&dir).map_err(|source| Error::io("create", &dir, source))?;
        let recovered = match recovery::recover(&*disk, &dir, &identity)? {
            Some(recovered) => recovered,
            None => empty(&*disk, &dir, &identity, segment_bytes)?,
        };
        let Recovered { state, span, segments, offset, next } = recovered;
        let active = segments.values().next_back().map(Arc::clone).expect("a log has a segment");
        // Do not use a preallocated segment that is smaller than the configured size. It is created again.
        let next = next.filter(|next| next.bytes >= segment_bytes);

        let mut witness = Witness::new(Arc::clone(&disk), &dir, identity.clone());
        witness.prepare().map_err(|source| Error::io("make the witness in", &dir, source))?;
        let files = Files::new(
            (disk, dir.clone(), identity.clone()),
            segment_bytes,
            (env.signal(), env.signal()),
            active.seq,
            next,
        );
        let free_bytes = active.bytes.saturating_sub(offset);
        let live = Live::new(state, span, segments, (cache_bytes_max, free_bytes));
        let shared = Arc::new(Shared::new(live, env.signal(), files, Reader::new(env.signal())));
        let writer = Writer::new(
            Arc::clone(&shared),
            (Arc::clone(&env), observer),
            (identity, witness),
            (active, offset),
            state,
        )
        .map_err(|source| Error::io("read the last page in", &dir, source))?;
        let threads = Arc::new(Threads { shared: Arc::clone(&shared), running: Mutex::default() });
        let log = Self { shared, threads, env: Arc::clone(&env), tail_bytes };
        log.start(&*env, writer).map_err(|source| {
            log.shared.stop();
            Error::io("start the threads of", &dir, source)
        })?;
        Ok(log)
    }

    fn start(&self, env: &dyn Env, writer: Writer) -> io::Result<()> {
        let (files, reader) = (Arc::clone(&self.shared), Arc::clone(&self.shared));
        let direct = writer.direct_threads().map(|body| ("log-direct", body));
        let bodies: [(&str, Body); 3] = [
            ("log-sync", Box::new(move || writer.run())),
            ("log-files", Box::new(move || run_thread(&files, |shared| files::run(&shared.files)))),
            (
                "log-read",
                Box::new(move || {
                    run_thread(&reader, |shared| {
                        reader::run(&shared.reader);
                        Ok(())
                    })
                }),
            ),
        ];
        for (name, body) in bodies.into_iter().chain(direct) {
            let thread = env.spawn(name, body)?;
            self.threads.running.lock().push(thread);
        }
        Ok(())
    }

    /// Whether the disk has no space for the next segment, in which case no more writes should be accepted. This costs
    /// one relaxed load. It becomes false about a second after space is freed.
    pub fn disk_full(&self) -> bool {
        self.shared.files.disk_full()
    }

    /// Returns the write or sync error that stopped the log, if any. The node must then stop.
    pub fn poisoned(&self) -> Option<io::Error> {
        self.shared.live().failure()
    }

    /// Writes the queued operations and a final sync mark, makes them durable, and joins the threads. Blocks meanwhile.
    /// Every later operation fails. Returns the error that poisoned the log, before or during the close.
    pub fn close(&self) -> io::Result<()> {
        self.shared.close();
        let threads = std::mem::take(&mut *self.threads.running.lock());
        for thread in threads {
            thread.join();
        }
        self.poisoned().map_or(Ok(()), Err)
    }
}

impl fmt::Debug for DiskLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let live = self.shared.live();
        let mut shown = f.debug_struct("DiskLog");
        shown.field("indexes", &live.span.indexes()).field("segments", &live.segments.len()).finish_non_exhaustive()
    }
}

/// For the archive and for scrubs.
impl DiskLog {
    /// Whether the log holds this entry, or was purged up to it.
    pub(crate) fn has(&self, entry: Position) -> bool {
        let span = &self.shared.live().span;
        span.purged() == Some(entry)
            || span.range(entry.index..entry.index + 1).any(|(_, slot)| slot.term == entry.term)
    }

    /// Goes on in a segment that has never been used, and returns its number. No segment is recycled until the scrub
    /// [ends](crate::Group::scrub_log).
    ///
    /// # Errors
    /// When the log has stopped, or its disk is full.
    pub async fn begin_scrub(&self) -> io::Result<u64> {
        if self.disk_full() {
            return Err(io::ErrorKind::StorageFull.into());
        }
        self.shared.files.begin_scrub();
        let (done, rotated) = oneshot::channel();
        {
            let mut live = self.shared.live();
            live.check()?;
            live.queue.ops.push_back(shared::Op::Rotate(done));
            live.queue.urgent = true;
        }
        self.shared.work.raise();
        super::noted(rotated.await)?;
        Ok(self.shared.live().segments.keys().next_back().copied().unwrap_or(FIRST_SEGMENT))
    }

    pub(crate) fn end_scrub(&self, first_segment: u64) -> io::Result<bool> {
        self.shared.files.end_scrub(first_segment)
    }
}

impl LocalLog for DiskLog {
    fn stalled_for(&self) -> Duration {
        match self.shared.busy.since() {
            Some(since) if !self.disk_full() => self.env.monotonic().saturating_sub(since),
            Some(_) | None => Duration::ZERO,
        }
    }

    fn has_space_for(&self, bytes: u64, vital: bool) -> bool {
        if self.shared.files.is_starved() {
            return false;
        }
        let segment_bytes = self.shared.files.segment_bytes();
        let kept_bytes = segment_bytes / if vital { KEPT_FOR_VOTES } else { KEPT_FOR_VITAL };
        let (free_bytes, queued_bytes) = {
            let live = self.shared.live();
            (live.free_bytes, live.queued_bytes)
        };
        // Count the next segment only once it exists, because the disk may turn out to be full. Deduct a quarter, the
        // size of the largest entry, for the unused end of the current segment. Check it after reading `free_bytes`, so
        // that a segment switch in between underestimates the space.
        let (next_bytes, bytes) = match self.shared.files.has_next() {
            // A leader may accept larger values than this node does. Without this cap, an entry larger than a segment would wait forever.
            true => (segment_bytes / 4 * 3, bytes.min(segment_bytes / 2)),
            false => (0, bytes),
        };
        free_bytes.saturating_add(next_bytes) >= queued_bytes.saturating_add(bytes).saturating_add(kept_bytes)
    }

    fn expect_commands(&self, bytes: u64) {
        self.shared.files.grow(segment_bytes(0, bytes));
    }

    fn allow_overlap(&self) {
        self.shared.may_overlap.store(true, Relaxed);
    }

    fn is_slow(&self) -> bool {
        self.shared.is_slow.load(Relaxed)
    }

    fn overlaps(&self) -> bool {
        self.shared.overlaps.load(Relaxed)
    }

    fn release_spare_space(&self) {
        self.shared.files.release_spare_space();
    }

    fn tail_bytes(&self) -> u64 {
        self.tail_bytes
    }

    fn tail_start(&self, bytes: u64) -> u64 {
        self.shared.live().tail_start(bytes)
    }

    fn note_committed(&self, position: Position) -> oneshot::Receiver<io::Result<()>> {
        let (done, noted) = oneshot::channel();
        if let Err((done, error)) = self.shared.note_committed(position, done) {
            // The send cannot fail, because this function still holds the receiver.
            let _ = done.send(Err(error));
        }
        noted
    }
}

fn empty(disk: &dyn Disk, dir: &Path, identity: &Identity, segment_bytes: u64) -> Result<Recovered, Error> {
    let first = segment::create(disk, dir, identity, FIRST_SEGMENT, segment_bytes)
        .map_err(|source| Error::io("make the first segment in", dir, source))?;
    Ok(Recovered {
        state: State::default(),
        span: Span::after(None),
        segments: BTreeMap::from([(FIRST_SEGMENT, Arc::new(first))]),
        offset: 0,
        next: None,
    })
}
