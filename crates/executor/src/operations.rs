//! The [operations](Operation) of a connection that are no steps: plain writes, and flushes.

use std::sync::Arc;

use commands::Database;
use service::{WriteError, Written};
use state::{
    command::{Atomic, Mode, Write},
    ids::Store,
    outcome::Rejection,
};

use crate::{
    Executor,
    error::Error,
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
pub struct Flush<'a>(pub &'a Arc<Executor>, pub Database);

impl<C: Client> Operation<C> for Flush<'_> {
    type Reply = bool;

    async fn attempt(&mut self, client: &mut C, attempt: &mut Attempt) -> Attempted<bool> {
        let (Self(executor, database), store) = (self, attempt.policy.store);
        let flush = Plain::flush(database.space(), attempt.name(executor, client.caller()?.scope(), store));
        match executor.commit_plain((store, flush), client, attempt).await.map_err(|failed| failed.error) {
            Err(service::Error::Refused { rejection: Rejection::NotReady, .. }) => Ok(Some(false)),
            flushed => Ok(flushed.map(|_| Some(true))?),
        }
    }
}
