//! Idempotent writes: a client that got no response may retry the request, and its writes are applied only once.

use storage::Transaction;

use super::{
    data::Run,
    requests::Memory,
    writer::Writer,
    writes::{Halt, answer_each},
};
use crate::{
    command::Execute,
    layout::Remembered,
    listing::Listing,
    outcome::{Executed, Rejection, TransactionRefusal},
    rows::{Rows, Stop},
};

impl Run {
    /// Applies the writes, or returns the recorded outcome if the request was already applied.
    pub(super) fn execute<T: Transaction>(
        &mut self,
        rows: &mut Rows<T>,
        writer: Writer,
        execute: &Execute,
        listing: Option<&Listing>,
    ) -> Result<Executed, Halt> {
        let memory = Memory { scope: self.scope, now_ms: self.now_ms, revision: writer.usage.revision };
        if let Some(once) = execute.once
            && let Some(first) = memory.recall(rows, once.request).map_err(Stop::from)?
        {
            if first.fingerprint != once.fingerprint {
                return Err(Stop::from(Rejection::RequestReused).into());
            }
            let Remembered { revision, was_absent, writes, .. } = first;
            // A restore raises the record's revision. The last write's outcome still has the revision of the original
            // response.
            let revision = writes.last().map_or(revision, |last| last.revision);
            return Ok(Executed { revision, is_replay: true, was_absent, result: Ok(writes) });
        }
        if let Some(listing) = listing
            && !listing
                .holds(rows.read(), writer.keyspace, self.scope, writer.usage, self.now_ms)
                .map_err(Stop::from)?
        {
            return Err(Stop::from(Rejection::RevisionDiffers).into());
        }
        let writes = &*execute.data.writes;
        let (was_absent, answers) = self.write(rows, writer, writes, |rows, writer| {
            let was_absent = match writes.first() {
                Some(first) => writer.target(rows, first.key())?.stored().map_err(Stop::from)?.is_none(),
                None => false,
            };
            Ok((was_absent, answer_each(rows, writer, writes)?))
        })?;
        let revision = self.revision();
        if let Some(once) = execute.once {
            let first = Remembered {
                fingerprint: once.fingerprint,
                index: self.index(),
                at_ms: self.now_ms,
                revision,
                was_absent,
                writes: answers.clone(),
            };
            memory.remember(rows, once.request, &first).map_err(Stop::from)?;
            self.remembered.push(once.request);
        }
        Ok(Executed { revision, is_replay: false, was_absent, result: Ok(answers) })
    }

    /// Builds the outcome of refused writes.
    pub(super) fn refused(&self, refusal: TransactionRefusal) -> Executed {
        Executed { revision: self.revision(), is_replay: false, was_absent: false, result: Err(refusal) }
    }
}
