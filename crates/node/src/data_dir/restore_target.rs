//! The directory that `insid restore` writes to.
//!
//! It may be missing, empty, the root of a new volume, or prepared by `insid init`. It never holds data that a restore
//! could destroy.

use std::{
    fs::{self, File},
    io::ErrorKind,
    path::{Path, PathBuf},
};

use anyhow::{Context, bail, ensure};
use host::files::{LOCK, create_private_dir, lock, sync_dir};

use super::{
    BOOTSTRAP, DataDir, JOINING, LOG, Role, STORE, TIME,
    damage::REBUILD,
    identity::{IDENTITY, Identity},
    starts::{PEERS, STARTS},
};

/// The entries of a directory that a node has run in.
const USED: [&str; 6] = [LOG, STORE, TIME, JOINING, STARTS, PEERS];
/// A directory that exists while a restore writes. It holds the identity from `insid init`, if there was one.
const RESTORING: &str = "restoring";
/// The entries that a directory without a configuration file may have.
const HARMLESS: [&str; 4] = ["lost+found", LOCK, IDENTITY, BOOTSTRAP];

/// The name of the configuration file that `insid init` writes.
pub const CONFIG_FILE: &str = "insid.toml";

/// Reads the setting `data_dir` from a configuration file.
pub type ReadDataDir = fn(&Path) -> anyhow::Result<PathBuf>;

/// `insid init` writes this file beside the future data directory of the first of several machines, whose first start removes it. That
/// node founds the cluster once all others confirm that they are empty. After a restore there, the others need no `cluster_id`.
pub fn founder_marker(data_dir: &Path) -> PathBuf {
    data_dir.with_added_extension("founds")
}

/// A locked directory without an identity, a log or a store.
pub(crate) struct RestoreTarget {
    path: PathBuf,
    existed: bool,
    /// The identity that `insid init` had written.
    unfounded: Option<Identity>,
    lock: File,
}

impl RestoreTarget {
    /// Creates or checks the directory. An identity from `insid init` is removed first, so that no node can found a
    /// cluster on a half-restored store.
    ///
    /// # Errors
    /// When the directory is in use, holds data, or is not meant for data.
    pub(crate) fn claim(path: &Path, read_data_dir: ReadDataDir) -> anyhow::Result<Self> {
        let existed = path.exists();
        create_private_dir(path)?;
        let marker = path.join(RESTORING);
        if marker.exists() && !DataDir::exists(path) && !path.join(STARTS).exists() {
            // An earlier restore was killed.
            let unfounded = DataDir::exists(&marker).then(|| Identity::read(&marker, REBUILD)).transpose()?;
            Self { path: path.to_owned(), existed, unfounded, lock: lock(path)? }.roll_back()?;
        }
        refuse_used(path)?;
        refuse_foreign(path, read_data_dir)?;
        let lock = lock(path)?;
        // A node may have run since the first check.
        refuse_used(path)?;
        let unfounded = DataDir::exists(path).then(|| Identity::read(path, REBUILD)).transpose()?;
        create_private_dir(&marker)?;
        unfounded.map_or(Ok(()), |identity| identity.write(&marker))?;
        sync_dir(path)?;
        remove(path, &[IDENTITY, BOOTSTRAP])?;
        Ok(Self { path: path.to_owned(), existed, unfounded, lock })
    }

    /// Whether the directory was to found a cluster of several nodes. `insid init` keeps a single node's configuration in its
    /// data directory.
    pub(crate) fn is_of_first_node(&self) -> bool {
        founder_marker(&self.path).exists() || (self.unfounded.is_some() && !self.path.join(CONFIG_FILE).exists())
    }

    /// Makes the directory a node's, once all else is durable.
    pub(crate) fn complete(&self, identity: Identity) -> anyhow::Result<()> {
        remove(&self.path, &[RESTORING])?;
        identity.write(&self.path)?;
        // The marker may be missing or read-only.
        drop(fs::remove_file(founder_marker(&self.path)));
        Ok(())
    }

    /// Puts the directory back as it was, after a restore has failed.
    pub(crate) fn roll_back(self) -> anyhow::Result<()> {
        if !self.existed {
            return Ok(fs::remove_dir_all(&self.path)?);
        }
        remove(&self.path, &[IDENTITY, LOG, STORE, TIME, RESTORING, LOCK])?;
        drop(self.lock);
        self.unfounded.map_or(Ok(()), |it| DataDir::create(&self.path, it.cluster_id, it.node_id, Role::Founder))
    }
}

fn refuse_used(path: &Path) -> anyhow::Result<()> {
    let is_founded = DataDir::exists(path) && !DataDir::is_unfounded(path);
    let found: Vec<_> =
        USED.into_iter().chain(is_founded.then_some(IDENTITY)).filter(|name| path.join(name).exists()).collect();
    ensure!(
        found.is_empty(),
        "{} is not empty; nothing was changed. It holds a node's data: choose another directory, or stop the node and move \
         these away: {}",
        path.display(),
        found.join(", ")
    );
    Ok(())
}

/// Refuses a directory with unrelated files, which suggest a mistyped path. Such files are allowed if a configuration
/// file among them names this directory as its `data_dir`.
fn refuse_foreign(path: &Path, read_data_dir: ReadDataDir) -> anyhow::Result<()> {
    let (shown, config) = (path.display(), path.join(CONFIG_FILE));
    if config.exists() {
        let data_dir = read_data_dir(&config)?;
        ensure!(
            fs::canonicalize(&data_dir).ok() == Some(fs::canonicalize(path)?),
            "{shown} is not empty; nothing was changed. Its {CONFIG_FILE} keeps the data in {}: restore into that directory",
            data_dir.display()
        );
        return Ok(());
    }
    for entry in fs::read_dir(path).with_context(|| format!("cannot list {shown}"))? {
        let name = entry?.file_name();
        if !HARMLESS.iter().any(|harmless| name == *harmless) {
            bail!(
                "{shown} is not empty; nothing was changed. It holds {}: choose an empty directory, or a node's data \
                 directory from `insid init`",
                name.display()
            );
        }
    }
    Ok(())
}

/// Removes the entries that exist, durably and in this order.
fn remove(dir: &Path, names: &[&str]) -> anyhow::Result<()> {
    for path in names.iter().map(|name| dir.join(name)) {
        match if path.is_dir() { fs::remove_dir_all(&path) } else { fs::remove_file(&path) } {
            Ok(()) => sync_dir(dir)?,
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => return Err(error).with_context(|| format!("cannot remove {}", path.display())),
        }
    }
    Ok(())
}
