//! Backups in a directory. Its calls block, so each runs in [`block_in_place`](tokio::task::block_in_place).

use std::{
    fs::{self, File},
    io::Write,
    os::unix::fs::{MetadataExt, OpenOptionsExt},
    path::{Path, PathBuf},
};

use anyhow::{Context, ensure};
use futures_util::TryStreamExt;
use host::files::{create_private_dir, sync_dir};
use service::backups::Pieces;
use storage::fs::{Disk, OsDisk};
use tokio::runtime::Handle;

use super::cause;

/// The file name suffix of an unfinished backup.
const PARTIAL: &str = ".part";
/// The disk space that backups leave free when they share a disk with the store.
const KEPT_FREE_BYTES: u64 = 512 << 20;

pub(super) struct Directory {
    path: PathBuf,
    data_dir: PathBuf,
}

impl Directory {
    pub(super) fn new(path: &Path, data_dir: &Path) -> anyhow::Result<Self> {
        ensure!(!path.to_string_lossy().contains("s3:/"), "`backup_directory` names a bucket: set `backup_bucket`");
        ensure!(path.is_dir() || !path.exists(), "`backup_directory`: {} is no directory", path.display());
        Ok(Self { path: path.to_owned(), data_dir: data_dir.to_owned() })
    }

    pub(super) fn store(&self, stem: &str, name: &str, pieces: Pieces) -> anyhow::Result<u64> {
        create_private_dir(&self.path)?;
        self.delete_unfinished(stem);
        let (partial, whole) = (self.path.join(format!("{name}{PARTIAL}")), self.path.join(name));
        let written = self.write(&partial, pieces).inspect_err(|_| drop(fs::remove_file(&partial)));
        let bytes = written.with_context(|| format!("cannot write {}", whole.display()))?;
        fs::rename(&partial, &whole).with_context(|| format!("cannot rename {}", partial.display()))?;
        // A failed backup is made again under a new name, so it must leave no file.
        sync_dir(&self.path).inspect_err(|_| drop(fs::remove_file(&whole)))?;
        Ok(bytes)
    }

    /// Frees the disk space of backups that a crash has interrupted. A failure here must not prevent the next backup.
    fn delete_unfinished(&self, stem: &str) {
        // Retention reports a directory that cannot be listed.
        let names = self.list(stem).unwrap_or_default();
        for error in names.iter().filter(|name| name.ends_with(PARTIAL)).filter_map(|name| self.delete(name).err()) {
            tracing::warn!(reason = cause::describe(&error), "an unfinished backup was not deleted");
        }
    }

    fn write(&self, path: &Path, mut pieces: Pieces) -> anyhow::Result<u64> {
        let mut file = File::options().write(true).create_new(true).mode(0o600).open(path)?;
        let shares_disk = file.metadata()?.dev() == fs::metadata(&self.data_dir)?.dev();
        while let Some(piece) = Handle::current().block_on(pieces.try_next())? {
            file.write_all(&piece)?;
            if shares_disk {
                ensure!(OsDisk.free_bytes(&self.path)? >= KEPT_FREE_BYTES, "the store needs the room on this disk");
                // Sync each piece. A large amount of dirty data would delay the Raft log's next sync.
                file.sync_data()?;
            }
        }
        file.sync_all()?;
        Ok(file.metadata()?.len())
    }

    pub(super) fn list(&self, stem: &str) -> anyhow::Result<Vec<String>> {
        let entries = fs::read_dir(&self.path).with_context(|| format!("cannot list {}", self.path.display()))?;
        let names = entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
        let mut names = names.collect::<anyhow::Result<Vec<_>>>()?;
        names.retain(|name| name.starts_with(stem));
        Ok(names)
    }

    pub(super) fn delete(&self, name: &str) -> anyhow::Result<()> {
        let path = self.path.join(name);
        fs::remove_file(&path).with_context(|| format!("cannot delete {}", path.display()))
    }
}
