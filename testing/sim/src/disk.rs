//! The simulated disk of one process. It can crash in the middle of an operation, fail, fill up, corrupt data, and sync slowly.

use std::{
    io,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    task::Poll,
    time::Duration,
};

use insidb_testkit::Random;
use storage::fs::{Disk, File, faulty::FaultyDisk};

use crate::threads::await_sync;

/// How long the syncs of a machine's disk take. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct SyncTime(Arc<Mutex<Syncs>>);

#[derive(Debug)]
struct Syncs {
    /// The least and the most milliseconds, and those of a disk that no fault has slowed.
    range_ms: (u64, u64),
    usual_ms: (u64, u64),
    random: Random,
    /// How many direct writes have begun, the highest number of one that has completed, and how many have completed after a later one.
    begun: u64,
    completed: u64,
    overtaken: u64,
}

impl SyncTime {
    /// Syncs that take no time.
    pub(crate) fn new(random: Random) -> Self {
        let syncs = Syncs { range_ms: (0, 0), usual_ms: (0, 0), random, begun: 0, completed: 0, overtaken: 0 };
        Self(Arc::new(Mutex::new(syncs)))
    }

    fn lock(&self) -> MutexGuard<'_, Syncs> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sets the least and the most milliseconds.
    pub(crate) fn set(&self, range_ms: (u64, u64)) {
        self.lock().range_ms = range_ms;
    }

    /// Makes every sync take a few milliseconds, so that the log's writes overlap.
    pub(crate) fn rent(&self) {
        self.lock().usual_ms = (2, 6);
    }

    /// How many direct writes have completed after a later one.
    pub(crate) fn overtaken_writes(&self) -> u64 {
        self.lock().overtaken
    }

    /// Waits for a sync at `path`. The store's syncs take no time: it holds locks meanwhile, on which other threads would block for real.
    fn pass(&self, path: &Path) {
        let time_ms = {
            let Syncs { range_ms, usual_ms, random, .. } = &mut *self.lock();
            match (*range_ms).max(*usual_ms) {
                (_, 0) => return,
                _ if path.iter().any(|part| part == "store") => return,
                (least_ms, most_ms) => random.between(least_ms, most_ms),
            }
        };
        await_sync(Duration::from_millis(time_ms));
    }

    fn pass_direct_write(&self, path: &Path) {
        self.lock().begun += 1;
        let number = self.lock().begun;
        self.pass(path);
        let syncs = &mut *self.lock();
        syncs.overtaken += u64::from(syncs.completed > number);
        syncs.completed = syncs.completed.max(number);
    }
}

/// The faults that are scheduled for a process's disk.
#[derive(Clone, Copy, Debug, Default)]
struct Plan {
    /// The operation at which the machine crashes, and the seed that decides which unsynced data survives.
    crash_at: Option<(u64, u64)>,
    /// The operation that fails.
    fail_at: Option<u64>,
}

#[derive(Debug)]
struct Shared {
    disk: FaultyDisk,
    sync_time: SyncTime,
    is_dead: AtomicBool,
    operations: AtomicU64,
    plan: Mutex<Plan>,
}

/// One process's access to a disk. The disk outlives the process.
#[derive(Clone, Debug)]
pub(crate) struct Life(Arc<Shared>);

impl Life {
    pub(crate) fn new(disk: &FaultyDisk, sync_time: SyncTime) -> Self {
        let (is_dead, operations) = (AtomicBool::new(false), AtomicU64::new(0));
        Self(Arc::new(Shared { disk: disk.clone(), sync_time, is_dead, operations, plan: Mutex::default() }))
    }

    fn plan(&self) -> MutexGuard<'_, Plan> {
        self.0.plan.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Crashes the machine now. The seed `torn` decides which unsynced data survives.
    pub(crate) fn crash(&self, torn: u64) {
        if !self.0.is_dead.swap(true, Ordering::Relaxed) {
            self.0.disk.crash_torn(torn);
        }
    }

    /// Kills only the process. The operating system keeps all written data.
    pub(crate) fn kill(&self) {
        self.0.is_dead.store(true, Ordering::Relaxed);
    }

    /// Crashes the machine after this many more disk operations.
    pub(crate) fn crash_after(&self, operations: u64, torn: u64) {
        self.plan().crash_at = Some((self.0.operations.load(Ordering::Relaxed) + operations, torn));
    }

    /// Makes one disk operation fail, after this many more.
    pub(crate) fn fail_after(&self, operations: u64) {
        self.plan().fail_at = Some(self.0.operations.load(Ordering::Relaxed) + operations);
    }

    /// Cancels the scheduled faults.
    pub(crate) fn disarm(&self) {
        let mut plan = self.plan();
        (plan.crash_at, plan.fail_at) = (None, None);
    }

    /// Whether the process has died with its disk.
    pub(crate) fn is_dead(&self) -> bool {
        self.0.is_dead.load(Ordering::Relaxed)
    }

    fn begin(&self) -> io::Result<()> {
        let number = self.0.operations.fetch_add(1, Ordering::Relaxed);
        let plan = *self.plan();
        match plan.crash_at {
            Some((at, torn)) if at <= number => self.crash(torn),
            Some(_) | None => {}
        }
        if self.is_dead() {
            return Err(io::Error::other("the machine has crashed"));
        }
        match plan.fail_at {
            Some(at) if at == number => Err(io::Error::from_raw_os_error(5)),
            Some(_) | None => Ok(()),
        }
    }

    fn file(&self, path: &Path, file: Arc<dyn File>) -> Arc<dyn File> {
        Arc::new(LifeFile { life: self.clone(), path: path.to_owned(), file })
    }
}

impl Disk for Life {
    fn open(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        self.begin()?;
        Ok(self.file(path, self.0.disk.open(path)?))
    }

    fn create(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        self.begin()?;
        Ok(self.file(path, self.0.disk.create(path)?))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.begin()?;
        self.0.disk.rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.begin()?;
        self.0.disk.remove(path)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        self.begin()?;
        self.0.disk.list(dir)
    }

    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        self.begin()?;
        self.0.disk.create_dir(dir)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.0.sync_time.pass(dir);
        self.begin()?;
        self.0.disk.sync_dir(dir)
    }

    fn free_bytes(&self, dir: &Path) -> io::Result<u64> {
        self.0.disk.free_bytes(dir)
    }
}

#[derive(Debug)]
struct LifeFile {
    life: Life,
    path: PathBuf,
    file: Arc<dyn File>,
}

impl File for LifeFile {
    fn len(&self) -> io::Result<u64> {
        self.life.begin()?;
        self.file.len()
    }

    fn allocated_bytes(&self) -> io::Result<u64> {
        self.file.allocated_bytes()
    }

    fn punch_hole(&self, offset: u64, bytes: u64) -> io::Result<()> {
        self.life.begin()?;
        self.file.punch_hole(offset, bytes)
    }

    fn has_name(&self) -> io::Result<bool> {
        self.life.begin()?;
        self.file.has_name()
    }

    fn read_exact_at(&self, out: &mut [u8], offset: u64) -> io::Result<()> {
        self.life.begin()?;
        self.file.read_exact_at(out, offset)
    }

    fn poll_read_exact_at(&self, out: &mut [u8], offset: u64) -> io::Result<Poll<()>> {
        self.life.begin()?;
        self.file.poll_read_exact_at(out, offset)
    }

    fn write_all_at(&self, data: &[u8], offset: u64) -> io::Result<()> {
        self.life.begin()?;
        self.file.write_all_at(data, offset)
    }

    /// The blocks stay unsynced for a random time, so writes complete in any order, and a crash tears or loses any of them.
    fn write_direct_at(&self, data: &[u8], offset: u64) -> io::Result<()> {
        self.write_all_at(data, offset)?;
        self.life.0.sync_time.pass_direct_write(&self.path);
        self.life.begin()?;
        self.file.write_direct_at(data, offset)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.life.begin()?;
        self.file.set_len(len)
    }

    fn allocate(&self, len: u64) -> io::Result<()> {
        self.life.begin()?;
        self.file.allocate(len)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.life.0.sync_time.pass(&self.path);
        if let Err(error) = self.life.begin() {
            if !self.life.is_dead() {
                // A failed sync has its own effect: the written pages count as clean.
                let disk = &self.life.0.disk;
                disk.fail_sync_at(disk.syncs(), error.kind());
                drop(self.file.sync_data());
            }
            return Err(error);
        }
        self.file.sync_data()
    }

    fn drop_cache(&self) -> io::Result<()> {
        self.life.begin()?;
        self.file.drop_cache()
    }
}

/// Flips one bit in a random file of a stopped node. Returns that file, or `None` if there are no files or the chosen
/// one is empty.
pub(crate) fn rot(disk: &FaultyDisk, dirs: &[PathBuf], random: &mut Random) -> io::Result<Option<PathBuf>> {
    let mut files = Vec::new();
    for dir in dirs {
        files.extend(disk.list(dir).unwrap_or_default().into_iter().map(|name| dir.join(name)));
    }
    if files.is_empty() {
        return Ok(None);
    }
    let path = random.pick(&files).clone();
    let file = disk.open(&path)?;
    let length = file.len()?;
    if length == 0 {
        return Ok(None);
    }
    let at = random.below(length);
    let mut byte = [0];
    file.read_exact_at(&mut byte, at)?;
    byte[0] ^= 1 << random.below(8);
    file.write_all_at(&byte, at)?;
    file.sync_data()?;
    Ok(Some(path))
}
