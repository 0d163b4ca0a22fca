//! The segment pool: a thread that preallocates the next segment, and recycles or removes purged ones.
//!
//! 1. When the current segment is full, the sync thread takes the next one and requests another.
//! 2. Segments whose entries are all purged are retired, oldest first. A retired segment becomes a spare, or is removed
//!    if there are enough spares. The target is the number of segments that recent purges retired, because as many will
//!    be filled before the next purge. Each smaller purge lowers the target by one. A segment that a reader still holds
//!    is always removed, so that it is never overwritten during a read.
//! 3. A spare becomes the next segment by a rename. Its old records are invalid, because each record's CRC covers the
//!    segment's number. Without a spare, a new file is filled with zeros, which doubles the bytes written.
//! 4. If the disk has no space for the next segment, [`Files::disk_full`] tells the write path, and the allocation is
//!    retried every second. Writes that were already accepted use the rest of the current segment. If the store runs
//!    out of space, the spares are removed.
//! 5. On a copy-on-write file system, even a write to the current segment can fail for lack of space. The next segment
//!    is then removed, so that accepted writes and votes can be written. It is created again once there is space for
//!    two segments.
//! 6. A recycled segment holds the bytes of its former records. So during a scrub nothing is recycled, and a recycled next segment is
//!    made anew.

use std::{
    collections::VecDeque,
    io,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use parking_lot::Mutex;
use storage::fs::Disk;

use super::{
    ended::closed,
    identity::{ChecksumSeed, Identity},
    segment::{self, Name, Segment},
};
use crate::env::Signal;

/// The delay before retrying on a full disk.
const FULL_RETRY: Duration = Duration::from_secs(1);

/// The maximum total size of the spare segments. One spare is always allowed.
const SPARE_BYTES_MAX: u64 = 256 << 20;

/// Segments grow for large commands up to this part of the free space. Beyond that, such a command gets a segment of its own size.
const GROWN_DIVISOR: u64 = 64;

/// Manages the segments that are not in use: the next one, the spares and the retired ones.
pub(super) struct Files {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    identity: Identity,
    /// The size of new segments, unless commands need larger ones.
    usual_bytes: u64,
    /// The size of new segments.
    segment_bytes: AtomicU64,
    full: AtomicBool,
    /// Whether a write of the sync thread has failed for lack of disk space.
    starved: AtomicBool,
    pool: Mutex<Pool>,
    /// Wakes this module's thread.
    work: Arc<dyn Signal>,
    /// Wakes the sync thread when it waits for a segment.
    ready: Arc<dyn Signal>,
}

#[derive(Default)]
struct Pool {
    next: Option<Segment>,
    /// The number of the segment to create, or `None` while `next` is ready.
    wanted: Option<u64>,
    spares: Vec<Segment>,
    /// The target number of spares.
    spares_wanted: usize,
    /// The size of the segment for which the sync thread waits.
    needed_bytes: u64,
    /// Whether the next segment was removed to free space for the current one.
    gave_up: bool,
    retired: VecDeque<Arc<Segment>>,
    /// Whether the next segment is known to hold only zeros.
    is_next_new: bool,
    is_scrubbing: bool,
    closing: bool,
    stopped: bool,
}

/// The next task of the pool's thread.
enum Task {
    Make(u64),
    Retire(Arc<Segment>),
    /// Remove a surplus spare.
    Remove(Segment),
    Wait,
    Stop,
}

impl Files {
    /// Creates the pool for a log whose current segment is `active`. `next` is the following segment, if recovery found
    /// it.
    pub(super) fn new(
        (disk, dir, identity): (Arc<dyn Disk>, PathBuf, Identity),
        segment_bytes: u64,
        (work, ready): (Arc<dyn Signal>, Arc<dyn Signal>),
        active: u64,
        next: Option<Segment>,
    ) -> Self {
        let wanted = if next.is_some() { None } else { Some(active + 1) };
        let pool = Mutex::new(Pool { next, wanted, ..Pool::default() });
        let (full, starved) = (AtomicBool::new(false), AtomicBool::new(false));
        Self {
            disk,
            dir,
            identity,
            usual_bytes: segment_bytes,
            segment_bytes: segment_bytes.into(),
            full,
            starved,
            pool,
            work,
            ready,
        }
    }

    /// The size of new segments.
    pub(super) fn segment_bytes(&self) -> u64 {
        self.segment_bytes.load(Ordering::Relaxed)
    }

    /// Raises that size, if it is a small part of the free space. A next segment that is smaller is made anew.
    pub(super) fn grow(&self, bytes: u64) {
        let fits = || self.disk.free_bytes(&self.dir).is_ok_and(|free_bytes| bytes <= free_bytes / GROWN_DIVISOR);
        if bytes > self.segment_bytes() && fits() && self.segment_bytes.fetch_max(bytes, Ordering::Relaxed) < bytes {
            self.work.raise();
        }
    }

    /// Whether the disk has no space for the next segment.
    pub(super) fn disk_full(&self) -> bool {
        self.full.load(Ordering::Relaxed)
    }

    /// Whether the disk has no space even for the records that the log has already accepted.
    pub(super) fn is_starved(&self) -> bool {
        self.starved.load(Ordering::Relaxed)
    }

    /// Handles a write of the sync thread that failed with a full disk: frees the spares and the next segment, or waits
    /// before the retry. Fails if the log is closing.
    pub(super) fn await_disk_space(&self, error: &io::Error) -> io::Result<()> {
        self.starved.store(true, Ordering::Relaxed);
        if !self.full.swap(true, Ordering::Relaxed) {
            tracing::warn!(%error, "the disk has no room for the log");
        }
        self.release_spare_space();
        let (next, ends) = {
            let mut pool = self.pool.lock();
            let next = pool.next.take();
            if let Some(next) = &next {
                (pool.wanted, pool.gave_up) = (Some(next.seq), true);
            }
            (next, pool.stopped || pool.closing)
        };
        match next {
            // If the removal fails, the file is overwritten when the segment is created again.
            Some(next) if self.disk.remove(&next.path).is_ok() => Ok(()),
            Some(_) | None if ends => Err(closed()),
            Some(_) | None => {
                self.ready.wait(Some(FULL_RETRY));
                Ok(())
            }
        }
    }

    /// Records that the sync thread's write has succeeded.
    pub(super) fn clear_starved(&self) {
        if self.starved.swap(false, Ordering::Relaxed) {
            self.work.raise();
        }
    }

    /// Takes the next segment, or returns `None` if none of at least `bytes` is ready.
    pub(super) fn try_next(&self, bytes: u64) -> Option<Segment> {
        let pool = &mut *self.pool.lock();
        let next = pool.next.take_if(|next| next.bytes >= bytes && (pool.is_next_new || !pool.is_scrubbing));
        pool.needed_bytes = if next.is_some() { 0 } else { bytes.next_multiple_of(segment::PAGE_BYTES) };
        if pool.needed_bytes > self.segment_bytes() {
            self.work.raise();
        }
        next
    }

    /// Whether the next segment is ready.
    pub(super) fn has_next(&self) -> bool {
        self.pool.lock().next.is_some()
    }

    /// Asks the pool's thread to prepare `seq` as the next segment.
    pub(super) fn order(&self, seq: u64) {
        self.pool.lock().wanted = Some(seq);
        self.work.raise();
    }

    /// Like [`Files::try_next`], but waits for the segment. Fails only if the log is closing.
    pub(super) fn wait_next(&self, bytes: u64) -> io::Result<Segment> {
        loop {
            if let Some(next) = self.try_next(bytes) {
                return Ok(next);
            }
            let pool = self.pool.lock();
            if pool.stopped || (pool.closing && self.disk_full()) {
                return Err(closed());
            }
            drop(pool);
            self.ready.wait(None);
        }
    }

    /// Queues fully purged segments for recycling or removal. They must be ordered oldest first.
    pub(super) fn retire(&self, segments: Vec<Arc<Segment>>) {
        let spares_max = usize::try_from(SPARE_BYTES_MAX / self.segment_bytes()).unwrap_or(usize::MAX).max(1);
        let mut pool = self.pool.lock();
        pool.spares_wanted = segments.len().max(pool.spares_wanted.saturating_sub(1)).clamp(1, spares_max);
        pool.retired.extend(segments);
        drop(pool);
        self.work.raise();
    }

    /// Removes all spares, and returns to segments of the usual size, to free their disk space.
    pub(super) fn release_spare_space(&self) {
        self.segment_bytes.store(self.usual_bytes, Ordering::Relaxed);
        self.pool.lock().spares_wanted = 0;
        self.work.raise();
    }

    /// Stops recycling, until [`Files::end_scrub`] succeeds.
    pub(super) fn begin_scrub(&self) {
        self.pool.lock().is_scrubbing = true;
        self.work.raise();
    }

    /// Recycles again, if no spare and no segment before `first` is left. Returns whether that is so.
    pub(super) fn end_scrub(&self, first: u64) -> io::Result<bool> {
        let is_old = |name| matches!(name, Name::Spare(_)) || matches!(name, Name::Segment(seq) if seq < first);
        let is_done = !self.disk.list(&self.dir)?.iter().filter_map(|name| Name::parse(name)).any(is_old);
        self.pool.lock().is_scrubbing &= !is_done;
        Ok(is_done)
    }

    /// Makes waits for disk space fail from now on.
    pub(super) fn close(&self) {
        self.pool.lock().closing = true;
        self.ready.raise();
    }

    /// Stops the thread after its current task.
    pub(super) fn stop(&self) {
        self.pool.lock().stopped = true;
        self.work.raise();
        self.ready.raise();
    }

    fn next_bytes(&self, pool: &Pool) -> u64 {
        self.segment_bytes().max(pool.needed_bytes)
    }

    fn task(&self) -> Task {
        let mut pool = self.pool.lock();
        if pool.stopped {
            return Task::Stop;
        }
        let (is_scrubbing, is_next_new) = (pool.is_scrubbing, pool.is_next_new);
        let bytes = self.next_bytes(&pool);
        if let Some(unfit) = pool.next.take_if(|next| next.bytes < bytes || (is_scrubbing && !is_next_new)) {
            // Its file stays until the new one replaces it.
            pool.wanted = Some(unfit.seq);
        }
        if let Some(unfit) = pool.spares.iter().position(|spare| is_scrubbing || spare.bytes < bytes) {
            return Task::Remove(pool.spares.remove(unfit));
        }
        match pool.wanted {
            // Retire a segment first if that yields a spare, because a spare becomes the next segment with just a
            // rename.
            Some(seq) if !self.is_starved() && (!pool.spares.is_empty() || pool.retired.is_empty()) => Task::Make(seq),
            Some(_) | None => match pool.retired.pop_front() {
                Some(retired) => Task::Retire(retired),
                None if pool.spares.len() > pool.spares_wanted => pool.spares.pop().map_or(Task::Wait, Task::Remove),
                None => Task::Wait,
            },
        }
    }

    fn make(&self, seq: u64) -> io::Result<()> {
        let (spare, gave_up, bytes) = {
            let mut pool = self.pool.lock();
            (pool.spares.pop(), pool.gave_up, self.next_bytes(&pool))
        };
        if spare.is_none() && gave_up {
            segment::probe(&*self.disk, &self.dir, seq, 2 * self.segment_bytes())?;
        }
        let is_new = spare.is_none();
        let next = match spare {
            None => segment::create(&*self.disk, &self.dir, &self.identity, seq, bytes)?,
            Some(spare) => self.revive(seq, spare)?,
        };
        {
            let mut pool = self.pool.lock();
            (pool.next, pool.is_next_new) = (Some(next), is_new);
            (pool.wanted, pool.gave_up) = (None, false);
        }
        self.ready.raise();
        Ok(())
    }

    fn revive(&self, seq: u64, spare: Segment) -> io::Result<Segment> {
        let path = Name::Segment(seq).path(&self.dir);
        if let Err(error) = self.disk.rename(&spare.path, &path) {
            self.pool.lock().spares.push(spare);
            return Err(error);
        }
        self.disk.sync_dir(&self.dir)?;
        Ok(Segment { seq, seed: ChecksumSeed::new(&self.identity, seq), path, ..spare })
    }

    fn retire_one(&self, retired: Arc<Segment>) -> io::Result<()> {
        let path = retired.path.clone();
        let is_wanted = {
            let pool = self.pool.lock();
            // If the next segment is needed now, recycle this one even when no spares are wanted. That avoids writing
            // zeros.
            !pool.is_scrubbing
                && (pool.spares.len() < pool.spares_wanted || (pool.wanted.is_some() && pool.spares.is_empty()))
        };
        match Arc::try_unwrap(retired) {
            Ok(segment) if is_wanted && segment.bytes == self.segment_bytes() => {
                let spare = Name::Spare(segment.seq).path(&self.dir);
                self.outlast_full_disk(|| self.disk.rename(&path, &spare))?;
                self.pool.lock().spares.push(Segment { path: spare, ..segment });
            }
            Ok(_) | Err(_) => self.outlast_full_disk(|| self.disk.remove(&path))?,
        }
        // Sync after each segment, so that a crash never keeps an older segment while a newer one is gone.
        self.outlast_full_disk(|| self.disk.sync_dir(&self.dir))
    }

    /// Retries `attempt` while the disk is full. On a copy-on-write file system, even a directory change needs space.
    fn outlast_full_disk(&self, attempt: impl Fn() -> io::Result<()>) -> io::Result<()> {
        loop {
            match attempt() {
                Err(error) if storage::fs::is_full(&error) && !self.pool.lock().stopped => {
                    self.work.wait(Some(FULL_RETRY));
                }
                done => return done,
            }
        }
    }
}

/// The body of the pool's thread. Returns an error if a file operation fails for a reason other than a full disk.
pub(super) fn run(files: &Files) -> io::Result<()> {
    loop {
        let done = match files.task() {
            Task::Stop => return Ok(()),
            Task::Wait => {
                files.work.wait(None);
                Ok(())
            }
            Task::Retire(retired) => files.retire_one(retired),
            Task::Remove(spare) => match files.disk.remove(&spare.path) {
                // The file was already removed to free disk space.
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
                done => done,
            },
            Task::Make(seq) => match files.make(seq) {
                Ok(()) => {
                    if files.full.swap(false, Ordering::Relaxed) {
                        tracing::info!(segment = seq, "the disk has room for the log again");
                    }
                    Ok(())
                }
                Err(error) if storage::fs::is_full(&error) => {
                    if !files.full.swap(true, Ordering::Relaxed) {
                        tracing::warn!(segment = seq, %error, "the disk has no room for the log's next segment");
                    }
                    files.ready.raise();
                    files.work.wait(Some(FULL_RETRY));
                    Ok(())
                }
                Err(error) => Err(error),
            },
        };
        if let Err(error) = done {
            let dir = files.dir.display();
            return Err(io::Error::new(error.kind(), format!("cannot change the files of {dir}: {error}")));
        }
    }
}
