//! Files and directories that only their owner can access. Files are written atomically and durably.

use std::{
    fs::{File, OpenOptions, TryLockError},
    io::Write,
    os::unix::fs::{DirBuilderExt, OpenOptionsExt},
    path::Path,
};

use anyhow::{Context, bail};

/// The file that [`lock`] creates.
pub const LOCK: &str = "lock";

/// Locks a directory against other processes until the returned file is dropped. Fails at once if it is already locked.
pub fn lock(path: &Path) -> anyhow::Result<File> {
    let file = path.join(LOCK);
    let lock = OpenOptions::new()
        .create(true)
        .write(true)
        .truncate(false)
        .mode(0o600)
        .open(&file)
        .with_context(|| format!("cannot open {}", file.display()))?;
    match lock.try_lock() {
        Ok(()) => Ok(lock),
        Err(TryLockError::WouldBlock) => {
            bail!("{} is in use by another insid process; stop it first", path.display())
        }
        Err(TryLockError::Error(error)) => Err(error).with_context(|| format!("cannot lock {}", file.display())),
    }
}

/// Creates a directory and its missing parents with mode 0700. An existing directory keeps its mode.
pub fn create_private_dir(path: &Path) -> anyhow::Result<()> {
    std::fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(path)
        .with_context(|| format!("cannot make the directory {}", path.display()))
}

/// Writes a file with mode 0600, atomically and durably. A file that already has this content is not rewritten, so that
/// the call also succeeds on a full disk.
pub fn write_durably(dir: &Path, name: &str, content: &[u8]) -> anyhow::Result<()> {
    let target = dir.join(name);
    if std::fs::read(&target).is_ok_and(|found| found == content) {
        return sync_dir(dir);
    }
    let temporary = dir.join(format!("{name}.new"));
    let write = || -> std::io::Result<()> {
        let mut file = OpenOptions::new().create(true).write(true).truncate(true).mode(0o600).open(&temporary)?;
        file.write_all(content)?;
        file.sync_all()?;
        std::fs::rename(&temporary, &target)
    };
    write().with_context(|| format!("cannot write {}", target.display()))?;
    sync_dir(dir)
}

/// Makes the creation, renaming and removal of the directory's entries durable.
pub fn sync_dir(dir: &Path) -> anyhow::Result<()> {
    File::open(dir).and_then(|dir| dir.sync_all()).with_context(|| format!("cannot sync {}", dir.display()))
}
