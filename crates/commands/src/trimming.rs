//! Removes a range that is too large for one transaction, in *portions*.
//!
//! 1. A command that stands alone first runs as usual. If it would change too many members, the executor gives it an empty reply.
//! 2. Its connection then sends it again as a [`Part::Trim`](crate::Part::Trim), once for each portion.
//! 3. Each portion but the last replies with the [`Trimmed`] for the next.
//!
//! That is not atomic: other writes run between the portions, and a failure can leave some of the members removed.

use resp::reply::{Version, Writer};
use serde::{Deserialize, Serialize};
use state::collection::Kind;

use crate::{
    command::{Command, Op},
    error::{Done, Error},
    lists, sorted_sets,
    transaction::Transaction,
};

/// The most members of a portion. Other tenants' writes wait for it.
const MEMBERS_MAX: u64 = 1_000;
/// The most bytes that a portion adds to the log, and the least that one member adds.
const BYTES_MAX: usize = 128 * 1024;
const MEMBER_BYTES: usize = 4;
/// How the reply of a portion begins, unless it is the last.
const MORE: &str = "+MORE ";

/// The members that earlier portions have removed. The order of the fields is the peers' format.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct Trimmed {
    pub(crate) all: u64,
    /// How many of them were at the right end of a list.
    pub(crate) right: u64,
}

impl Trimmed {
    /// Reads the reply of a portion. `None` if it is the command's own reply.
    pub fn of_reply(reply: &[u8]) -> Option<Self> {
        let (all, right) = str::from_utf8(reply).ok()?.strip_prefix(MORE)?.trim_end().split_once(' ')?;
        Some(Self { all: all.parse().ok()?, right: right.parse().ok()? })
    }
}

/// Counts the members that one transaction removes.
pub(crate) struct Portion {
    pub(crate) trimmed: Trimmed,
    members_left: u64,
    bytes_left: usize,
    is_last: bool,
}

impl Portion {
    /// The only portion of an atomic command.
    pub(crate) fn all() -> Self {
        Self { trimmed: Trimmed::default(), members_left: u64::MAX, bytes_left: usize::MAX, is_last: true }
    }

    /// Counts a member whose name has this size, or returns false if it must wait for the next portion.
    pub(crate) fn take(&mut self, bytes: usize) -> bool {
        self.is_last = self.members_left > 0 && self.bytes_left > 0;
        if self.is_last {
            (self.members_left, self.bytes_left) =
                (self.members_left - 1, self.bytes_left.saturating_sub(MEMBER_BYTES + bytes));
            self.trimmed.all += 1;
        }
        self.is_last
    }

    /// Whether no member has had to wait.
    pub(crate) fn is_last(&self) -> bool {
        self.is_last
    }

    /// The members that this portion and the earlier ones have removed.
    pub(crate) fn removed(&self) -> u64 {
        self.trimmed.all
    }
}

/// Whether the command can go in portions.
pub(crate) fn trims(op: &Op<'_>) -> bool {
    matches!(op, Op::SortedSet(sorted_sets::Op::Remove(_)) | Op::List(lists::Op::Trim(..)))
        || matches!(op, Op::Stream(op) if op.trims())
}

/// Removes the next portion, and appends the reply.
pub(crate) fn run(
    command: &Command<'_>,
    trimmed: Trimmed,
    tx: &mut Transaction<'_>,
    out: &mut Vec<u8>,
    version: Version,
) -> Done {
    let bytes_left = BYTES_MAX.min(tx.value_bytes_max().div_ceil(2));
    let mut portion = Portion { trimmed, members_left: MEMBERS_MAX, bytes_left, is_last: true };
    let (key, start) = (tx.key(command.args[1])?, out.len());
    let reply: &mut dyn resp::reply::Sink = &mut Writer::new(out, version);
    match &command.op {
        Op::SortedSet(op @ sorted_sets::Op::Remove(span)) => {
            tx.change(&key, Kind::SortedSet, op.event(), |set| set.remove_portion(span, &mut portion))?;
            reply.count(portion.removed());
        }
        &Op::List(lists::Op::Trim(start, stop)) => {
            tx.change(&key, Kind::List, "ltrim", |list| list.trim_portion([start, stop], &mut portion))?;
            reply.ok();
        }
        Op::Stream(op) => op.trim(command.args, &mut portion, tx, reply)?,
        _ => return Err(Error::SYNTAX.into()),
    }
    if !portion.is_last {
        out.truncate(start);
        out.extend(format!("{MORE}{} {}\r\n", portion.trimmed.all, portion.trimmed.right).bytes());
    }
    Ok(())
}
