//! The ballast: a file without content, which keeps the floors from other programs.
//!
//! The ledger counts it as free space. A file that needs more than the file system has takes the rest from the ballast, at the moment
//! of its write, so that a program that keeps filling the volume gets little of it.

use std::{
    io,
    sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use super::{Balance, Purpose, Volume};
use crate::fs::{BLOCK_BYTES, File, is_full};

const NAME: &str = "ballast";
/// How often a write is tried again while the ballast has its space.
const RETRIES: u32 = 3;
/// How long it waits each time for another thread that is resizing the ballast.
const RESIZE_WAIT_MAX: Duration = Duration::from_millis(100);

#[derive(Default)]
pub(super) struct Ballast {
    /// The file, unless it is not open or another thread is resizing it.
    file: Mutex<Option<Arc<dyn File>>>,
    resized: Condvar,
}

impl Ballast {
    fn file(&self) -> MutexGuard<'_, Option<Arc<dyn File>>> {
        self.file.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Balance {
    /// What the ballast lacks, as far as the free space has it.
    pub fn ballast_missing(&self) -> u64 {
        let wanted = self.floor(Purpose::Write).next_multiple_of(self.margin().max(1) * 16);
        let missing = wanted.saturating_sub(self.ballast).min(self.free.saturating_sub(self.margin()));
        missing / BLOCK_BYTES * BLOCK_BYTES
    }
}

impl Volume {
    /// Opens the ballast, or creates it empty.
    pub fn open_ballast(&self) -> io::Result<()> {
        let path = self.dir.join(NAME);
        let file = self.disk.open(&path).or_else(|_| self.disk.create(&path))?;
        // A copy of the directory may have a hole in its place.
        if file.allocated_bytes()? < file.len()? {
            file.set_len(0)?;
        }
        self.put_ballast(file);
        Ok(())
    }

    /// Lets the ballast take the free space that it lacks. Blocks meanwhile.
    pub fn fill_ballast(&self) {
        self.resize_ballast(|file, balance| file.allocate(balance.ballast + balance.ballast_missing()));
    }

    /// Shrinks the ballast until the file system has `bytes` free.
    pub fn uncover(&self, bytes: u64) {
        let missing = |balance: &Balance| bytes.saturating_sub(balance.free).next_multiple_of(BLOCK_BYTES);
        if missing(&self.reconcile()) > 0 {
            self.resize_ballast(|file, balance| file.set_len(balance.ballast.saturating_sub(missing(balance))));
        }
    }

    /// Runs a write that needs `bytes`. Another thread may be resizing the ballast, or take the space that it has given up.
    pub(super) fn write_uncovered(&self, bytes: u64, write: impl Fn() -> io::Result<()>) -> io::Result<()> {
        // Once root has taken the blocks that the file system keeps for it, none shows as free, however much the ballast gives up. So
        // then it gives only what a write has really lacked.
        let (mut retries, mut is_needed) = (0..RETRIES, self.balance().free > 0);
        loop {
            if std::mem::replace(&mut is_needed, true) {
                self.uncover(bytes);
            }
            match write() {
                Err(error) if is_full(&error) && self.balance().ballast > 0 && retries.next().is_some() => {
                    drop(
                        self.ballast
                            .resized
                            .wait_timeout_while(self.ballast.file(), RESIZE_WAIT_MAX, |it| it.is_none()),
                    );
                }
                written => return written,
            }
        }
    }

    /// A failure is ignored: the next write to the volume reports it.
    fn resize_ballast(&self, resize: impl FnOnce(&dyn File, &Balance) -> io::Result<()>) {
        let taken = self.ballast.file().take();
        if let Some(file) = taken {
            drop(resize(&*file, &self.reconcile()));
            self.put_ballast(file);
        }
    }

    /// The length counts, and not the blocks. On a file system that does not allocate ahead, the ballast is then no reserve, but is not
    /// filled again and again either.
    fn put_ballast(&self, file: Arc<dyn File>) {
        let bytes = file.len().unwrap_or(0);
        self.measured().ballast = bytes;
        *self.ballast.file() = Some(file);
        self.ballast.resized.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use std::{cell::Cell, path::Path};

    use super::*;
    use crate::fs::{Disk, faulty::FaultyDisk};

    #[test]
    fn a_write_gets_its_space_although_the_ballast_has_grown_meanwhile() {
        let disk = FaultyDisk::new();
        disk.set_capacity(Some(8 << 20));
        disk.create_dir(Path::new("/")).unwrap();
        let file = disk.create(Path::new("/file")).unwrap();
        let volume = Volume::new(Arc::new(disk), Path::new("/"));
        volume.fit_segments(4 << 20..=4 << 20);
        volume.open_ballast().unwrap();
        let is_first = Cell::new(true);
        let write = || {
            if is_first.replace(false) {
                volume.fill_ballast();
            }
            file.allocate(4 << 20)
        };
        volume.write_uncovered(4 << 20, write).unwrap();
        assert_eq!(volume.balance().ballast(), 4 << 20);
    }
}
