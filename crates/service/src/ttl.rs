//! Reads of keys that have a TTL, the stores' clocks, and waiting for a feature level.

use std::time::Duration;

use node::timing::POLL_INTERVAL;
use state::{
    bounds::EXPIRE_KEYS_MAX,
    command::{Command, Expire},
    ids::{ScopeId, Slot, Store},
    kv::{Key, Page},
    query::Stored,
};
use tokio::time::{Instant, sleep};

use super::{AnyReader, Consistency, Error, Service};

/// Identifies the key that a read looked up.
pub struct Location<'a> {
    /// The store.
    pub store: Store,
    /// The tenant.
    pub scope: ScopeId,
    /// The key.
    pub key: &'a Key,
}

impl Service {
    /// Returns an entry that has an expiry, with its remaining TTL in milliseconds. `found` holds the view that was
    /// read, the entry, and its expiry slot.
    ///
    /// A key expires first by the current leader's clock. The next leader's clock may be slightly behind, and the key
    /// would reappear. So the current time is committed to the log before a linearizable read reports the key as
    /// expired.
    ///
    /// # Errors
    /// [`Error::KeyNotFound`] if the key has expired.
    pub async fn unless_expired(
        &self,
        location: Location<'_>,
        consistency: Consistency,
        found: (AnyReader, Stored, Slot),
        deadline: Instant,
    ) -> Result<(Stored, Option<u64>), Error> {
        let Location { store, scope, key } = location;
        let (reader, stored, slot) = found;
        let now_ms = self.now_ms(store)?;
        if !stored.has_expired(now_ms) {
            let ttl_ms = stored.ttl_ms(now_ms);
            return Ok((stored, ttl_ms));
        }
        if consistency == Consistency::Stale || stored.has_expired(reader.time_ms()?) {
            return Err(Error::KeyNotFound);
        }
        let settled_ms = self.log_time(store, scope, slot, deadline).await?;
        let reader = self.reader(store, scope, consistency, deadline).await?;
        let time_ms = reader.time_ms()?.max(settled_ms);
        let stored = reader.get(scope, key)?.filter(|stored| !stored.has_expired(time_ms));
        let stored = stored.ok_or(Error::KeyNotFound)?;
        let ttl_ms = stored.ttl_ms(time_ms);
        Ok((stored, ttl_ms))
    }

    /// The current time of the store's Raft group, in milliseconds. Keys expire by this clock.
    pub fn now_ms(&self, store: Store) -> Result<u64, Error> {
        self.ms_at(store, self.env.boottime())
    }

    /// As [`Service::now_ms`], for a caller that has just read the boot clock.
    pub fn ms_at(&self, store: Store, boottime: Duration) -> Result<u64, Error> {
        match store {
            Store::Values => Ok(self.values().ms_at(boottime)),
            Store::Cache => Ok(self.cache.load().as_ref().ok_or(Error::NoLeader)?.group.ms_at(boottime)),
        }
    }

    /// The offset that converts the store's time to Unix time by this node's wall clock, in milliseconds. It is valid
    /// only after a linearizable read.
    pub fn unix_offset_ms(&self, store: Store) -> Result<i64, Error> {
        match store {
            Store::Values => Ok(self.values().unix_offset_ms()),
            Store::Cache => Ok(self.cache().ok_or(Error::NoLeader)?.group.unix_offset_ms()),
        }
    }

    /// Commits the current time to the log, and deletes a batch of expired keys in one expiry slot of a scope. If the disks are
    /// full, it [settles](consensus::Group::settle_time) the time instead and returns it. Otherwise it returns 0.
    pub async fn log_time(&self, store: Store, scope: ScopeId, slot: Slot, deadline: Instant) -> Result<u64, Error> {
        let command = Command::Expire(Expire { scope, slot, keys_max: EXPIRE_KEYS_MAX });
        let done = match store {
            Store::Values => self.values().submit(command, deadline).await,
            Store::Cache => self.cache().ok_or(Error::NoLeader)?.group.submit(command, deadline).await,
        };
        match done {
            Ok(_) => Ok(0),
            Err(consensus::Error::DiskFull) => self.settle_time(deadline).await,
            Err(error) => Err(self.error_of_own_command(store, error)),
        }
    }

    /// A view for a page of keys, and a time by which the page hides keys although that time is not logged, or 0. As in
    /// [`Service::unless_expired`], the current time is committed first if a key with the page's prefix has expired.
    pub async fn listing_reader(
        &self,
        (store, scope): (Store, ScopeId),
        page: &Page,
        consistency: Consistency,
        deadline: Instant,
    ) -> Result<(AnyReader, u64), Error> {
        let (reader, now_ms) = (self.reader(store, scope, consistency, deadline).await?, self.now_ms(store)?);
        let is_listed = |key: &Key| key.space() == page.space() && key.as_bytes().starts_with(page.prefix());
        if consistency == Consistency::Stale || reader.count_expired(scope, now_ms, is_listed)? == Some(0) {
            return Ok((reader, 0));
        }
        drop(reader);
        let settled_ms = Box::pin(self.log_time(store, scope, Slot::of(now_ms), deadline)).await?;
        Ok((self.reader(store, scope, consistency, deadline).await?, settled_ms))
    }

    async fn settle_time(&self, deadline: Instant) -> Result<u64, Error> {
        Ok(Box::pin(self.values().settle_time(deadline)).await?)
    }

    /// No write of the client has been submitted, so a retry is safe: this never reports an unknown outcome.
    pub(super) fn error_of_own_command(&self, store: Store, error: consensus::Error) -> Error {
        match error {
            consensus::Error::OutcomeUnknown if self.has_quorum(store) => Error::Overloaded,
            consensus::Error::OutcomeUnknown => Error::NoQuorum,
            error => error.into(),
        }
    }

    /// Waits until the cluster has reached a feature level.
    ///
    /// # Errors
    /// [`Error::UpgradeUnfinished`] if a node may not support the level; [`Error::NoLeader`] at the deadline.
    pub async fn await_level(&self, level: u32, deadline: Instant) -> Result<(), Error> {
        let peer_service = self.peer_service();
        while peer_service.level() < level {
            // If no node lags, the level is about to rise, as after a start or an upgrade. Wait for that.
            peer_service.find_laggard(level).await.map_err(Error::UpgradeUnfinished)?;
            if Instant::now() >= deadline {
                return Err(Error::NoLeader);
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }
}
