//! The names of one cluster's files at a destination. All begin with its id, so clusters that share a destination never touch each
//! other's files.
//!
//! | file | name |
//! | --- | --- |
//! | a backup | `insidb-CLUSTER-20260301T140259Z.zst` |
//! | a piece of the log | `insidb-CLUSTER-log/LAST-FIRST.zst`, with indexes of twenty digits |
//!
//! An encrypted file's name ends in `.age`. Pieces sort by their last index, so a listing can begin at the first one that is needed.

use jiff::{Timestamp, civil::DateTime, tz::Offset};

/// The start of every name.
pub const START: &str = "insidb-";
const TIME: &str = "%Y%m%dT%H%M%SZ";
const CLUSTER_ID_BYTES: usize = 36;

/// The names of one cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Names {
    stem: String,
}

impl Names {
    /// The names of the cluster with this id.
    pub fn of(cluster_id: &impl ToString) -> Self {
        Self { stem: format!("{START}{}-", cluster_id.to_string()) }
    }

    /// The id of the cluster whose backup has this name.
    pub fn cluster_of(name: &str) -> Option<&str> {
        name.strip_prefix(START)?.get(..CLUSTER_ID_BYTES).filter(|id| Self::of(id).backup_time(name).is_some())
    }

    /// The start of the names of its backups.
    pub fn stem(&self) -> &str {
        &self.stem
    }

    /// The start of the names of its pieces.
    pub fn log(&self) -> String {
        format!("{}log/", self.stem)
    }

    /// The name of a backup that begins at this time.
    pub fn backup(&self, unix_ms: u64, is_encrypted: bool) -> String {
        let time = Timestamp::from_millisecond(unix_ms.cast_signed()).unwrap_or_default();
        format!("{}{}{}", self.stem, time.strftime(TIME), ending(is_encrypted))
    }

    /// The time in the name of one of its backups, in milliseconds since the Unix epoch.
    pub fn backup_time(&self, name: &str) -> Option<u64> {
        let time = DateTime::strptime(TIME, without_ending(name.strip_prefix(&self.stem)?)?).ok()?;
        Offset::UTC.to_timestamp(time).ok()?.as_millisecond().try_into().ok()
    }

    /// The name of the piece with these entries.
    pub fn piece(&self, (first, last): (u64, u64), is_encrypted: bool) -> String {
        format!("{}{last:020}-{first:020}{}", self.log(), ending(is_encrypted))
    }

    /// A name that sorts just before the pieces that have entries after `index`.
    pub fn before_pieces_after(&self, index: u64) -> String {
        format!("{}{:020}", self.log(), index.saturating_add(1))
    }

    /// The first and the last index in the name of one of its pieces.
    pub fn piece_range(&self, name: &str) -> Option<(u64, u64)> {
        let (last, first) = without_ending(name.strip_prefix(&self.stem)?.strip_prefix("log/")?)?.split_once('-')?;
        first.parse().ok().zip(last.parse().ok()).filter(|(first, last)| first <= last)
    }
}

fn ending(is_encrypted: bool) -> &'static str {
    if is_encrypted { ".zst.age" } else { ".zst" }
}

fn without_ending(name: &str) -> Option<&str> {
    [true, false].into_iter().find_map(|is_encrypted| name.strip_suffix(ending(is_encrypted)))
}
