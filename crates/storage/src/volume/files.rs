//! Files that reserve their space before they grow, and are counted for as long as they take it.

use std::{
    collections::BTreeMap,
    io,
    path::{Path, PathBuf},
    sync::{
        Arc, MutexGuard, PoisonError, Weak,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    task::Poll,
};

use super::{Budget, Purpose, Volume};
use crate::fs::{BLOCK_BYTES, Disk, File};

/// The ledger's entry for a file. The file's name and its handles share it.
#[derive(Debug)]
pub(super) struct Counted {
    volume: Weak<Volume>,
    purpose: Purpose,
    len: AtomicU64,
    allocated_bytes: AtomicU64,
}

impl Counted {
    fn set_allocated(&self, bytes: u64) {
        if let Some(volume) = self.volume.upgrade() {
            let mut balance = volume.measured();
            let sum = balance.files_mut(self.purpose);
            *sum = *sum + bytes - self.allocated_bytes.swap(bytes, Relaxed);
        }
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.set_allocated(0);
    }
}

#[derive(Debug)]
pub(super) struct ReservingDisk(pub(super) Arc<Budget>);

impl ReservingDisk {
    fn inner(&self) -> &dyn Disk {
        &*self.0.volume.disk
    }

    fn named(&self) -> MutexGuard<'_, BTreeMap<PathBuf, Arc<Counted>>> {
        self.0.volume.named.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn count(&self, path: &Path, file: Arc<dyn File>, len: u64) -> Arc<dyn File> {
        let (volume, purpose) = (Arc::downgrade(&self.0.volume), self.0.purpose);
        let new = || Arc::new(Counted { volume, purpose, len: 0.into(), allocated_bytes: 0.into() });
        let counted = self.named().entry(path.to_owned()).or_insert_with(new).clone();
        counted.len.store(len, Relaxed);
        let file = ReservingFile { file, counted, budget: self.0.clone() };
        file.recount();
        Arc::new(file)
    }
}

impl Disk for ReservingDisk {
    fn open(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        let file = self.inner().open(path)?;
        let len = file.len()?;
        Ok(self.count(path, file, len))
    }

    fn create(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        Ok(self.count(path, self.inner().create(path)?, 0))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.inner().rename(from, to)?;
        let mut named = self.named();
        named.remove(to);
        if let Some(counted) = named.remove(from) {
            named.insert(to.to_owned(), counted);
        }
        Ok(())
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.inner().remove(path)?;
        self.named().remove(path);
        Ok(())
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        self.inner().list(dir)
    }

    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        self.inner().create_dir(dir)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.inner().sync_dir(dir)
    }

    fn free_bytes(&self, _: &Path) -> io::Result<u64> {
        let (balance, purpose) = (self.0.volume.reconcile(), self.0.purpose);
        let more_bytes =
            balance.available(purpose).min(if purpose == Purpose::Job { balance.spare() } else { u64::MAX });
        Ok(self.0.left_bytes.load(Relaxed) + more_bytes)
    }
}

#[derive(Debug)]
struct ReservingFile {
    /// It is closed before the entry is dropped, so that the free space is measured afterwards.
    file: Arc<dyn File>,
    counted: Arc<Counted>,
    budget: Arc<Budget>,
}

impl ReservingFile {
    /// Runs `write`, after which the file has at least `len` bytes.
    fn grow_to(&self, len: u64, write: impl Fn() -> io::Result<()>) -> io::Result<()> {
        let blocks = |len: u64| len.next_multiple_of(BLOCK_BYTES);
        let bytes = blocks(len).saturating_sub(blocks(self.counted.len.load(Relaxed)));
        if bytes == 0 {
            return write().inspect(|()| _ = self.counted.len.fetch_max(len, Relaxed));
        }
        let Budget { volume, purpose, left_bytes } = &*self.budget;
        let margin_bytes = {
            let mut balance = volume.measured();
            let own_bytes = bytes.min(left_bytes.load(Relaxed));
            balance.reserve(*purpose, bytes - own_bytes)?;
            left_bytes.fetch_sub(own_bytes, Relaxed);
            balance.margin()
        };
        let written = volume.write_uncovered(bytes + margin_bytes, write);
        let written = written.inspect(|()| _ = self.counted.len.fetch_max(len, Relaxed));
        self.recount();
        volume.lock().release(*purpose, bytes);
        written
    }

    fn recount(&self) {
        if let Ok(bytes) = self.file.allocated_bytes() {
            self.counted.set_allocated(bytes);
        }
    }
}

impl File for ReservingFile {
    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn allocated_bytes(&self) -> io::Result<u64> {
        self.file.allocated_bytes()
    }

    fn punch_hole(&self, offset: u64, bytes: u64) -> io::Result<()> {
        self.file.punch_hole(offset, bytes).inspect(|()| self.recount())
    }

    fn has_name(&self) -> io::Result<bool> {
        self.file.has_name()
    }

    fn read_exact_at(&self, out: &mut [u8], offset: u64) -> io::Result<()> {
        self.file.read_exact_at(out, offset)
    }

    fn poll_read_exact_at(&self, out: &mut [u8], offset: u64) -> io::Result<Poll<()>> {
        self.file.poll_read_exact_at(out, offset)
    }

    fn write_all_at(&self, data: &[u8], offset: u64) -> io::Result<()> {
        self.grow_to(offset + data.len() as u64, || self.file.write_all_at(data, offset))
    }

    fn write_direct_at(&self, data: &[u8], offset: u64) -> io::Result<()> {
        self.grow_to(offset + data.len() as u64, || self.file.write_direct_at(data, offset))
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.file.set_len(len)?;
        self.counted.len.fetch_min(len, Relaxed);
        self.recount();
        Ok(())
    }

    fn allocate(&self, len: u64) -> io::Result<()> {
        self.grow_to(len, || self.file.allocate(len))
    }

    fn sync_data(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    fn drop_cache(&self) -> io::Result<()> {
        self.file.drop_cache()
    }
}
