//! The file in which a node remembers the variables that it has acted on. It has the password only under its slow hash.

use std::{fs, io::ErrorKind, path::Path};

use anyhow::Context;
use host::files::write_durably;
use node::data_dir::DataDir;
use serde::{Deserialize, Serialize};
use state::{
    databases::Numbers,
    ids::{ApiKeyHash, ApiKeyId},
};

const FILE: &str = "password.json";
/// Exists from the first start of a restored node until that has acted on a password.
const RESTORED: &str = "password.restored";

/// Marks a directory that a restore has just made. Call it before the node starts.
pub(crate) fn note_restore(data_dir: &Path) -> anyhow::Result<()> {
    if DataDir::is_freshly_restored(data_dir) && !data_dir.join(FILE).exists() {
        write_durably(data_dir, RESTORED, b"the first password that this node is given replaces that of its backup\n")?;
    }
    Ok(())
}

pub(super) fn is_restored(data_dir: &Path) -> bool {
    data_dir.join(RESTORED).exists()
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Remembered {
    /// The hash of the password's API key.
    pub(super) hash: ApiKeyHash,
    /// The password's tenant, which a file of tenants may have given another label.
    pub(super) tenant: Option<ApiKeyId>,
    pub(super) in_cache: Option<Numbers>,
    pub(super) is_cluster: Option<bool>,
}

impl Remembered {
    pub(super) fn read(data_dir: &Path) -> anyhow::Result<Option<Self>> {
        let path = data_dir.join(FILE);
        let read = match fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            read => read.map_err(anyhow::Error::from).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?)),
        };
        read.with_context(|| {
            format!("cannot read {}. Without that file, the node starts and changes no password", path.display())
        })
    }

    pub(super) fn write(&self, data_dir: &Path) -> anyhow::Result<()> {
        write_durably(data_dir, FILE, &serde_json::to_vec(self)?)?;
        if is_restored(data_dir) {
            fs::remove_file(data_dir.join(RESTORED))?;
        }
        Ok(())
    }
}
