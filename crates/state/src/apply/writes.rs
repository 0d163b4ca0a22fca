//! Applies the writes of a command atomically.

use storage::Transaction;

use super::writer::Writer;
use crate::{
    command::Write,
    outcome::{Fault, TransactionRefusal, WriteOutcome},
    rows::{Rows, Savepoint, Stop},
};

/// The reason why a command's writes were aborted.
pub(super) struct Halt {
    /// The index of the write that failed, or `None` if the failure concerns the command as a whole.
    pub(super) write: Option<u32>,
    pub(super) stop: Stop,
}

impl Halt {
    /// Converts a refusal into its outcome, and returns a fault as the error.
    pub(super) fn refusal(self) -> Result<TransactionRefusal, Fault> {
        Ok(TransactionRefusal { write: self.write, rejection: self.stop.refusal()? })
    }
}

impl From<Stop> for Halt {
    fn from(stop: Stop) -> Self {
        Self { write: None, stop }
    }
}

/// Applies the writes atomically. Returns the new value if the last write changed a counter.
pub(super) fn answer_last<T: Transaction>(
    rows: &mut Rows<T>,
    writer: &mut Writer,
    writes: &[Write],
) -> Result<Option<i64>, Halt> {
    // A refused write has no effect, so the common case of a single write needs no savepoint.
    if let [write] = writes {
        return Ok(writer.write(rows, write)?);
    }
    let savepoint = settle(rows, writer, writes)?;
    let mut sum = None;
    for write in writes {
        match writer.write(rows, write) {
            Ok(bumped) => sum = bumped,
            Err(stop) => {
                rows.rollback(savepoint);
                return Err(stop.into());
            }
        }
    }
    Ok(sum)
}

/// Applies the writes atomically, and returns an outcome for each. The quota is checked once, after all writes.
pub(super) fn answer_each<T: Transaction>(
    rows: &mut Rows<T>,
    writer: &mut Writer,
    writes: &[Write],
) -> Result<Vec<WriteOutcome>, Halt> {
    let savepoint = settle(rows, writer, writes)?;
    let quota_bytes = writer.quota_bytes.take();
    let answers = (0..)
        .zip(writes)
        .map(|(at, write)| answer_one(rows, writer, write).map_err(|stop| Halt { write: Some(at), stop }));
    let mut answers = answers.collect::<Result<Vec<_>, _>>();
    writer.quota_bytes = quota_bytes;
    if answers.is_ok()
        && let Err(stop) = writer.check_quota()
    {
        answers = Err(stop.into());
    }
    if answers.is_err() {
        rows.rollback(savepoint);
    }
    answers
}

/// Applies one write and returns its outcome.
pub(super) fn answer_one<T: Transaction>(
    rows: &mut Rows<T>,
    writer: &mut Writer,
    write: &Write,
) -> Result<WriteOutcome, Stop> {
    let before = writer.usage.revision;
    let sum = writer.write(rows, write)?;
    let revision = writer.usage.revision;
    Ok(WriteOutcome { revision, sum, changed: revision != before })
}

/// Removes the expired keys among those that `writes` address, then takes the savepoint to which a refusal rolls back.
fn settle<T: Transaction>(rows: &mut Rows<T>, writer: &mut Writer, writes: &[Write]) -> Result<Savepoint<T>, Stop> {
    for write in writes {
        drop(writer.target(rows, write.key())?);
    }
    Ok(rows.savepoint())
}
