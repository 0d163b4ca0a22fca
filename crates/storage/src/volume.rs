//! The ledger of a node's volume. Everything that makes a file grow reserves its space here first.
//!
//! 1. The ledger hands out [disks](Volume::disk) whose files reserve each block before they take it, and are counted until their last
//!    handle is closed (`files`). A job that must not fail halfway [reserves](Volume::reserve) all of its space at once.
//! 2. Each [`Purpose`] must leave a *floor* for those before it. What remains above the floor of tenants' writes is the *headroom*.
//! 3. While the headroom [is short](Balance::is_short), the owners of the files give back what nobody needs: the store makes a checkpoint
//!    and compacts, and the log drops its spare segments. Writes wait for that. They are refused only if waiting [cannot help](Balance::may_grow).
//! 4. The history, backups and restores [claim](Volume::claim) only the space that the store leaves over once it is compacted.
//! 5. The floors are kept in a file (`ballast`), so that they outlast another program that fills the volume.
//!
//! Other programs, and file systems that copy on write, make any ledger wrong. So it asks the file system for the free space at each change,
//! and a refusal is the file system's own error, which every writer handles anyway. [`Balance`] has all the arithmetic.
//!
//! ```
//! # use std::{path::Path, sync::Arc};
//! # use storage::{fs::faulty::FaultyDisk, volume::{Purpose, Volume}};
//! let disk = FaultyDisk::new();
//! disk.set_capacity(Some(10 << 20));
//! let volume = Volume::new(Arc::new(disk), Path::new("/"));
//! let snapshot = volume.reserve(Purpose::Snapshot, 8 << 20).unwrap();
//! assert_eq!(volume.reserve(Purpose::Write, 3 << 20).unwrap_err().missing_bytes, 1 << 20);
//! drop(snapshot);
//! assert!(volume.reserve(Purpose::Write, 3 << 20).is_ok());
//! ```

mod balance;
mod ballast;
mod files;

use std::{
    collections::BTreeMap,
    fmt, io,
    ops::RangeInclusive,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

pub use self::balance::{Balance, Purpose};
use self::{ballast::Ballast, files::Counted};
use crate::fs::Disk;

/// More free space than this is not counted, so that no sum overflows.
const FREE_BYTES_MAX: u64 = 1 << 56;

/// The ledger of one volume.
pub struct Volume {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    /// No file is read or written while this is locked.
    balance: Mutex<Balance>,
    /// The files that have a name.
    named: Mutex<BTreeMap<PathBuf, Arc<Counted>>>,
    ballast: Ballast,
}

/// A refused reservation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the volume lacks {} MiB", missing_bytes.div_ceil(1 << 20))]
pub struct Shortage {
    /// With so much more free space it would have been granted.
    pub missing_bytes: u64,
}

impl From<Shortage> for io::Error {
    fn from(shortage: Shortage) -> Self {
        Self::new(io::ErrorKind::StorageFull, shortage)
    }
}

/// Disk space that is set aside. Dropping it returns what no file has taken.
#[derive(Debug)]
pub struct Reservation(Arc<Budget>);

/// The rest of a reservation, which its files share.
#[derive(Debug)]
struct Budget {
    volume: Arc<Volume>,
    purpose: Purpose,
    /// It changes only while the balance is locked.
    left_bytes: AtomicU64,
}

/// The disk space of a command on its way into the log.
#[derive(Debug)]
pub struct Admission<'a>(&'a Volume, u64);

impl Volume {
    /// A ledger without floors and without a ballast, for the volume that holds `dir`.
    pub fn new(disk: Arc<dyn Disk>, dir: &Path) -> Arc<Self> {
        let ballast = Ballast::default();
        let volume = Self { disk, dir: dir.to_owned(), balance: Mutex::default(), named: Mutex::default(), ballast };
        drop(volume.measured());
        Arc::new(volume)
    }

    /// Chooses the size of the log's segments within `range`, by which the floors are measured.
    pub fn fit_segments(&self, range: RangeInclusive<u64>) -> u64 {
        self.measured().fit_segments(range)
    }

    /// The present figures.
    #[inline]
    pub fn balance(&self) -> Balance {
        *self.lock()
    }

    /// The same, after asking the file system for its free space.
    pub fn reconcile(&self) -> Balance {
        *self.measured()
    }

    /// Changes the figures that the ledger is told: those that [`Balance`] has as public fields.
    pub fn note(&self, change: impl FnOnce(&mut Balance)) {
        change(&mut self.lock());
    }

    /// A disk whose files reserve their space as they grow.
    pub fn disk(self: &Arc<Self>, purpose: Purpose) -> Arc<dyn Disk> {
        self.reservation(purpose, 0).disk()
    }

    /// Sets `bytes` aside, if they are free above the floor of `purpose`.
    pub fn reserve(self: &Arc<Self>, purpose: Purpose, bytes: u64) -> Result<Reservation, Shortage> {
        self.measured().reserve(purpose, bytes)?;
        Ok(self.reservation(purpose, bytes))
    }

    /// Sets `bytes` aside for a [job](Purpose::Job), if the store can spare them. They may have to be taken back from its garbage first, so the
    /// job must wait until nothing is [uncovered](Balance::uncovered).
    pub fn claim(self: &Arc<Self>, bytes: u64) -> Result<Reservation, Shortage> {
        self.measured().claim(bytes)?;
        Ok(self.reservation(Purpose::Job, bytes))
    }

    /// As [`Volume::reserve`], by the last measurement of the free space.
    #[inline]
    pub fn admit(&self, purpose: Purpose, bytes: u64) -> Result<Admission<'_>, Shortage> {
        self.lock().reserve(purpose, bytes).map(|()| Admission(self, bytes))
    }

    fn reservation(self: &Arc<Self>, purpose: Purpose, bytes: u64) -> Reservation {
        Reservation(Arc::new(Budget { volume: self.clone(), purpose, left_bytes: bytes.into() }))
    }

    #[inline]
    fn lock(&self) -> MutexGuard<'_, Balance> {
        self.balance.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// If the file system does not answer, the last figure stays. The writes then report its error.
    fn measured(&self) -> MutexGuard<'_, Balance> {
        let mut balance = self.lock();
        balance.free = self.disk.free_bytes(&self.dir).map_or(balance.free, |bytes| bytes.min(FREE_BYTES_MAX));
        balance
    }
}

impl Reservation {
    /// A disk whose files draw on this reservation, and beyond it reserve their space as they grow.
    pub fn disk(&self) -> Arc<dyn Disk> {
        Arc::new(files::ReservingDisk(self.0.clone()))
    }

    /// The bytes that no file has taken.
    pub fn left_bytes(&self) -> u64 {
        self.0.left_bytes.load(Relaxed)
    }

    /// [Claims](Volume::claim) what is missing for `bytes` to be left.
    pub fn top_up(&self, bytes: u64) -> Result<(), Shortage> {
        let mut balance = self.0.volume.lock();
        let missing_bytes = bytes.saturating_sub(self.0.left_bytes.load(Relaxed));
        balance.claim(missing_bytes)?;
        self.0.left_bytes.fetch_add(missing_bytes, Relaxed);
        Ok(())
    }

    /// Returns up to `bytes`, which are now written by other means or no longer needed.
    pub fn release(&self, bytes: u64) {
        let mut balance = self.0.volume.lock();
        let bytes = bytes.min(self.0.left_bytes.load(Relaxed));
        self.0.left_bytes.fetch_sub(bytes, Relaxed);
        balance.release(self.0.purpose, bytes);
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.release(u64::MAX);
    }
}

impl Drop for Admission<'_> {
    fn drop(&mut self) {
        self.0.lock().release(Purpose::Write, self.1);
    }
}

impl fmt::Debug for Volume {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Volume").field("dir", &self.dir).finish_non_exhaustive()
    }
}
