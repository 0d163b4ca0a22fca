//! A store beside the node's own, in which a restore builds a tenant's past. It holds nothing that outlasts a job.

use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use storage::{
    disk::DiskEngine,
    fs::Disk,
    volume::{Purpose, Reservation, Volume},
};

const CACHE_BYTES: usize = 16 << 20;

/// The directory of that store.
#[derive(Clone)]
pub struct Scratch {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    /// Bounds each buffer of the archive and of a restore.
    pub buffer_bytes: usize,
}

impl Scratch {
    pub(crate) fn new(volume: Arc<Volume>, data_dir: &Path, buffer_bytes: usize) -> Self {
        Self { disk: volume.disk(Purpose::Job), dir: data_dir.join("scratch"), buffer_bytes }
    }

    /// Opens an empty store, whose files draw on `reservation`. Only one may be open.
    ///
    /// # Errors
    /// When the disk fails or is full.
    pub fn open(&self, reservation: &Reservation) -> anyhow::Result<DiskEngine> {
        self.clear()?;
        Ok(DiskEngine::open(
            reservation.disk(),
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
