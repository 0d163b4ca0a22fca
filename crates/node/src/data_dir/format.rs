//! Raises the data directory's format version. This is the last step of an upgrade: afterwards the previous release
//! refuses the directory.
//!
//! The format also decides whether the node may talk to peers in plain text. Unlike the feature level, it is known before the first
//! connection, and the leader raises it on every member before the level. A new directory begins with this release's format.

use std::{path::PathBuf, sync::OnceLock};

use consensus::Group;
use parking_lot::Mutex;
use peer::Plaintext;
use state::feature::{BASE_LEVEL, Feature};
use storage::{DiskEngine, Engine};

use super::identity::{BASE_FORMAT, FORMAT, Identity};

/// The format of an open data directory.
pub(crate) struct Format {
    dir: PathBuf,
    identity: Mutex<Identity>,
    plaintext: Plaintext,
    values: OnceLock<Group<DiskEngine>>,
}

fn format_of(level: u32) -> u32 {
    if level > BASE_LEVEL { FORMAT } else { BASE_FORMAT }
}

fn allows_plaintext(format: u32) -> bool {
    format < format_of(Feature::PeerEncryption.level())
}

impl Format {
    pub(super) fn new(dir: PathBuf, identity: Identity, plaintext: Plaintext) -> Self {
        plaintext.set_allowed(allows_plaintext(identity.format));
        Self { dir, identity: identity.into(), plaintext, values: OnceLock::new() }
    }

    /// Makes the store and the log of this group follow the format.
    pub(crate) fn govern(&self, values: &Group<DiskEngine>) {
        let values = self.values.get_or_init(|| values.clone());
        if !self.is_of_last_release() {
            values.leave_format_14();
        }
    }

    pub(crate) fn is_of_last_release(&self) -> bool {
        self.identity.lock().format < FORMAT
    }

    /// Lowers the format of a new directory to that of a held level, so that it can go back to the earlier release with the others.
    pub(crate) fn begin_at(&self, level: u32) -> anyhow::Result<()> {
        let mut identity = self.identity.lock();
        if identity.format > format_of(level) {
            identity.format = format_of(level);
            identity.write(&self.dir)?;
            self.plaintext.set_allowed(allows_plaintext(identity.format));
        }
        Ok(())
    }

    /// Raises the format so that releases without this feature level refuse the directory. Blocks for two syncs if the
    /// format changes.
    pub(crate) fn raise(&self, level: u32) -> anyhow::Result<()> {
        let (format, mut identity) = (format_of(level), self.identity.lock());
        if identity.format < format {
            let values = self.values.get();
            values
                .and_then(|it| it.engine().volume())
                .iter()
                .for_each(|volume| volume.uncover(super::SMALL_FILES_BYTES));
            Identity { format, ..*identity }.write(&self.dir)?;
            values.into_iter().for_each(Group::leave_format_14);
            identity.format = format;
            self.plaintext.set_allowed(allows_plaintext(format));
            tracing::info!(format, "all nodes are upgraded: earlier releases refuse this data directory now");
        }
        Ok(())
    }
}
