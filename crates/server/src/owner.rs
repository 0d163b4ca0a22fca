//! Gives files that root has written into a data directory to the user who runs the node.
//!
//! Only their owner can read a node's files. So a service could not start after `sudo insid restore`.

use std::{
    fs, io,
    os::unix::fs::{MetadataExt, lchown},
    path::{Path, PathBuf},
};

use anyhow::Context;

const ROOT: u32 = 0;

/// The owner of a data directory, as found before a command writes to it.
pub(crate) struct Owner {
    dir: PathBuf,
    /// The directory itself or, if it is missing, its nearest ancestor that exists.
    existing: PathBuf,
    uid: u32,
    gid: u32,
}

impl Owner {
    /// Finds the owner of `dir`, an absolute path. Returns `None` unless this process runs as root.
    pub(crate) fn of(dir: &Path) -> Option<Self> {
        if !platform::is_root() {
            return None;
        }
        let (existing, found) = dir.ancestors().find_map(|path| Some((path, fs::metadata(path).ok()?)))?;
        Some(Self { dir: dir.to_owned(), existing: existing.to_owned(), uid: found.uid(), gid: found.gid() })
    }

    pub(crate) fn is_root(&self) -> bool {
        self.uid == ROOT
    }

    /// Gives the named entries of the directory to the owner, recursively, and also any directories that the command
    /// has created.
    pub(crate) fn adopt(&self, names: &[&str]) -> anyhow::Result<()> {
        if self.is_root() || !self.dir.is_dir() {
            return Ok(());
        }
        let adopted = || {
            names.iter().try_for_each(|name| self.adopt_tree(&self.dir.join(name)))?;
            let mut created = self.dir.ancestors().take_while(|path| *path != self.existing);
            created.try_for_each(|path| lchown(path, Some(self.uid), Some(self.gid)))
        };
        adopted().with_context(|| format!("cannot give the files in {} to user {}", self.dir.display(), self.uid))
    }

    /// Links are left alone, because they may lead to files outside the directory.
    fn adopt_tree(&self, path: &Path) -> io::Result<()> {
        let found = match fs::symlink_metadata(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            found => found?,
        };
        if found.is_dir() {
            fs::read_dir(path)?.try_for_each(|entry| self.adopt_tree(&entry?.path()))?;
        }
        if found.uid() == ROOT && (found.is_dir() || (found.is_file() && found.nlink() == 1)) {
            lchown(path, Some(self.uid), Some(self.gid))?;
        }
        Ok(())
    }
}
