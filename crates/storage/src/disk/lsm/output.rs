//! Writes a new file sequentially and syncs it in small pieces, so that a sync of the Raft log on the same disk never
//! waits behind a large one.

use std::{path::PathBuf, sync::Arc};

use crate::{
    disk::error::refused,
    engine::Result,
    fs::{Disk, File, UNSYNCED_BYTES_MAX, is_full},
};

/// Disk space is preallocated in steps that grow to this size, because syncing a file that has grown is slower.
const PREALLOCATION_BYTES: u64 = 4 << 20;

#[derive(Debug)]
pub(super) struct Output {
    file: Arc<dyn File>,
    path: PathBuf,
    /// Bytes not yet written to the file.
    buffer: Vec<u8>,
    written_bytes: u64,
    reserved_bytes: u64,
}

impl Output {
    pub(super) fn create(disk: &dyn Disk, path: PathBuf) -> Result<Self> {
        let file = disk.create(&path).map_err(refused("create", &path))?;
        Ok(Self { file, path, buffer: Vec::new(), written_bytes: 0, reserved_bytes: 0 })
    }

    /// Appends `bytes` and returns their offset. Calls `pause` after each sync.
    pub(super) fn append(&mut self, mut bytes: &[u8], pause: &mut dyn FnMut()) -> Result<u64> {
        let offset = self.bytes();
        while self.buffer.len() + bytes.len() >= UNSYNCED_BYTES_MAX as usize {
            let (piece, later) = bytes.split_at(UNSYNCED_BYTES_MAX as usize - self.buffer.len());
            self.buffer.extend_from_slice(piece);
            self.reserve()?;
            self.write()?;
            self.sync()?;
            pause();
            bytes = later;
        }
        self.buffer.extend_from_slice(bytes);
        Ok(offset)
    }

    /// Returns the length of the file, including buffered bytes.
    pub(super) fn bytes(&self) -> u64 {
        self.written_bytes + self.buffer.len() as u64
    }

    /// Writes and syncs the rest of the file. Its directory entry is durable only once the directory is synced.
    pub(super) fn finish(mut self) -> Result<(Arc<dyn File>, PathBuf)> {
        self.write()?;
        if self.reserved_bytes > 0 {
            self.file.set_len(self.written_bytes).map_err(refused("cut", &self.path))?;
        }
        self.sync()?;
        Ok((self.file, self.path))
    }

    fn reserve(&mut self) -> Result<()> {
        if self.bytes() > self.reserved_bytes {
            let allocated_bytes = self.bytes() + self.bytes().min(PREALLOCATION_BYTES);
            match self.file.allocate(allocated_bytes) {
                // The file may end before it needs that space.
                Err(error) if is_full(&error) => {}
                allocated => allocated.map_err(refused("reserve space for", &self.path))?,
            }
            self.reserved_bytes = allocated_bytes;
        }
        Ok(())
    }

    fn write(&mut self) -> Result<()> {
        self.file.write_all_at(&self.buffer, self.written_bytes).map_err(refused("write to", &self.path))?;
        self.written_bytes += self.buffer.len() as u64;
        self.buffer.clear();
        Ok(())
    }

    fn sync(&self) -> Result<()> {
        self.file.sync_data().map_err(refused("sync", &self.path))
    }
}
