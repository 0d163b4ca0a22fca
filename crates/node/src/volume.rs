//! Divides the disk of the data directory among the tenants' growth, a history that gives way, and the store's own needs.

use std::{
    io,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use storage::fs::Disk;

/// The log, a checkpoint and a step of compaction need this much, or a quarter of a smaller disk.
const RESERVE_BYTES: u64 = 384 << 20;
/// Compaction also needs this part of the stored bytes.
const COMPACTION_DIVISOR: u64 = 4;
/// The history takes at most this part of the disk.
const HISTORY_DIVISOR: u64 = 4;

/// The disk of the data directory.
pub struct Volume {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    yielding_bytes: AtomicU64,
}

impl Volume {
    pub(crate) fn new(disk: Arc<dyn Disk>, dir: PathBuf) -> Self {
        Self { disk, dir, yielding_bytes: AtomicU64::new(0) }
    }

    /// Notes the size of the files that are deleted before a write is refused.
    pub fn note_yielding(&self, bytes: u64) {
        self.yielding_bytes.store(bytes, Relaxed);
    }

    /// The disk space that growth may take beside `stored_bytes` of keys and values. With the rest, the node can still delete and compact.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn spare_bytes(&self, stored_bytes: u64) -> io::Result<u64> {
        Ok(self.divide(stored_bytes, self.yielding_bytes.load(Relaxed))?.0)
    }

    /// The size that a history of `history_bytes` may have.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn history_bytes_max(&self, stored_bytes: u64, history_bytes: u64) -> io::Result<u64> {
        // Half of the spare space stays free, so the history has gone before writes need it.
        self.divide(stored_bytes, history_bytes).map(|(spare, size)| (spare / 2).min(size / HISTORY_DIVISOR))
    }

    /// The spare bytes, and the size of the disk.
    fn divide(&self, stored_bytes: u64, yielding_bytes: u64) -> io::Result<(u64, u64)> {
        let size_bytes = platform::disk_space(&self.dir)?.size_bytes;
        let kept_bytes = RESERVE_BYTES.min(size_bytes / 4) + stored_bytes / COMPACTION_DIVISOR;
        Ok((self.disk.free_bytes(&self.dir)?.saturating_add(yielding_bytes).saturating_sub(kept_bytes), size_bytes))
    }
}
