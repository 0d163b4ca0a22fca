//! One consistent view of each store, which the commands that follow each other read.

use state::{
    Fault,
    ids::{Keyspace, ScopeId, Slot},
    kv::{Invalid, Key, Page},
    listing::{Listed, Listing},
    query::Stored,
};
use tokio::time::Instant;

use super::errors::Error;
use crate::service::{self, AnyReader, Consistency, Service};

/// A page of keys ends early when it has read this many bytes. A key's expiry is stored with its value, so the value is read too.
const PAGE_BYTES_MAX: usize = 4 << 20;

/// Why a command's function cannot go on.
#[derive(Debug)]
pub(super) enum Stop {
    /// The command is answered with this.
    Error(Error),
    /// It needs a view of this store first.
    NeedsView(Keyspace),
    /// It has come upon a key whose time has passed, and the log does not know yet how late it is.
    HasExpired(Keyspace, Slot),
}

impl From<Error> for Stop {
    fn from(error: Error) -> Self {
        Self::Error(error)
    }
}

impl From<service::Error> for Stop {
    fn from(error: service::Error) -> Self {
        Self::Error(error.into())
    }
}

impl From<Fault> for Stop {
    fn from(fault: Fault) -> Self {
        Self::Error(fault.into())
    }
}

impl From<Invalid> for Stop {
    fn from(error: Invalid) -> Self {
        Self::Error(error.into())
    }
}

/// A view of one store.
struct View {
    reader: AnyReader,
    /// What time it is for its keys.
    now_ms: u64,
}

/// Keys in order, and the one behind which the next page begins, unless this was the last.
pub(super) type KeyPage = (Vec<Vec<u8>>, Option<Vec<u8>>);

/// At most one view of each store.
#[derive(Default)]
pub(super) struct Views {
    values: Option<View>,
    cache: Option<View>,
}

impl Views {
    /// Takes a view that holds everything acknowledged before.
    pub(super) async fn take(&mut self, service: &Service, keyspace: Keyspace, deadline: Instant) -> Result<(), Error> {
        let reader = service.reader(keyspace, Consistency::Linearizable, deadline).await?;
        let now_ms = service.now_ms(keyspace)?;
        *self.of(keyspace) = Some(View { reader, now_ms });
        Ok(())
    }

    /// Takes a new view after a key has expired.
    ///
    /// The time passes on the leader first. Another leader may be a little behind, and would show the key again. So the
    /// log learns of the time before anybody is told that the key has expired.
    pub(super) async fn pass_time(
        &mut self,
        service: &Service,
        (keyspace, scope, slot): (Keyspace, ScopeId, Slot),
        deadline: Instant,
    ) -> Result<(), Error> {
        service.log_time(keyspace, scope, slot, deadline).await?;
        let reader = service.reader(keyspace, Consistency::Linearizable, deadline).await?;
        let now_ms = reader.time_ms()?;
        *self.of(keyspace) = Some(View { reader, now_ms });
        Ok(())
    }

    /// Forgets the views: what comes next must see more.
    pub(super) fn clear(&mut self) {
        *self = Self::default();
    }

    fn of(&mut self, keyspace: Keyspace) -> &mut Option<View> {
        match keyspace {
            Keyspace::Values => &mut self.values,
            Keyspace::Cache => &mut self.cache,
        }
    }

    fn view(&self, keyspace: Keyspace) -> Result<&View, Stop> {
        let view = match keyspace {
            Keyspace::Values => &self.values,
            Keyspace::Cache => &self.cache,
        };
        view.as_ref().ok_or(Stop::NeedsView(keyspace))
    }

    /// What time it is in the store, in milliseconds.
    pub(super) fn now_ms(&self, keyspace: Keyspace) -> Result<u64, Stop> {
        Ok(self.view(keyspace)?.now_ms)
    }

    /// What is at the key, unless its time has passed.
    pub(super) fn get(&self, keyspace: Keyspace, scope: ScopeId, key: &Key) -> Result<Option<Stored>, Stop> {
        let View { reader, now_ms } = self.view(keyspace)?;
        let Some(stored) = reader.get(scope, key)? else { return Ok(None) };
        match stored.slot() {
            Some(slot) if stored.has_expired(*now_ms) => {
                if stored.has_expired(reader.time_ms()?) {
                    Ok(None)
                } else {
                    Err(Stop::HasExpired(keyspace, slot))
                }
            }
            _ => Ok(Some(stored)),
        }
    }

    /// How many keys the scope has. Some that have just expired may be among them, as in Redis.
    pub(super) fn count(&self, keyspace: Keyspace, scope: ScopeId) -> Result<u64, Stop> {
        let usage = match &self.view(keyspace)?.reader {
            AnyReader::Values(reader) => reader.usage(scope)?,
            AnyReader::Cache(reader) => reader.usage(scope)?,
        };
        Ok(usage.keys)
    }

    /// What holds as long as the same keys would be listed.
    pub(super) fn listing(&self, keyspace: Keyspace, scope: ScopeId, listed: Listed) -> Result<Listing, Stop> {
        let View { reader, now_ms } = self.view(keyspace)?;
        Ok(match reader {
            AnyReader::Values(reader) => reader.listing(scope, listed, *now_ms)?,
            AnyReader::Cache(reader) => reader.listing(scope, listed, *now_ms)?,
        })
    }

    /// The keys of a page that have not expired, and the last one that was looked at if there may be more.
    pub(super) fn keys(&self, keyspace: Keyspace, scope: ScopeId, page: &Page) -> Result<KeyPage, Stop> {
        let View { reader, now_ms } = self.view(keyspace)?;
        let (mut keys, mut count, mut bytes, mut last) = (Vec::new(), 0, 0, None);
        reader.visit_entries(scope, page, |key, stored| {
            count += 1;
            bytes += key.len() + stored.value().len();
            if count == page.limit() || bytes >= PAGE_BYTES_MAX {
                last = Some(key.to_vec());
            }
            if !stored.has_expired(*now_ms) {
                keys.push(key.to_vec());
            }
            Ok::<_, Error>(last.is_none())
        })?;
        Ok((keys, last))
    }
}
