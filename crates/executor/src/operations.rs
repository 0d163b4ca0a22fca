//! The [operations](Operation) of a connection that are no steps: plain writes, and flushes.

use std::{pin::pin, sync::Arc};

use commands::Database;
use service::{WriteError, WriteRequest, Written};
use state::{
    command::{Atomic, Mode, Write},
    ids::Store,
};
use timing::RETRY_PAUSE;
use tokio::time::Instant;

use crate::{
    Executor,
    error::Error,
    mailbox::Whereabouts,
    request::{Plain, Request},
    submit::{Attempt, Attempted, Client, Operation},
};

impl Executor {
    /// Makes one attempt at plain writes, in their tenant's next batch.
    pub(crate) async fn commit_plain<C: Client>(
        self: &Arc<Self>,
        (store, plain): (Store, Plain),
        client: &mut C,
        attempt: &Attempt,
    ) -> Result<Written, WriteError> {
        let (commit_time, is_patient) = (attempt.commit_time(), attempt.is_patient());
        let request = Request { commit_time, is_patient, ..Request::plain(store, plain) };
        self.execute((request, None), client, attempt).await.map_err(Error::into_service)?.0.into_written()
    }
}

/// Atomic writes that are too large for a step or change no key, and their database if they have keys.
pub struct Writes<'a>(pub &'a Arc<Executor>, pub Option<Database>, pub Arc<[Write]>, pub Mode);

impl<C: Client> Operation<C> for Writes<'_> {
    type Reply = Written;

    async fn attempt(&mut self, client: &mut C, attempt: &mut Attempt) -> Attempted<Written> {
        let (Self(executor, database, writes, mode), store) = (self, attempt.policy.store);
        let caller = client.caller()?;
        executor.check_caller(caller)?;
        if let Some(database) = database {
            caller.caller.entity.databases.admit(*database).map_err(commands::Error::from)?;
        }
        let (once, mut writes) = (attempt.name(executor, caller.scope(), store), writes.clone());
        if let Some(once) = once.filter(|_| attempt.is_in_doubt) {
            let bytes = writes.iter().map(Write::weight_bytes).sum();
            let receipt = executor.receipt_of_large(store, (caller.scope(), once), bytes, attempt.deadline);
            if Box::pin(receipt).await?.is_some() {
                // The state machine answers from the receipt, whatever the writes are.
                writes = Arc::default();
            }
        }
        let mode = if once.is_some() { Mode::Atomic(Atomic { once, ..Atomic::default() }) } else { mode.clone() };
        let written = executor.commit_plain((store, Plain::new(writes, mode)), client, attempt).await;
        let written = written.map_err(|failed| failed.error);
        // The receipt has the refusal too, so no earlier attempt takes effect.
        attempt.is_in_doubt &= !matches!(written, Err(service::Error::Refused { .. }));
        Ok(Some(written?))
    }
}

/// Deletes all keys of a database. Its reply is false, with nothing done, if they are too many for one log entry.
pub struct Flush<'a>(pub &'a Executor, pub Database);

impl<C: Client> Operation<C> for Flush<'_> {
    type Reply = bool;

    async fn attempt(&mut self, client: &mut C, attempt: &mut Attempt) -> Attempted<bool> {
        let (Self(executor, database), store, mut caller) = (self, attempt.policy.store, client.caller()?.clone());
        let once = attempt.name(executor, caller.scope(), store);
        let request = WriteRequest::new(&mut caller, store, commit_deadline(attempt)?);
        let flushing = pin!(executor.service.flush(request, database.space(), once));
        let flushed = attempt.outlast(client, flushing, || Whereabouts::Sent).await;
        Ok(Some(flushed.ok_or(service::Error::OutcomeUnknown)??))
    }
}

/// When the attempt's commit must have ended.
///
/// # Errors
/// If that is so soon that its outcome would be unknown.
fn commit_deadline(attempt: &Attempt) -> Result<Instant, Error> {
    let deadline = attempt.deadline + attempt.commit_time();
    if Instant::now() + RETRY_PAUSE < deadline { Ok(deadline) } else { Err(service::Error::Overloaded.into()) }
}
