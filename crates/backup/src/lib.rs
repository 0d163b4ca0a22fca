//! The backup file of the Value Store: one compressed, checksummed stream of bytes.
//!
//! The file is a Zstandard frame, so `zstd -t` can test it. It contains:
//!
//! 1. the line `InsiDB backup 2` or the like, which identifies the format and its version;
//! 2. the [`Head`], as one line of JSON;
//! 3. the whole state as a snapshot (`state::snapshot`): keys, values, API keys, limits and aliases.
//!
//! [`Writer`] writes a backup from a view of the store, and [`Backup`] reads one. Both hold only a few of the
//! snapshot's frames in memory.
//!
//! An [`archive`] is backups, and the log after them in [`piece`]s. Either kind of file may be encrypted for [`Recipients`].

pub mod archive;
mod encryption;
pub mod names;
pub mod piece;
mod read;
mod write;

use serde::{Deserialize, Serialize};
use state::{
    Fault,
    history::{LineId, Lineage},
    query::Reader,
};
use storage::View;

pub use self::{
    encryption::{Encrypting, Identities, Recipients},
    read::{Backup, Error, Pieces, check, visit_entries},
    write::Writer,
};

/// The first line of a backup. Releases that know only format 1 would ignore the rights of API keys, so they must
/// refuse this format.
const TITLE: &str = "InsiDB backup 2";
/// The first line of a scheduled backup that has an [`Origin`]. Earlier releases would mix it up with the files of other lines.
const TITLE_WITH_ORIGIN: &str = "InsiDB backup 3";
/// The first line of a backup of the first release.
const TITLE_WITHOUT_RIGHTS: &str = "InsiDB backup 1";

/// The metadata of a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Head {
    /// When the backup began, in RFC 3339 format.
    pub created: String,
    /// The id of the cluster that was backed up.
    pub cluster_id: String,
    /// The version of the program that made it.
    pub version: String,
    /// The node's wall clock minus the store's time when the backup began. Deadlines are stored in the store's time,
    /// and adding this converts them to Unix time. It is 0 for backups of releases that did not distinguish the two.
    #[serde(default)]
    pub unix_offset_ms: i64,
    /// Only a scheduled backup has it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<Origin>,
}

/// The history in which a file was stored. Files have it from feature level 9 on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    /// The file's own line, and the lines before it.
    pub lineage: Lineage,
    /// The highest revision of any tenant.
    pub revision_max: u64,
}

impl Origin {
    /// The origin of a file that is made from this state. `None` before the first line.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub fn of(state: &Reader<impl View>) -> Result<Option<Self>, Fault> {
        let lineage = Some(state.lineage()?).filter(|lineage| lineage.current() != LineId::NONE);
        lineage.map(|lineage| Ok(Self { lineage, revision_max: state.revision_max()? })).transpose()
    }

    fn line(origin: Option<&Self>) -> LineId {
        origin.map_or(LineId::NONE, |origin| origin.lineage.current())
    }
}

#[cfg(test)]
mod tests;
