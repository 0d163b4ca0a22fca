//! The file system interface. All file access goes through [`Disk`], so that tests and the simulator can lose, tear,
//! delay and fail operations.

#[cfg(any(test, feature = "testing"))]
pub mod faulty;
mod os;

use std::{io, path::Path, sync::Arc, task::Poll};

pub use os::OsDisk;

/// A bulk writer syncs its file after this many bytes. A device flushes all pending writes together, so without this
/// limit one sync of the Raft log could take as long as a whole checkpoint.
pub const UNSYNCED_BYTES_MAX: u64 = 128 << 10;

/// The disk space that is usually freed at once. That takes about as long as a few syncs of the log.
pub const FREED_BYTES_MAX: u64 = 1 << 20;

/// The unit in which disk space is allocated.
pub const BLOCK_BYTES: u64 = 4096;

/// Whether `error` means that the disk is full or the user's disk quota is exhausted.
pub fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Syncs a file that an earlier process wrote. If the sync fails, syncs again and drops the file's cached pages, so
/// that reads return what is really on the disk. The first failure is not returned as an error.
///
/// After a failed writeback the kernel marks the pages as clean. A later process can read them and sync without an
/// error, and still lose them when the power fails ("Can Applications Recover from fsync Failures?", USENIX ATC 2020).
/// If no process has seen the failure yet, only the next sync of the file reports it.
pub fn sync_found(file: &dyn File) -> io::Result<()> {
    if file.sync_data().is_err() {
        file.sync_data()?;
        file.drop_cache()?;
    }
    Ok(())
}

/// Truncates a removed `file` by `step_bytes`, and returns whether it did. A file that still has a hard link is left intact, because
/// it belongs to a copy of the directory.
pub fn shorten(file: &dyn File, step_bytes: u64) -> io::Result<bool> {
    let bytes = file.len()?;
    if file.allocated_bytes()? == 0 || bytes == 0 || file.has_name()? {
        return Ok(false);
    }
    file.set_len(bytes.saturating_sub(step_bytes))?;
    // Without a sync, the file system's journal would batch the truncations and free all blocks at once.
    file.sync_data()?;
    Ok(true)
}

/// A file system directory tree.
pub trait Disk: Send + Sync + std::fmt::Debug + 'static {
    /// Opens an existing file for reading and writing.
    fn open(&self, path: &Path) -> io::Result<Arc<dyn File>>;
    /// Creates a file, or empties the one that is there, with mode 0600.
    fn create(&self, path: &Path) -> io::Result<Arc<dyn File>>;
    /// Renames a file, replacing the target. Durable only after [`Disk::sync_dir`].
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Removes a file. Durable only after [`Disk::sync_dir`].
    fn remove(&self, path: &Path) -> io::Result<()>;
    /// The names of the files in a directory, sorted.
    fn list(&self, dir: &Path) -> io::Result<Vec<String>>;
    /// Creates a directory and its parents, with mode 0700.
    fn create_dir(&self, dir: &Path) -> io::Result<()>;
    /// Makes creations, renames and removals in `dir` durable.
    fn sync_dir(&self, dir: &Path) -> io::Result<()>;
    /// Returns the free space of the file system that holds `dir`. A disk quota may allow less.
    fn free_bytes(&self, dir: &Path) -> io::Result<u64>;
}

/// An open file. All methods take an offset: there is no cursor.
#[expect(clippy::len_without_is_empty, reason = "whether a file is empty is asked by nobody")]
pub trait File: Send + Sync + std::fmt::Debug + 'static {
    /// The file's length in bytes.
    fn len(&self) -> io::Result<u64>;
    /// The disk space of the file's content. It is less than the length if the file has holes.
    fn allocated_bytes(&self) -> io::Result<u64>;
    /// Frees the disk space of a range of whole blocks, whose content is undefined afterwards. A file with a second hard link is left
    /// intact, because it belongs to a copy of the directory. Fails as `Unsupported` if the file system has no holes.
    fn punch_hole(&self, offset: u64, bytes: u64) -> io::Result<()>;
    /// Whether the file still has a directory entry. After [`Disk::remove`], true means that another hard link exists.
    fn has_name(&self) -> io::Result<bool>;
    /// Fills `out` from `offset`, or fails with `UnexpectedEof`.
    fn read_exact_at(&self, out: &mut [u8], offset: u64) -> io::Result<()>;
    /// A non-blocking [`File::read_exact_at`]. If the data is not in the page cache, this starts the read and returns
    /// [`Poll::Pending`]. An implementation without non-blocking reads blocks.
    fn poll_read_exact_at(&self, out: &mut [u8], offset: u64) -> io::Result<Poll<()>> {
        self.read_exact_at(out, offset).map(Poll::Ready)
    }
    /// Writes all of `data` at `offset`.
    fn write_all_at(&self, data: &[u8], offset: u64) -> io::Result<()>;
    /// Overwrites whole blocks and makes them durable, without the page cache. Unlike buffered ones, several such writes do not wait for each
    /// other. Fails as `Unsupported` if the file system has no direct writes.
    fn write_direct_at(&self, _data: &[u8], _offset: u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
    /// Truncates or extends the file. New bytes read as zero, and have no disk space allocated.
    fn set_len(&self, len: u64) -> io::Result<()>;
    /// Allocates disk space so that writes below `len` cannot fail with `StorageFull`, except on copy-on-write file
    /// systems. Keeps the content, and extends the file to at least `len`.
    fn allocate(&self, len: u64) -> io::Result<()>;
    /// Makes all written data durable (fdatasync). After an error, the data written since the last sync may still be
    /// readable and a later sync may succeed, although the data is not on the disk. It must be written again.
    fn sync_data(&self) -> io::Result<()>;
    /// Evicts the file's clean pages from the page cache, so that the next read goes to the disk.
    fn drop_cache(&self) -> io::Result<()>;
}
