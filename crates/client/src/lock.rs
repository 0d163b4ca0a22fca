//! A distributed lock: an expiring key in the Value Store that its holder keeps renewing.

mod waiter;

use std::time::Duration;

use tokio::sync::watch;
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use self::waiter::Waiter;
use crate::error::Error;
use crate::options::WriteOptions;
use crate::store::{Store, Values};

/// The number of renewals within one time to live.
const RENEWALS: u32 = 3;

/// A lock that is held. It renews itself until it is released or dropped. A dropped lock expires after its time to live.
///
/// A holder can lose the lock unnoticed, for example while its process is paused. So give a write that must not arrive
/// late a condition of its own, such as a batch's check of the revision of the lock's key. The lock cannot guarantee
/// that it is still held when a request reaches another system.
#[derive(Debug)]
pub struct Lock {
    store: Store<Values>,
    key: String,
    token: String,
    /// The earliest time at which the key can expire.
    until: watch::Receiver<Instant>,
    renewing: AbortHandle,
}

impl Store<Values> {
    /// Takes the lock `key` if nobody holds it. If the holder dies, the lock expires after `ttl`.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn lock(&self, key: &str, ttl: Duration) -> Result<Option<Lock>, Error> {
        let token = self.client().new_name();
        let begun = Instant::now();
        let taken = match self.setnx_with(key, token.as_str(), WriteOptions::new().ttl(ttl)).await {
            Ok(answer) => answer.value,
            // The token is unique, so the key's value shows whether the write has been applied. If it is applied later,
            // nobody renews the key, and it expires.
            Err(Error::OutcomeUnknown { .. }) => self.get(key).await?.value.as_deref() == Some(&token),
            Err(error) => return Err(error),
        };
        if !taken {
            return Ok(None);
        }
        let (held, until) = watch::channel(begun + ttl);
        let renewing = tokio::spawn(renew(self.clone(), key.to_owned(), token.clone(), ttl, held)).abort_handle();
        Ok(Some(Lock { store: self.clone(), key: key.to_owned(), token, until, renewing }))
    }

    /// Takes the lock `key` as soon as nobody holds it; `None` after `wait_max`.
    ///
    /// It waits for the lock's release or expiry on a [watch](Store::watch). If the nodes refuse the watch, as an earlier
    /// release does, or because the API key has its `watches_max` streams, it polls.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn wait_for_lock(&self, key: &str, ttl: Duration, wait_max: Duration) -> Result<Option<Lock>, Error> {
        let begun = Instant::now();
        let mut waiter = Waiter::new(self, key);
        loop {
            if let Some(lock) = self.lock(key, ttl).await? {
                return Ok(Some(lock));
            }
            let left = wait_max.saturating_sub(begun.elapsed());
            if left.is_zero() {
                return Ok(None);
            }
            // When the time is up, the lock gets one last try.
            let _ = timeout(left, waiter.wait()).await;
        }
    }
}

impl Lock {
    /// Whether the lock is certainly still held.
    #[must_use]
    pub fn is_held(&self) -> bool {
        Instant::now() < *self.until.borrow()
    }

    /// Waits until the lock is lost, or may have expired.
    pub async fn lost(&self) {
        self.ends_within(Duration::ZERO).await;
    }

    /// Waits until the lock is lost, or may expire within `margin` because its renewals fail. That leaves the holder time to
    /// stop its work. The lock is renewed after a third of its time to live, so choose a margin well below that.
    pub async fn ends_within(&self, margin: Duration) {
        let mut until = self.until.clone();
        loop {
            let end = until.borrow_and_update().checked_sub(margin).unwrap_or_else(Instant::now);
            tokio::select! {
                () = sleep_until(end) => return,
                changed = until.changed() => {
                    if changed.is_err() {
                        // The renewal task has ended, so the lock lasts until its current expiry.
                        sleep_until(end).await;
                        return;
                    }
                }
            }
        }
    }

    /// Releases the lock. Returns `false` if it was already lost.
    ///
    /// # Errors
    /// See [`Error`]. The lock then ends with its time to live.
    pub async fn release(self) -> Result<bool, Error> {
        self.renewing.abort();
        let is_mine = WriteOptions::new().if_value(self.token.as_str());
        Ok(self.store.delete_with(&self.key, is_mine).await?.value)
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        self.renewing.abort();
    }
}

/// Renews the lock until it is lost.
async fn renew(store: Store<Values>, key: String, token: String, ttl: Duration, until: watch::Sender<Instant>) {
    let mut pause = ttl / RENEWALS;
    loop {
        sleep(pause).await;
        let begun = Instant::now();
        let is_mine = WriteOptions::new().if_value(token.as_str());
        match store.touch(&key, Some(ttl), is_mine).await {
            Ok(answer) if answer.value => {
                until.send_replace(begun + ttl);
                pause = ttl / RENEWALS;
            }
            Ok(_) => {
                until.send_replace(begun);
                return;
            }
            // Keep trying until the lock may have expired.
            Err(_) if Instant::now() < *until.borrow() => pause = ttl / (8 * RENEWALS),
            Err(_) => return,
        }
    }
}
