//! How writes reach the stores: the one place that knows which conditions and commands the state machine has.

use std::sync::Arc;

use service::{Request, Service, Store, admission::callers::KnownCaller};
use state::{
    command::{Condition, Expiry, Write},
    ids::Keyspace,
    kv::{Key, Value},
    listing::Listing,
    outcome::{Rejection, WriteOutcome},
    query::Stored,
};
use tokio::time::Instant;

use super::errors::Error;

/// What a key was when it was read: enough to notice any change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Seen {
    /// The revision at which it was last written; 0 if it did not exist.
    revision: u64,
    expires_at_ms: Option<u64>,
}

impl Seen {
    pub(super) fn of(stored: Option<&Stored>) -> Self {
        Self { revision: stored.map_or(0, Stored::revision), expires_at_ms: stored.and_then(expires_at_ms) }
    }

    pub(super) fn existed(self) -> bool {
        self.revision > 0
    }

    /// What holds as long as the key was not changed.
    pub(super) fn unchanged(self) -> Condition {
        Condition::Unchanged { revision: self.revision, expires_at_ms: self.expires_at_ms }
    }
}

/// When the key expires, in milliseconds of its store's time.
pub(super) fn expires_at_ms(stored: &Stored) -> Option<u64> {
    // What it would have left at the beginning of time.
    stored.ttl_ms(0)
}

/// Sets a key that expires then, or never. `now_ms` is the store's time.
pub(super) fn put(key: Key, value: Value, condition: Condition, expires_at_ms: Option<u64>, now_ms: u64) -> Write {
    match expires_at_ms {
        None => Write::Put { key, value, condition },
        Some(at_ms) => {
            let expiry = match condition {
                // Counted from now on, the key would live a little longer with each write.
                Condition::Unchanged { expires_at_ms: Some(before_ms), .. } if before_ms == at_ms => Expiry::Kept,
                _ => Expiry::After(at_ms.saturating_sub(now_ms).max(1)),
            };
            Write::PutExpiring { key, value, condition, expiry }
        }
    }
}

/// Gives a key another expiry, or none.
pub(super) fn touch(key: Key, condition: Condition, expires_at_ms: Option<u64>, now_ms: u64) -> Write {
    Write::Touch { key, condition, ttl_ms: expires_at_ms.map(|at_ms| at_ms.saturating_sub(now_ms).max(1)) }
}

/// The key exists.
pub(super) fn exists() -> Condition {
    Condition::RevisionNotAmong(vec![0])
}

/// Whether a write was refused because its condition does not hold.
pub(super) fn is_unmet(error: &service::Error) -> bool {
    let service::Error::Refused { rejection, .. } = error else { return false };
    matches!(
        rejection,
        Rejection::KeyExists | Rejection::KeyAbsent | Rejection::ValueDiffers | Rejection::RevisionDiffers
    )
}

/// Who writes to which store, and until when.
pub(super) struct Target<'a> {
    pub(super) service: &'a Service,
    pub(super) caller: &'a mut Arc<KnownCaller>,
    pub(super) keyspace: Keyspace,
    pub(super) deadline: Instant,
}

impl Target<'_> {
    /// Does all writes or none.
    pub(super) async fn commit(&mut self, mut writes: Vec<Write>, listing: Option<Listing>) -> Result<(), Error> {
        let deadline = self.deadline;
        let (store, request) = self.admit()?;
        if let Some(listing) = listing {
            store.transact_guarded(request, writes, listing, deadline).await.map_err(|(_, error)| error)?;
        } else if writes.len() == 1 {
            // A single write whose condition does not hold is refused without a place in the log.
            store.write(request, writes.remove(0), deadline).await?;
        } else {
            store.transact(request, writes, deadline).await.map_err(|(_, error)| error)?;
        }
        Ok(())
    }

    /// Deletes all of the keys or none, and returns how many existed.
    pub(super) async fn delete(&mut self, keys: &[Key]) -> Result<usize, Error> {
        let deadline = self.deadline;
        let writes = keys.iter().map(|key| Write::Delete { key: key.clone(), condition: Condition::Always }).collect();
        let (store, request) = self.admit()?;
        let done = store.transact(request, writes, deadline).await.map_err(|(_, error)| error)?;
        Ok(done.writes.iter().filter(|write| write.changed).count())
    }

    /// As [`Store::flush`].
    pub(super) async fn flush(&mut self) -> Result<bool, Error> {
        let deadline = self.deadline;
        let (store, request) = self.admit()?;
        Ok(store.flush(request, deadline).await?)
    }

    /// Does each write on its own, in order. Returns the results of the first writes: see [`Store::write_alone`].
    ///
    /// # Errors
    /// What happened to all of them.
    pub(super) async fn write_each(
        &mut self,
        writes: &[Write],
    ) -> Result<Vec<Result<WriteOutcome, service::Error>>, Error> {
        let deadline = self.deadline;
        let (store, request) = self.admit()?;
        Ok(store.write_alone(request, writes, deadline).await?)
    }

    /// Every write goes into the log in this order: take the store, check the caller again, write. See
    /// `http/handlers/write.rs`.
    fn admit(&mut self) -> Result<(Store<'_>, Request<'_>), Error> {
        let service = self.service;
        let store = service.store(self.keyspace)?;
        let control_index = service.control_index();
        self.service.callers.renew(self.caller)?;
        let caller = &self.caller.caller;
        Ok((store, Request { caller, control_index, once: None, asks_if_made: false, follows_redirects: false }))
    }
}
