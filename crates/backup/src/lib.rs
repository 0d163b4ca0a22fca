//! A backup of the Value Store: one compressed, checksummed stream of bytes.
//!
//! It is a Zstandard frame, so that `zstd -t` takes it for one. Inside are:
//! 1. the line `InsiDB backup 2`, which says what it is and in which format;
//! 2. a line of JSON, the [`Head`];
//! 3. the whole state, as nodes send it to each other (`state::snapshot`): keys and values, API keys, limits, aliases.
//!
//! [`Writer`] makes it out of a view of the store. [`Backup`] reads it again. Neither ever holds more than a few frames.

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod read;
mod write;

use serde::{Deserialize, Serialize};

pub use self::{
    read::{Backup, Error, Pieces, check, visit_entries},
    write::Writer,
};

/// The first line. A program that knows only format 1 would ignore the rights of API keys, so it must refuse the file.
const TITLE: &str = "InsiDB backup 2";
/// The first line while the cluster can hold no rights, so that such a program restores what was saved during an upgrade.
const TITLE_WITHOUT_RIGHTS: &str = "InsiDB backup 1";

/// Where a backup comes from.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Head {
    /// When it was begun, as RFC 3339 writes it.
    pub created: String,
    /// The cluster.
    pub cluster_id: String,
    /// The version of the program that made it.
    pub version: String,
    /// The node's wall clock minus the store's time when the backup began, in milliseconds. Expiries are stored in the
    /// store's time; adding this gives their time of day. Backups of releases that did not tell the two apart have none.
    #[serde(default)]
    pub unix_offset_ms: i64,
}

#[cfg(test)]
mod tests;
