//! The disk of the operating system.

use std::{
    fs::{self, DirBuilder, OpenOptions},
    io,
    os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt},
    path::Path,
    sync::{Arc, OnceLock},
    task::Poll,
};

use super::{BLOCK_BYTES, Disk, File};

/// The operating system's own files and directories.
#[derive(Clone, Copy, Debug, Default)]
pub struct OsDisk;

impl Disk for OsDisk {
    fn open(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        let file = OpenOptions::new().read(true).write(true).open(path)?;
        Ok(Arc::new(OsFile(file, OnceLock::new())))
    }

    fn create(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        let file = OpenOptions::new().read(true).write(true).create(true).truncate(true).mode(0o600).open(path)?;
        Ok(Arc::new(OsFile(file, OnceLock::new())))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(dir)? {
            let entry = entry?;
            if !entry.file_type()?.is_file() {
                continue;
            }
            // A name that is not UTF-8 cannot belong to one of our files.
            if let Ok(name) = entry.file_name().into_string() {
                names.push(name);
            }
        }
        names.sort_unstable();
        Ok(names)
    }

    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        DirBuilder::new().recursive(true).mode(0o700).create(dir)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        fs::File::open(dir)?.sync_all()
    }

    fn free_bytes(&self, dir: &Path) -> io::Result<u64> {
        // Some file systems, such as those of FUSE without `statfs`, report no size.
        platform::disk_space(dir).map(|space| if space.size_bytes == 0 { u64::MAX } else { space.free_bytes })
    }
}

/// A file, and its descriptor for direct writes once one was tried.
#[derive(Debug)]
struct OsFile(fs::File, OnceLock<Option<fs::File>>);

impl File for OsFile {
    fn len(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }

    fn allocated_bytes(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.blocks() * 512)
    }

    fn punch_hole(&self, offset: u64, bytes: u64) -> io::Result<()> {
        if self.0.metadata()?.nlink() > 1 { Ok(()) } else { platform::punch_hole(&self.0, offset, bytes) }
    }

    fn has_name(&self) -> io::Result<bool> {
        Ok(self.0.metadata()?.nlink() > 0)
    }

    fn read_exact_at(&self, out: &mut [u8], offset: u64) -> io::Result<()> {
        self.0.read_exact_at(out, offset)
    }

    fn poll_read_exact_at(&self, out: &mut [u8], offset: u64) -> io::Result<Poll<()>> {
        platform::poll_read_exact_at(&self.0, out, offset)
    }

    fn write_all_at(&self, data: &[u8], offset: u64) -> io::Result<()> {
        self.0.write_all_at(data, offset)
    }

    fn write_direct_at(&self, data: &[u8], offset: u64) -> io::Result<()> {
        let direct = self.1.get_or_init(|| platform::reopen_direct(&self.0).ok());
        let direct = direct.as_ref().ok_or(io::ErrorKind::Unsupported)?;
        let mut buffer = Vec::<u8>::with_capacity(BLOCK_BYTES as usize + data.len());
        let start = buffer.as_ptr().addr().wrapping_neg() % BLOCK_BYTES as usize;
        buffer.resize(start, 0);
        buffer.extend_from_slice(data);
        match direct.write_all_at(&buffer[start..], offset) {
            // The file system needs larger blocks.
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => Err(io::ErrorKind::Unsupported.into()),
            // This only flushes the device's cache. `O_DSYNC` would do that too, but FUSE leaves it to each file system.
            written => written.and_then(|()| direct.sync_data()),
        }
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.0.set_len(len)
    }

    fn allocate(&self, len: u64) -> io::Result<()> {
        platform::allocate(&self.0, len)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.0.sync_data()
    }

    fn drop_cache(&self) -> io::Result<()> {
        platform::drop_cache(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn files_and_directories_are_private_and_listed_in_order() {
        let root = tempfile::tempdir().unwrap();
        let dir = root.path().join("a/b");
        OsDisk.create_dir(&dir).unwrap();
        OsDisk.create(&dir.join("two")).unwrap();
        OsDisk.create(&dir.join("one")).unwrap();
        OsDisk.create_dir(&dir.join("nested")).unwrap();
        OsDisk.rename(&dir.join("two"), &dir.join("zwei")).unwrap();
        OsDisk.sync_dir(&dir).unwrap();
        assert_eq!(OsDisk.list(&dir).unwrap(), ["one", "zwei"]);
        assert_eq!(fs::metadata(&dir).unwrap().permissions().mode() & 0o777, 0o700);
        assert_eq!(fs::metadata(dir.join("one")).unwrap().permissions().mode() & 0o777, 0o600);
        OsDisk.remove(&dir.join("one")).unwrap();
        assert_eq!(OsDisk.open(&dir.join("one")).unwrap_err().kind(), io::ErrorKind::NotFound);
    }

    #[test]
    fn allocating_keeps_the_content_and_extends_with_zeros() {
        let root = tempfile::tempdir().unwrap();
        let file = OsDisk.create(&root.path().join("file")).unwrap();
        file.write_all_at(b"content", 0).unwrap();
        file.allocate(5000).unwrap();
        file.allocate(3).unwrap();
        assert_eq!(file.len().unwrap(), 5000);
        let mut out = [1; 9];
        file.read_exact_at(&mut out, 0).unwrap();
        assert_eq!(&out, b"content\0\0");
        assert_eq!(file.read_exact_at(&mut out, 4999).unwrap_err().kind(), io::ErrorKind::UnexpectedEof);
    }

    #[test]
    fn a_direct_write_replaces_what_the_page_cache_has_or_is_refused_whole() {
        let root = tempfile::tempdir().unwrap();
        let file = OsDisk.create(&root.path().join("file")).unwrap();
        file.write_all_at(&[1; 16_384], 0).unwrap();
        file.sync_data().unwrap();
        OsDisk.rename(&root.path().join("file"), &root.path().join("renamed")).unwrap();
        let written = match file.write_direct_at(&[2; 8_192], 4_096).map_err(|error| error.kind()) {
            Ok(()) => 2,
            Err(io::ErrorKind::Unsupported) => 1,
            Err(kind) => panic!("{kind}"),
        };
        let mut out = [0; 16_384];
        file.read_exact_at(&mut out, 0).unwrap();
        assert!(out.chunks(4_096).eq([1, written, written, 1].map(|byte| [byte; 4_096])));
    }

    #[test]
    fn a_read_that_does_not_wait_is_whole_or_pending() {
        let root = tempfile::tempdir().unwrap();
        let file = OsDisk.create(&root.path().join("file")).unwrap();
        file.write_all_at(&[7; 20_000], 0).unwrap();
        file.sync_data().unwrap();
        file.drop_cache().unwrap();
        let mut out = [0; 9_000];
        assert!(file.poll_read_exact_at(&mut out, 100).unwrap().is_pending() || out == [7; 9_000]);
        file.read_exact_at(&mut [0; 20_000], 0).unwrap();
        assert!(file.poll_read_exact_at(&mut out, 100).unwrap().is_ready() && out == [7; 9_000]);
        assert!(!matches!(file.poll_read_exact_at(&mut out, 19_999), Ok(Poll::Ready(()))), "past the end");
    }
}
