//! Removes a range that is too large for one transaction, in *portions*.
//!
//! 1. A command that stands alone first runs as usual. If it would change too many members, it ends with [`Outcome::Continue`].
//! 2. Its connection then sends it again as a [`Part::Trim`](crate::Part::Trim), once for each portion.
//! 3. Each portion but the last ends with the [`Trimmed`] for the next.
//!
//! That is not atomic: other writes run between the portions, and a failure can leave some of the members removed.

use resp::reply::{Version, Writer};
use state::collection::Kind;

use crate::{
    command::{Command, Op},
    error::{Abort, Error},
    lists,
    portion::{Portion, Trimmed},
    sorted_sets,
    step::Outcome,
    transaction::Transaction,
};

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
) -> Result<Outcome, Abort> {
    let mut portion = Portion::after(trimmed, tx.value_bytes_max());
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
    if portion.is_last() {
        return Ok(Outcome::Reply);
    }
    out.truncate(start);
    out.extend(Outcome::encode_continue(portion.trimmed).bytes());
    Ok(Outcome::Continue(portion.trimmed))
}
