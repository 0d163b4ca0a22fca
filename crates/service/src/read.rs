//! Reads: one consistent view of one store, whichever engine holds it.

use std::time::Duration;

use fair::Pace;
use state::{
    api_keys::Entity, collection::RowSource, command::KeyRef, ids::ScopeId, kv::Page, query::Usage, space::Space,
};
use storage::View;

use super::{Error, Instant, Key, Reader, Service, Store, Stored};
use state::Fault;

type DiskView = <storage::disk::DiskEngine as storage::Engine>::View;
type MemoryView = <storage::memory::MemoryEngine as storage::Engine>::View;

/// The consistency level of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Consistency {
    /// A state with all writes that were acknowledged before the read began.
    Linearizable,
    /// The state that this node has applied.
    Stale,
}

/// A reader of either store.
#[derive(Clone)]
pub enum AnyReader {
    /// A reader of the Value Store.
    Values(Reader<DiskView>),
    /// A reader of the Cache.
    Cache(Reader<MemoryView>),
}

impl AnyReader {
    pub(crate) fn store(&self) -> Store {
        if matches!(self, Self::Values(_)) { Store::Values } else { Store::Cache }
    }

    /// The key's entry. It may have expired: the caller must check that.
    pub fn get(&self, scope: ScopeId, key: &Key) -> Result<Option<Stored>, Error> {
        match self {
            Self::Values(reader) => Ok(reader.get(scope, key)?),
            Self::Cache(reader) => Ok(reader.get(scope, key)?),
        }
    }

    /// See [`Reader::flushed_keys`].
    pub(crate) fn flushed_keys(&self, scope: ScopeId) -> Result<u64, Error> {
        match self {
            Self::Values(reader) => Ok(reader.flushed_keys(scope)?),
            Self::Cache(reader) => Ok(reader.flushed_keys(scope)?),
        }
    }

    pub(crate) fn feature_level(&self) -> Result<u32, Error> {
        match self {
            Self::Values(reader) => Ok(reader.applied()?.feature_level),
            Self::Cache(reader) => Ok(reader.applied()?.feature_level),
        }
    }

    /// The rows from which the members of collections are read.
    pub fn rows(&self) -> &dyn RowSource {
        match self {
            Self::Values(reader) => reader,
            Self::Cache(reader) => reader,
        }
    }

    /// The scope's usage.
    pub fn usage(&self, scope: ScopeId) -> Result<Usage, Error> {
        match self {
            Self::Values(reader) => Ok(reader.usage(scope)?),
            Self::Cache(reader) => Ok(reader.usage(scope)?),
        }
    }

    /// As [`Reader::usage_in`].
    pub fn usage_in(&self, scope: ScopeId, space: Space) -> Result<Usage, Error> {
        match self {
            Self::Values(reader) => Ok(reader.usage_in(scope, space)?),
            Self::Cache(reader) => Ok(reader.usage_in(scope, space)?),
        }
    }

    /// The last time that was committed to the log as of this view, in milliseconds. It lags the group's current time.
    pub fn time_ms(&self) -> Result<u64, Error> {
        let applied = match self {
            Self::Values(reader) => reader.applied()?,
            Self::Cache(reader) => reader.applied()?,
        };
        Ok(applied.time_unix_ms)
    }

    /// Calls `visit` with each key of the page, in order, until it returns false. Expired keys that have not been
    /// removed yet are included. Blocks while the disk reads.
    pub fn visit_keys(&self, scope: ScopeId, page: &Page, visit: impl FnMut(&[u8]) -> bool) -> Result<(), Error> {
        match self {
            Self::Values(reader) => visit_keys(reader, scope, page, visit),
            Self::Cache(reader) => visit_keys(reader, scope, page, visit),
        }
    }

    /// As [`AnyReader::visit_keys`], without the keys that have expired at `now_ms`. They count against the page's limit.
    pub fn visit_live_keys(
        &self,
        scope: ScopeId,
        page: &Page,
        now_ms: u64,
        mut visit: impl FnMut(&[u8]) -> bool,
    ) -> Result<(), Error> {
        let has_expired_rows = match self {
            Self::Values(reader) => reader.has_expired_rows(scope, now_ms)?,
            Self::Cache(reader) => reader.has_expired_rows(scope, now_ms)?,
        };
        // Keys alone are read faster than their rows.
        if !has_expired_rows {
            return self.visit_keys(scope, page, visit);
        }
        self.visit_entries(scope, page, |key, stored| Ok(stored.has_expired(now_ms) || visit(key)))
    }

    /// As [`Reader::count_expired`].
    pub(crate) fn count_expired(
        &self,
        scope: ScopeId,
        now_ms: u64,
        counts: impl Fn(&Key) -> bool,
    ) -> Result<Option<u64>, Error> {
        const DUE_KEYS_MAX: usize = 4_096;
        match self {
            Self::Values(reader) => Ok(reader.count_expired(scope, now_ms, DUE_KEYS_MAX, counts)?),
            Self::Cache(reader) => Ok(reader.count_expired(scope, now_ms, DUE_KEYS_MAX, counts)?),
        }
    }

    /// As [`Reader::load_value`].
    pub fn load_value(&self, scope: ScopeId, stored: Stored) -> Result<Stored, Error> {
        match self {
            Self::Values(reader) => Ok(reader.load_value(scope, stored)?),
            Self::Cache(reader) => Ok(reader.load_value(scope, stored)?),
        }
    }

    /// As [`Reader::visit_entries`]. Blocks while the disk reads.
    pub fn visit_entries<E: From<Fault>>(
        &self,
        scope: ScopeId,
        page: &Page,
        mut visit: impl FnMut(&[u8], Stored) -> Result<bool, E>,
    ) -> Result<(), E> {
        let mut pace = Pace::default();
        let visit = |key: &[u8], stored: Stored| {
            pace.count(
                key.len() + if stored.is_long() { stored.content_bytes() as usize } else { stored.value().len() },
            );
            visit(key, stored)
        };
        match self {
            Self::Values(reader) => reader.visit_entries(scope, page, visit),
            Self::Cache(reader) => reader.visit_entries(scope, page, visit),
        }
    }
}

fn visit_keys<V: View>(
    reader: &Reader<V>,
    scope: ScopeId,
    page: &Page,
    mut visit: impl FnMut(&[u8]) -> bool,
) -> Result<(), Error> {
    let mut pace = Pace::default();
    for key in reader.keys(scope, page) {
        let key = key?;
        pace.count(key.as_bytes().len());
        if !visit(key.as_bytes()) {
            break;
        }
    }
    Ok(())
}

impl Service {
    /// A consistent view of a store. A linearizable read waits at most until `deadline`, and not at all on a node that has
    /// lost touch with the store. The view is valid only for `scope`, and waits for no long write of another.
    pub async fn reader(
        &self,
        store: Store,
        scope: ScopeId,
        consistency: Consistency,
        deadline: Instant,
    ) -> Result<AnyReader, Error> {
        if consistency == Consistency::Linearizable {
            let is_disk_full = || store == Store::Values && self.values().is_disk_full();
            self.check_may_wait(store)
                .map_err(|error| if is_disk_full() { consensus::Error::DiskFull.into() } else { error })?;
        }
        match (store, consistency) {
            (Store::Values, Consistency::Linearizable) => {
                Ok(AnyReader::Values(self.values().read_scope(Some(scope), deadline).await?))
            }
            (Store::Values, Consistency::Stale) => {
                self.callers.check_lease()?;
                Ok(AnyReader::Values(self.values().local()))
            }
            (Store::Cache, consistency) => {
                let cache = self.cache().ok_or(Error::NoLeader)?;
                let reader = match consistency {
                    Consistency::Linearizable => cache.group.read_scope(Some(scope), deadline).await?,
                    Consistency::Stale => {
                        self.callers.check_lease()?;
                        cache.group.local()
                    }
                };
                Ok(AnyReader::Cache(reader))
            }
        }
    }

    /// A reader of this node's replica, which may be stale. `None` for the Cache while no generation is running.
    pub fn local_reader(&self, store: Store) -> Option<AnyReader> {
        match store {
            Store::Values => Some(AnyReader::Values(self.values().local())),
            Store::Cache => self.cache().map(|cache| AnyReader::Cache(cache.group.local())),
        }
    }

    /// An upper bound on the age of this node's replica, for a stale read.
    pub fn staleness(&self, store: Store) -> Result<Duration, Error> {
        let staleness = match store {
            Store::Values => self.values().staleness(),
            Store::Cache => self.cache().and_then(|cache| cache.group.staleness()),
        };
        staleness.ok_or(Error::NoLeader)
    }

    /// The API key that `which` names.
    pub async fn entity(&self, which: &KeyRef, deadline: Instant) -> Result<Entity, Error> {
        self.values().read_scope(Some(ScopeId::NOBODY), deadline).await?.entity(which)?.ok_or(Error::ApiKeyNotFound)
    }

    /// Linearizable readers of both stores.
    pub async fn both(&self, scope: Option<ScopeId>, deadline: Instant) -> Result<BothStores, Error> {
        let cache = self.cache().ok_or(Error::NoLeader)?;
        let values = self.values().read_scope(scope, deadline).await?;
        let cache = cache.group.read_scope(scope, deadline).await?;
        Ok(BothStores { values, cache })
    }
}

/// Readers of both stores, for an API key's limits and usage.
pub struct BothStores {
    /// The Value Store, which has the API keys.
    pub values: Reader<DiskView>,
    cache: Reader<MemoryView>,
}

impl BothStores {
    /// Bytes that the scope uses in the Value Store and in the Cache.
    pub fn usage(&self, scope: ScopeId) -> Result<api::response::Usage, Error> {
        Ok(api::response::Usage {
            bytes_on_disk: self.values.usage(scope)?.bytes,
            bytes_in_memory: self.cache.usage(scope)?.bytes,
        })
    }
}
