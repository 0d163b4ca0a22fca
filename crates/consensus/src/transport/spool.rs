//! The file that holds an incoming snapshot of the durable group until it is complete. It does not survive a restart.

use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use bytes::Bytes;
use storage::fs::{Disk, File, OsDisk, shorten};

use crate::env::{self, Env};

/// The prefix and suffix of a spool file's name. A unique number goes between them, so that a new spool never reuses a
/// file that is still being read or removed.
const FILE_PREFIX: &str = "snapshot";
const FILE_SUFFIX: &str = ".part";
/// How much is read from the spool at a time, in bytes.
const PIECE_BYTES: usize = 262_144;
/// The file need not be durable. But every log on its disk would wait for seconds while the kernel writes gigabytes back.
const UNSYNCED_BYTES_MAX: u64 = 1 << 20;

/// The bytes of one snapshot received so far.
pub(crate) struct Spool {
    bytes: u64,
    file: Arc<dyn File>,
    path: PathBuf,
}

impl Spool {
    /// Creates an empty spool in `dir`. `number` must be unique in this process.
    pub(crate) fn new(dir: &Path, number: u64) -> io::Result<Self> {
        let path = dir.join(format!("{FILE_PREFIX}-{number}{FILE_SUFFIX}"));
        Ok(Self { bytes: 0, file: OsDisk.create(&path)?, path })
    }

    /// Removes the spools that an earlier process has left in `dir`.
    pub(crate) fn remove_stale(dir: &Path) -> io::Result<()> {
        for entry in std::fs::read_dir(dir)? {
            let entry = entry?;
            let name = entry.file_name();
            let is_spool =
                name.to_str().is_some_and(|name| name.starts_with(FILE_PREFIX) && name.ends_with(FILE_SUFFIX));
            if is_spool {
                std::fs::remove_file(entry.path())?;
            }
        }
        Ok(())
    }

    /// Adds the next bytes.
    pub(crate) fn push(&mut self, piece: Bytes) -> io::Result<()> {
        let bytes = piece.len() as u64;
        self.file.write_all_at(&piece, self.bytes)?;
        if self.bytes % UNSYNCED_BYTES_MAX + bytes >= UNSYNCED_BYTES_MAX {
            self.file.sync_data()?;
        }
        self.bytes += bytes;
        Ok(())
    }

    /// Returns the spool's bytes from the beginning, in pieces. The iterator blocks on disk reads.
    pub(crate) fn pieces(self: &Arc<Self>) -> Pieces {
        Pieces { spool: self.clone(), next: 0 }
    }

    /// Gives the file's space back in steps, unless the spool is still in use.
    pub(crate) async fn free(self: Arc<Self>, env: &dyn Env) {
        let file = self.file.clone();
        drop(self);
        loop {
            let file = file.clone();
            if !env::blocking(env, move || shorten(&*file).unwrap_or(false)).await {
                return;
            }
        }
    }
}

impl Drop for Spool {
    fn drop(&mut self) {
        // If the removal fails, the next startup repeats it.
        drop(std::fs::remove_file(&self.path));
    }
}

/// A spool's content, from its beginning.
pub(crate) struct Pieces {
    spool: Arc<Spool>,

    next: usize,
}

impl Iterator for Pieces {
    type Item = io::Result<Vec<u8>>;

    fn next(&mut self) -> Option<Self::Item> {
        let number = self.next;
        self.next += 1;
        let offset = (number * PIECE_BYTES) as u64;
        let mut piece = vec![0; PIECE_BYTES.min(self.spool.bytes.saturating_sub(offset) as usize)];
        (!piece.is_empty()).then(|| self.spool.file.read_exact_at(&mut piece, offset).map(|()| piece))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn content(spool: Spool) -> Vec<u8> {
        Arc::new(spool).pieces().collect::<io::Result<Vec<_>>>().unwrap().concat()
    }

    #[test]
    fn spools_of_one_snapshot_have_nothing_in_common_and_leave_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let mut first = Spool::new(dir.path(), 1).unwrap();
        first.push(Bytes::from_static(b"one")).unwrap();
        let mut second = Spool::new(dir.path(), 2).unwrap();
        second.push(Bytes::from_static(b"the other")).unwrap();
        assert_eq!(content(first), b"one");
        assert_eq!(content(second), b"the other");
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
    }

    #[test]
    fn little_of_a_file_is_unsynced() {
        let disk = storage::fs::faulty::FaultyDisk::new();
        disk.create_dir("/spool".as_ref()).unwrap();
        let file = disk.create("/spool/file".as_ref()).unwrap();
        let mut spool = Spool { bytes: 0, file, path: PathBuf::new() };
        let bytes = Vec::from_iter((0..=250).cycle().take(5_000_000));
        bytes.chunks(70_000).for_each(|piece| spool.push(piece.to_vec().into()).unwrap());
        assert!(disk.unsynced_bytes_most() < UNSYNCED_BYTES_MAX + 70_000);
        assert!(content(spool) == bytes);
    }

    #[tokio::test]
    async fn only_the_last_user_frees_the_file() {
        let (dir, env) = (tempfile::tempdir().unwrap(), env::System::new());
        let mut spool = Spool::new(dir.path(), 1).unwrap();
        spool.push(vec![1; 3_000_000].into()).unwrap();
        let (spool, file) = (Arc::new(spool), OsDisk.open(&dir.path().join("snapshot-1.part")).unwrap());
        for (user, bytes_left) in [(spool.clone(), 3_000_000), (spool, 0)] {
            user.free(&env).await;
            assert_eq!(file.len().unwrap(), bytes_left);
        }
    }

    #[test]
    fn only_what_an_earlier_process_spooled_is_removed() {
        let dir = tempfile::tempdir().unwrap();
        for name in ["snapshot.part", "snapshot-7.part", "values.redb", "snapshot"] {
            std::fs::write(dir.path().join(name), "content").unwrap();
        }
        Spool::remove_stale(dir.path()).unwrap();
        let mut left: Vec<_> = std::fs::read_dir(dir.path()).unwrap().map(|entry| entry.unwrap().file_name()).collect();
        left.sort();
        assert_eq!(left, ["snapshot", "values.redb"]);
    }
}
