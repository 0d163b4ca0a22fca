//! What a reader is told of a key that expires, and what the cluster must know before any key does.

use futures_util::future::BoxFuture;
use node::timing::POLL_INTERVAL;
use state::{
    bounds::EXPIRE_KEYS_MAX,
    command::{Command, Expire},
    ids::{Keyspace, ScopeId, Slot},
    kv::Key,
    query::Stored,
};
use tokio::time::{Instant, sleep};

use super::{AnyReader, Consistency, Error, Service};

/// Where a key was looked for.
pub struct Place<'a> {
    /// The store.
    pub keyspace: Keyspace,
    /// The tenant.
    pub scope: ScopeId,
    /// The key.
    pub key: &'a Key,
}

impl Service {
    /// What was found under a key that expires in `slot`, with how long it has left in milliseconds, unless its time has
    /// passed.
    ///
    /// The time passes on the leader first. Another leader may be a little behind, and would show the key again. So the log
    /// learns of the time before anybody is told that the key has expired.
    pub fn unless_expired<'a>(
        &'a self,
        place: Place<'a>,
        consistency: Consistency,
        found: (AnyReader, Stored, Slot),
        deadline: Instant,
    ) -> BoxFuture<'a, Result<(Stored, Option<u64>), Error>> {
        Box::pin(self.check_expiry(place, consistency, found, deadline))
    }

    async fn check_expiry(
        &self,
        place: Place<'_>,
        consistency: Consistency,
        found: (AnyReader, Stored, Slot),
        deadline: Instant,
    ) -> Result<(Stored, Option<u64>), Error> {
        let Place { keyspace, scope, key } = place;
        let (reader, stored, slot) = found;
        let now_ms = self.now_ms(keyspace)?;
        if !stored.has_expired(now_ms) {
            let ttl_ms = stored.ttl_ms(now_ms);
            return Ok((stored, ttl_ms));
        }
        if consistency == Consistency::Stale || stored.has_expired(reader.time_ms()?) {
            return Err(Error::KeyNotFound);
        }
        self.log_time(keyspace, scope, slot, deadline).await?;
        let reader = self.reader(keyspace, consistency, deadline).await?;
        let time_ms = reader.time_ms()?;
        let stored = reader.get(scope, key)?.filter(|stored| !stored.has_expired(time_ms));
        let stored = stored.ok_or(Error::KeyNotFound)?;
        let ttl_ms = stored.ttl_ms(time_ms);
        Ok((stored, ttl_ms))
    }

    /// What time it is for a store's group, in milliseconds.
    pub fn now_ms(&self, keyspace: Keyspace) -> Result<u64, Error> {
        match keyspace {
            Keyspace::Values => Ok(self.values().now_ms()),
            Keyspace::Cache => Ok(self.cache().ok_or(Error::NoLeader)?.group.now_ms()),
        }
    }

    /// What to add to a store's time to get the time of day on this node, in milliseconds. Valid after a linearizable read.
    pub fn unix_offset_ms(&self, keyspace: Keyspace) -> Result<i64, Error> {
        match keyspace {
            Keyspace::Values => Ok(self.values().unix_offset_ms()),
            Keyspace::Cache => Ok(self.cache().ok_or(Error::NoLeader)?.group.unix_offset_ms()),
        }
    }

    /// Lets the log know how late it is, and removes what has expired in a slot of a scope.
    pub async fn log_time(
        &self,
        keyspace: Keyspace,
        scope: ScopeId,
        slot: Slot,
        deadline: Instant,
    ) -> Result<(), Error> {
        let command = Command::Expire(Expire { scope, slot, keys_max: EXPIRE_KEYS_MAX });
        let done = match keyspace {
            Keyspace::Values => self.values().submit(command, deadline).await,
            Keyspace::Cache => self.cache().ok_or(Error::NoLeader)?.group.submit(command, deadline).await,
        };
        match done {
            Ok(_) => Ok(()),
            // It is a read that waits for this: nothing of it was done.
            Err(consensus::Error::OutcomeUnknown) => Err(Error::NoQuorum),
            Err(error) => Err(error.into()),
        }
    }

    /// Returns when every node knows what came with a feature level.
    ///
    /// # Errors
    /// [`Error::UpgradeUnfinished`] when one does not.
    pub async fn await_level(&self, level: u32, deadline: Instant) -> Result<(), Error> {
        let peer_service = self.peer_service();
        while !peer_service.has_level(level) {
            // Who has just started, or was just upgraded, waits for a moment.
            peer_service.find_laggard(level).await.map_err(Error::UpgradeUnfinished)?;
            if Instant::now() >= deadline {
                return Err(Error::NoLeader);
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }
}
