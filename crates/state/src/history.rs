//! What the cluster knows of its archive: how far the log is archived, which backups begin it, and each entry's time of day.
//!
//! The archive is the scheduled backups and the log after them ("History" in `ARCHITECTURE.md`). The order of variants and fields
//! here is the format of the log and of rows. Times are the group's, unless they are named `unix`.

use serde::{Deserialize, Serialize};

pub use self::{
    activity::{Activity, Counts, Event, EventKind, HOUR_MS, LARGE_DELETE_KEYS, MINUTE_MS, PAUSE_MS},
    clock::Clock,
    lineage::{LineId, Lineage},
};
use crate::ids::{ApiKeyId, NodeId, ScopeId};

mod activity;
mod clock;
mod lineage;

/// A change of the [`History`] or of the [`Scrub`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step {
    /// Notes the leader's wall clock and its setting. The first mark begins the history.
    Mark {
        /// The wall clock minus the group's time.
        offset_ms: i64,
        /// See [`History::window_ms`].
        window_ms: u64,
    },
    /// As [`Step::ArchivedIn`], before the first line.
    Archived(Piece, Vec<(ScopeId, Activity)>),
    /// Notes a stored backup.
    Based(Base),
    /// One bounded step of forgetting what lies before this index. `u64::MAX` ends the history.
    Trim(u64),
    /// Asks every node to remove the bytes of deleted tenants from its files.
    Scrub,
    /// Changes nothing. A node that scrubs waits until this entry is archived.
    Seal,
    /// Notes that a node has finished the scrub that began at this index.
    Scrubbed(NodeId, u64),
    /// Begins a [line](Lineage), with this random number.
    Branch(u64),
    /// Notes a stored piece. It is refused unless it is of the current line, and continues the archive or opens a span.
    ArchivedIn(LineId, Mount, Piece, Vec<(ScopeId, Activity)>),
}

/// The path of the directory in which a piece was stored. `None` for a bucket.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mount(pub Option<String>);

/// A stored range of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Piece {
    /// The index of its first entry.
    pub first: u64,
    /// The index of its last entry.
    pub last: u64,
    /// The time after its last entry.
    pub last_ms: u64,
    /// Its stored size.
    pub bytes: u64,
    /// Whether it follows a gap.
    pub opens_span: bool,
    /// Whether it is an age file.
    pub is_encrypted: bool,
}

/// The progress of the archive.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct History {
    /// For how long each second stays restorable.
    pub window_ms: u64,
    /// The span that grows.
    pub span: Span,
    /// The spans before it, oldest first. A gap follows each.
    pub ended: Vec<Span>,
    /// The newest piece.
    pub piece: Option<Piece>,
    /// The sum of the sizes of all pieces so far.
    pub log_bytes: u64,
    /// The time of day of the entries.
    pub clock: Clock,
}

/// A range of the log that is archived without a hole.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Span {
    /// The index before its first entry.
    pub after: u64,
    /// Its last entry.
    pub last: Point,
}

/// The state after one entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Point {
    /// The entry's index.
    pub index: u64,
    /// The state's time.
    pub time_ms: u64,
}

/// A backup onto which the archived log can be replayed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Base {
    /// The state that it holds.
    pub point: Point,
    /// Its name at the destination.
    pub name: String,
    /// Its size.
    pub bytes: u64,
    /// [`History::log_bytes`] in its state.
    pub log_bytes: u64,
    /// The public keys that open it, in order.
    pub recipients: Vec<String>,
}

/// States that can be restored, without a gap.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Window {
    /// The first.
    pub from: Point,
    /// The last. `None` if the window reaches up to now.
    pub to: Option<Point>,
}

/// The state to restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Moment {
    /// The state after the entry with this index.
    Index(u64),
    /// The state after the last entry that is not later than this time.
    Time(u64),
}

/// A deleted tenant that the archive may still hold. Its name is hashed, so that a scrub leaves none of its bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deleted {
    /// Its public id.
    pub id: ApiKeyId,
    /// Its scope.
    pub scope: ScopeId,
    /// The entry that deleted it.
    pub at: Point,
    pub(crate) name_hash: u128,
}

/// A tenant's usage just before its last flushes, restores or its deletion, oldest first. It tells a restore how much disk space to reserve.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FormerSizes(pub(crate) Vec<(Point, crate::usage::Usage)>);

/// The newest scrub.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Scrub {
    /// The entry that began it.
    pub began: Point,
    /// The nodes that have finished it.
    pub done: Vec<NodeId>,
}

impl History {
    /// The index up to which the log is archived.
    pub fn archived(&self) -> u64 {
        self.span.last.index
    }

    /// The windows that `bases` open, oldest first. The bases must be in order.
    pub fn windows(&self, bases: &[Base]) -> Vec<Window> {
        let ended = self.ended.iter().map(|span| (span.after, Some(span.last)));
        let window = |(after, to): (u64, Option<Point>)| {
            let from = bases.iter().find(|base| base.point.index >= after)?.point;
            to.is_none_or(|to| from.index <= to.index).then_some(Window { from, to })
        };
        ended.chain([(self.span.after, None)]).filter_map(window).collect()
    }

    /// Takes the entries after `before` and up to `last` out of their span, because their pieces are lost.
    pub fn cut(&mut self, before: Point, last: u64) {
        let at = self.ended.partition_point(|span| span.last.index < last);
        let after = std::mem::replace(&mut self.ended.get_mut(at).unwrap_or(&mut self.span).after, last);
        self.ended.insert(at, Span { after, last: before });
    }

    /// Whether the growing span needs a backup before any of it can be restored.
    pub fn lacks_base(&self, newest: Option<&Base>) -> bool {
        newest.is_none_or(|base| base.point.index < self.span.after)
    }
}

impl Moment {
    /// Whether the state at `point` is at or before this moment.
    pub fn includes(self, point: Point) -> bool {
        match self {
            Self::Index(index) => point.index <= index,
            Self::Time(time_ms) => point.time_ms <= time_ms,
        }
    }

    /// Whether the log up to `point` holds all of this moment.
    pub fn is_reached_at(self, point: Point) -> bool {
        self.distance(point) >= 0
    }

    /// How far `point` lies after this moment, in entries or milliseconds.
    pub fn distance(self, point: Point) -> i128 {
        match self {
            Self::Index(index) => i128::from(point.index) - i128::from(index),
            Self::Time(time_ms) => i128::from(point.time_ms) - i128::from(time_ms),
        }
    }
}

impl Deleted {
    /// Whether the tenant had this name.
    pub fn had_name(&self, name: &str) -> bool {
        self.name_hash == Self::hash(name)
    }

    pub(crate) fn hash(name: &str) -> u128 {
        xxhash_rust::xxh3::xxh3_128(name.as_bytes())
    }
}

impl Step {
    /// As [`Command::weight_bytes`](crate::command::Command::weight_bytes).
    pub(crate) fn weight_bytes(&self) -> usize {
        postcard::experimental::serialized_size(self).expect("a step holds nothing that postcard refuses")
    }
}
