//! The last step of an upgrade: from then on, the release before refuses the directory.

use std::{
    path::PathBuf,
    sync::{Mutex, PoisonError},
};

use super::identity::{FORMAT, Identity};

/// The format of an open data directory.
pub(crate) struct Format {
    pub(super) dir: PathBuf,
    pub(super) identity: Mutex<Identity>,
}

impl Format {
    /// Raises it to that of this release, durably. Blocks for two syncs, once in the life of a directory.
    pub(crate) fn raise(&self) -> anyhow::Result<()> {
        let mut identity = self.identity.lock().unwrap_or_else(PoisonError::into_inner);
        if identity.format < FORMAT {
            Identity { format: FORMAT, ..*identity }.write(&self.dir)?;
            identity.format = FORMAT;
            tracing::info!(format = FORMAT, "all nodes run this release: earlier ones refuse this data directory now");
        }
        Ok(())
    }
}
