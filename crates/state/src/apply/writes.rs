//! Applies several writes atomically. If one is refused, the earlier ones are rolled back.

use storage::Transaction;

use super::writer::Writer;
use crate::{
    command::Write,
    outcome::{Accepted, Fault, Refusal, WriteOutcome},
    rows::{Abort, Rows, Savepoint},
};

/// The refusal or fault that ended a command's writes.
pub(super) struct WriteAbort {
    /// The position of the write that caused it, from 0; `None` if no single write did.
    pub(super) write: Option<u32>,
    pub(super) abort: Abort,
}

impl WriteAbort {
    /// Separates a refusal from a fault.
    pub(super) fn refusal(self) -> Result<Refusal, Fault> {
        Ok(Refusal { write: self.write, rejection: self.abort.refusal()? })
    }
}

impl From<Abort> for WriteAbort {
    fn from(abort: Abort) -> Self {
        Self { write: None, abort }
    }
}

/// Applies all of `writes` or none, and checks the quota at each write. Returns the new value if the last write is an
/// addition.
pub(super) fn write_plain<T: Transaction>(
    rows: &mut Rows<T>,
    writer: &mut Writer,
    writes: &[Write],
) -> Result<Option<i64>, WriteAbort> {
    // A refused write changes nothing, so a single write needs no savepoint.
    if let [write] = writes {
        return Ok(writer.write(rows, write)?);
    }
    let (savepoint, _) = prepare(rows, writer, writes)?;
    let mut sum = None;
    for write in writes {
        match writer.write(rows, write) {
            Ok(added) => sum = added,
            Err(abort) => {
                rows.rollback(savepoint);
                return Err(abort.into());
            }
        }
    }
    Ok(sum)
}

/// Applies all of `writes` or none, and checks the quota once, after the last write. Returns the result of each write.
pub(super) fn write_atomic<T: Transaction>(
    rows: &mut Rows<T>,
    writer: &mut Writer,
    writes: &[Write],
) -> Result<Accepted, WriteAbort> {
    let (savepoint, was_absent) = prepare(rows, writer, writes)?;
    let quota_bytes = writer.quota_bytes.take();
    let results = (0..).zip(writes).map(|(at, write)| {
        write_one(rows, writer, write).map(Ok).map_err(|abort| WriteAbort { write: Some(at), abort })
    });
    let mut results = results.collect::<Result<Vec<_>, _>>();
    writer.quota_bytes = quota_bytes;
    if results.is_ok()
        && let Err(abort) = writer.check_quota()
    {
        results = Err(abort.into());
    }
    if results.is_err() {
        rows.rollback(savepoint);
    }
    Ok(Accepted { was_absent, ..Accepted::of(results?) })
}

/// Applies one write and returns its result.
pub(super) fn write_one<T: Transaction>(
    rows: &mut Rows<T>,
    writer: &mut Writer,
    write: &Write,
) -> Result<WriteOutcome, Abort> {
    let before = writer.usage.revision;
    let sum = writer.write(rows, write)?;
    let revision = writer.usage.revision;
    Ok(WriteOutcome { revision, sum, changed: revision != before })
}

/// Removes those of the written keys that have expired. Returns the savepoint for a rollback, and whether the first key
/// is absent.
fn prepare<T: Transaction>(
    rows: &mut Rows<T>,
    writer: &mut Writer,
    writes: &[Write],
) -> Result<(Savepoint<T>, bool), Abort> {
    let mut is_first_absent = None;
    for write in writes {
        if matches!(write, Write::Publish { .. } | Write::Script { .. }) {
            continue;
        }
        let target = writer.target(rows, write.key())?;
        is_first_absent.get_or_insert(target.into_row().is_none());
        if let Write::Rename { from, .. } = write {
            writer.target(rows, from)?;
        }
    }
    writer.has_savepoint = true;
    Ok((rows.savepoint(), is_first_absent == Some(true)))
}
