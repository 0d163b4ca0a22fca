//! The names of one cluster's files at a destination. All begin with its id, so clusters that share a destination never touch each
//! other's files.
//!
//! | file | name |
//! | --- | --- |
//! | a backup | `insidb-CLUSTER-20260301T140259Z.zst` |
//! | a piece of the log | `insidb-CLUSTER-log/LAST-FIRST-LINE.zst`, with indexes of twenty digits. Before feature level 9 it has no line |
//!
//! An encrypted file's name ends in `.age`. Pieces sort by their last index, so a listing can begin at the first one that is needed.

use jiff::{Timestamp, civil::DateTime, tz::Offset};
use state::history::LineId;

/// The start of every name.
pub const START: &str = "insidb-";
const TIME: &str = "%Y%m%dT%H%M%SZ";
const CLUSTER_ID_BYTES: usize = 36;

/// The names of one cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Names {
    stem: String,
}

/// A piece, as far as its name tells. Pieces sort by their last index.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Listed {
    /// The index of its last entry.
    pub last: u64,
    /// The index of its first entry.
    pub first: u64,
    /// The line in which it was stored.
    pub line: LineId,
    /// Its name.
    pub name: String,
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
    pub fn piece(&self, line: LineId, (first, last): (u64, u64), is_encrypted: bool) -> String {
        let line = if line == LineId::NONE { String::new() } else { format!("-{line}") };
        format!("{}{last:020}-{first:020}{line}{}", self.log(), ending(is_encrypted))
    }

    /// A name that sorts just before the pieces that have entries after `index`.
    pub fn before_pieces_after(&self, index: u64) -> String {
        format!("{}{:020}", self.log(), index.saturating_add(1))
    }

    /// Its pieces among these names, in order.
    pub fn pieces(&self, names: Vec<String>) -> Vec<Listed> {
        let mut pieces = Vec::from_iter(names.into_iter().filter_map(|name| self.listed(name)));
        pieces.sort_unstable();
        pieces
    }

    fn listed(&self, name: String) -> Option<Listed> {
        let mut parts = without_ending(name.strip_prefix(&self.stem)?.strip_prefix("log/")?)?.splitn(3, '-');
        let (last, first) = (parts.next()?.parse().ok()?, parts.next()?.parse().ok()?);
        let line = parts.next().map_or(Ok(LineId::NONE), str::parse).ok()?;
        (1..=last).contains(&first).then_some(Listed { last, first, line, name })
    }
}

fn ending(is_encrypted: bool) -> &'static str {
    if is_encrypted { ".zst.age" } else { ".zst" }
}

fn without_ending(name: &str) -> Option<&str> {
    [true, false].into_iter().find_map(|is_encrypted| name.strip_suffix(ending(is_encrypted)))
}
