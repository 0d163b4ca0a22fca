//! A store beside the node's own, in which a restore builds a tenant's past. It holds nothing that outlasts a job.

use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use storage::{disk::DiskEngine, fs::Disk};

const CACHE_BYTES: usize = 16 << 20;

/// The directory of that store.
#[derive(Clone)]
pub struct Scratch {
    disk: Arc<dyn Disk>,
    data_dir: PathBuf,
    dir: PathBuf,
    /// Bounds each buffer of the archive and of a restore.
    pub buffer_bytes: usize,
}

impl Scratch {
    pub(crate) fn new(disk: Arc<dyn Disk>, data_dir: &Path, buffer_bytes: usize) -> Self {
        Self { disk, data_dir: data_dir.to_owned(), dir: data_dir.join("scratch"), buffer_bytes }
    }

    /// Opens an empty store. Only one may be open.
    ///
    /// # Errors
    /// When the disk fails or is full.
    pub fn open(&self) -> anyhow::Result<DiskEngine> {
        self.clear()?;
        Ok(DiskEngine::open(
            self.disk.clone(),
            &self.dir,
            storage::disk::Options { cache_bytes: CACHE_BYTES.min(self.buffer_bytes) },
        )?)
    }

    /// Removes the store's files.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn clear(&self) -> io::Result<()> {
        self.files()?.iter().try_for_each(|name| self.disk.remove(&self.dir.join(name)))
    }

    /// The free bytes on the disk of the data directory.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn free_bytes(&self) -> io::Result<u64> {
        self.disk.free_bytes(&self.data_dir)
    }

    /// The names of its files.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn files(&self) -> io::Result<Vec<String>> {
        match self.disk.list(&self.dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
            listed => listed,
        }
    }
}
