//! A directory as the destination. Its calls block, so each runs in [`block_in_place`](tokio::task::block_in_place).

use std::{
    fs::{self, File},
    io::{self, Read, Write},
    os::unix::fs::{MetadataExt, OpenOptionsExt},
    path::{Path, PathBuf},
    sync::{Arc, OnceLock, atomic::Ordering::Relaxed},
    time::Duration,
};

use anyhow::{Context, bail, ensure};
use backup::archive::{Folder, Source};
use bytes::Bytes;
use consensus::{
    claim::{self, STANDSTILL_MAX},
    env::{Env, System},
};
use futures_util::{FutureExt, StreamExt, TryStreamExt, stream};
use host::files::{create_private_dir, sync_dir};
use service::backups::Pieces;
use state::applied::Totals;
use storage::{
    fs::BLOCK_BYTES,
    volume::{Purpose, Reservation, Volume},
};
use tokio::{runtime::Handle, task::block_in_place};

use crate::{
    Destination, cause,
    destination::{Answer, Share, TooLarge},
};

/// The file name suffix of an unfinished backup.
const PARTIAL: &str = ".part";
/// The size of one read.
const READ_BYTES: u64 = 256 << 10;
/// An unfinished piece of this age is no other node's work in progress.
const ABANDONED: Duration = Duration::from_secs(600);

/// A directory, which may be shared by all nodes.
pub struct Directory {
    path: PathBuf,
    data_dir: PathBuf,
    share: Option<Share>,
    volume: OnceLock<Arc<Volume>>,
}

impl Destination for Directory {
    fn store<'a>(&'a self, stem: &'a str, name: &'a str, pieces: Pieces, _: Totals) -> Answer<'a, u64> {
        blocking(move || {
            self.delete_unfinished(stem, Duration::ZERO);
            self.delete_unfinished(&format!("{stem}log/"), ABANDONED);
            // A failed backup is made again under a new name, so it must leave no file.
            self.write(name, PARTIAL, pieces).inspect_err(|_| drop(self.remove(name)))
        })
    }

    fn directory(&self) -> Option<&Path> {
        Some(&self.path)
    }

    fn share(&self) -> Option<&Share> {
        self.share.as_ref()
    }

    fn attach(&self, volume: &Arc<Volume>) {
        self.volume.get_or_init(|| volume.clone());
        let bytes = self.counted_bytes(&self.path);
        volume.note(|balance| balance.history = bytes);
    }

    fn put<'a>(&'a self, name: &'a str, bytes: Bytes) -> Answer<'a, ()> {
        // Two nodes may store the same piece at once.
        let suffix = format!(".{:x}{PARTIAL}", System::new().random_u64());
        blocking(move || self.write(name, &suffix, stream::iter([Ok(bytes)]).boxed()).map(drop))
    }

    fn read<'a>(&'a self, name: &'a str) -> Answer<'a, Pieces> {
        let next = |mut file: File| async move {
            let mut part = Vec::new();
            block_in_place(|| Read::by_ref(&mut file).take(READ_BYTES).read_to_end(&mut part))?;
            Ok((!part.is_empty()).then(|| (part.into(), file)))
        };
        let path = self.path.join(name);
        blocking(move || {
            let file = File::open(&path).with_context(|| format!("cannot open {}", path.display()))?;
            Ok(stream::try_unfold(file, next).boxed())
        })
    }

    fn list<'a>(&'a self, prefix: &'a str, after: &'a str) -> Answer<'a, Vec<String>> {
        blocking(move || self.names(prefix, after))
    }

    fn delete<'a>(&'a self, name: &'a str) -> Answer<'a, ()> {
        blocking(move || self.remove(name))
    }
}

/// The disk space of a file, or of the files in a directory.
fn bytes_below(path: &Path) -> u64 {
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().map(|entry| bytes_below(&entry.path())).sum(),
        Err(_) => fs::metadata(path).map_or(0, |file| file.len().next_multiple_of(BLOCK_BYTES)),
    }
}

fn blocking<'a, T>(work: impl FnOnce() -> anyhow::Result<T> + Send + 'a) -> Answer<'a, T> {
    async move { block_in_place(work) }.boxed()
}

impl Directory {
    /// The directory at `path`, for the node with this data directory.
    ///
    /// # Errors
    /// When the path names a bucket or a file.
    pub fn new(path: &Path, data_dir: &Path) -> anyhow::Result<Self> {
        ensure!(!path.to_string_lossy().contains("s3:/"), "`backup_directory` names a bucket: set `backup_bucket`");
        ensure!(path.is_dir() || !path.exists(), "`backup_directory`: {} is no directory", path.display());
        Ok(Self { path: path.to_owned(), data_dir: data_dir.to_owned(), share: None, volume: OnceLock::new() })
    }

    /// The same directory, whose files give way to the store. It must be on the disk of the data directory, and no other node's.
    #[must_use]
    pub fn yielding(self) -> Self {
        Self { share: Some(Share::default()), ..self }
    }

    fn write(&self, name: &str, suffix: &str, pieces: Pieces) -> anyhow::Result<u64> {
        let unfinished = format!("{name}{suffix}");
        let (partial, whole) = (self.path.join(&unfinished), self.path.join(name));
        let folder = whole.parent().unwrap_or(&self.path);
        if !folder.exists() {
            create_private_dir(&self.path)?;
            create_private_dir(folder)?;
            sync_dir(&self.path)?;
        }
        let written = self.fill(&partial, pieces).inspect_err(|_| drop(self.remove(&unfinished)));
        let bytes = written.with_context(|| format!("cannot write {}", whole.display()))?;
        let replaced_bytes = self.counted_bytes(&whole);
        fs::rename(&partial, &whole).with_context(|| format!("cannot rename {}", partial.display()))?;
        self.count(replaced_bytes, 0);
        sync_dir(folder)?;
        Ok(bytes)
    }

    /// Frees the disk space of files that a crash has interrupted. A failure here must not prevent the next backup.
    fn delete_unfinished(&self, prefix: &str, age: Duration) {
        let is_old = |name: &str| {
            let modified = fs::metadata(self.path.join(name)).and_then(|file| file.modified());
            modified.is_ok_and(|at| at.elapsed().unwrap_or_default() >= age)
        };
        // Retention reports a directory that cannot be listed.
        let names = self.names(prefix, "").unwrap_or_default();
        for error in names
            .iter()
            .filter(|name| name.ends_with(PARTIAL) && is_old(name))
            .filter_map(|name| self.remove(name).err())
        {
            tracing::warn!(reason = cause::describe(&error), "an unfinished backup was not deleted");
        }
    }

    fn fill(&self, path: &Path, mut pieces: Pieces) -> anyhow::Result<u64> {
        let mut file = File::options().write(true).create_new(true).mode(0o600).open(path)?;
        let shares_disk = file.metadata()?.dev() == fs::metadata(&self.data_dir)?.dev();
        let (volume, mut bytes) = (self.volume.get().filter(|_| shares_disk), 0);
        while let Some(piece) = Handle::current().block_on(pieces.try_next())? {
            bytes += piece.len() as u64;
            let reserved = volume.map(|volume| self.reserve(volume, path, piece.len() as u64, bytes)).transpose()?;
            let (before_bytes, written) = (self.counted_bytes(path), file.write_all(&piece));
            self.count(before_bytes, self.counted_bytes(path));
            drop(reserved);
            written?;
            if shares_disk {
                // Sync each piece. A large amount of dirty data would delay the Raft log's next sync.
                file.sync_data()?;
            }
        }
        file.sync_all()?;
        Ok(file.metadata()?.len())
    }

    /// Reserves `bytes` more for a file, which then has `file_bytes`.
    fn reserve(&self, volume: &Arc<Volume>, path: &Path, bytes: u64, file_bytes: u64) -> anyhow::Result<Reservation> {
        let (balance, is_backup) = (volume.reconcile(), path.parent() == Some(&self.path));
        if let Some(share) = self.share.as_ref().filter(|_| is_backup) {
            share.backup.lock().iter().for_each(|reserved| reserved.release(bytes));
        }
        // A backup's own view may keep the space that it would wait for.
        let standstill_max = if is_backup { STANDSTILL_MAX / 20 } else { STANDSTILL_MAX };
        let claim = || Handle::current().block_on(claim::claim(volume, bytes, standstill_max));
        let reserved = match &self.share {
            None if bytes > balance.spare_for_good() => bail!("the store needs the room on this disk"),
            None => claim(),
            Some(_) if is_backup && file_bytes > balance.history_max() / 4 * 3 => {
                bail!(TooLarge(balance.history_max()))
            }
            Some(share) => claim().or_else(|shortage| {
                share.is_short.store(true, Relaxed);
                // Older files give way to a piece of the log.
                if is_backup || balance.is_history_pinned {
                    Err(shortage)
                } else {
                    volume.reserve(Purpose::Write, bytes)
                }
            }),
        };
        reserved.inspect(|_| volume.uncover(bytes + BLOCK_BYTES)).context("the store needs the room on this disk")
    }

    fn counted_bytes(&self, file: &Path) -> u64 {
        self.share.as_ref().map_or(0, |_| bytes_below(file))
    }

    /// Notes that a file's size has changed.
    fn count(&self, old_bytes: u64, new_bytes: u64) {
        if let Some(volume) = self.volume.get().filter(|_| self.share.is_some()) {
            volume.note(|balance| balance.history = (balance.history + new_bytes).saturating_sub(old_bytes));
            volume.reconcile();
        }
    }

    fn names(&self, prefix: &str, after: &str) -> anyhow::Result<Vec<String>> {
        Folder(self.path.clone()).list(prefix, after).with_context(|| format!("cannot list {}", self.path.display()))
    }

    fn remove(&self, name: &str) -> anyhow::Result<()> {
        let path = self.path.join(name);
        let bytes = self.counted_bytes(&path);
        match fs::remove_file(&path).inspect(|()| self.count(bytes, 0)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed.with_context(|| format!("cannot delete {}", path.display())),
        }
    }
}
