//! One consistent view of each store, shared by consecutive commands.
//!
//! The two views are taken at different moments, and a later read must not show an older state than an earlier one:
//!
//! 1. Only the newer view outlasts a command.
//! 2. A transaction may read the older view and then the newer one.
//! 3. A transaction that then returns to the older view runs again on [aligned](Views::align) views, which show one moment.

use service::{AnyReader, Consistency, Service};
use state::{
    Fault,
    collection::Source,
    ids::{Keyspace, ScopeId, Slot},
    kv::{Invalid, Key, Page},
    listing::{Budget, Listed, Listing},
    query::{Stored, Usage},
};
use tokio::time::Instant;

use super::{errors::Error, store::Seen};

/// A page of keys ends early when it has read this many bytes. A key's expiry is stored with its value, so the value is read too.
const PAGE_BYTES_MAX: usize = 4 << 20;

/// Why a command's function was aborted. Except after an error, the command runs again once it has what it needs.
#[derive(Debug)]
pub(super) enum Abort {
    /// The command fails with this error.
    Error(Error),
    /// It needs a view of this store first.
    NeedsView(Keyspace),
    /// It needs both views to show one moment. The next try relies on this store being unchanged for that moment.
    NeedsAlignment(Keyspace),
    /// It has read a key that has expired by the leader's clock, but not yet by the time in the log.
    HasExpired(Keyspace, Slot),
    /// It cannot commit together with earlier transactions.
    NeedsOwnTurn,
    /// It writes to another store than its turn does.
    OtherStore,
    /// It deletes many keys or uses many members, and its connection does not wait long enough for that.
    NeedsTime,
}

impl From<Error> for Abort {
    fn from(error: Error) -> Self {
        Self::Error(error)
    }
}

impl From<service::Error> for Abort {
    fn from(error: service::Error) -> Self {
        Self::Error(error.into())
    }
}

impl From<Fault> for Abort {
    fn from(fault: Fault) -> Self {
        Self::Error(fault.into())
    }
}

impl From<Invalid> for Abort {
    fn from(error: Invalid) -> Self {
        Self::Error(error.into())
    }
}

/// A view of one store.
struct View {
    reader: AnyReader,
    /// The store's time for this view, in milliseconds. Expiries are compared with it.
    now_ms: u64,
}

/// Keys in order, and the key after which the next page begins, if there is a next page.
pub(super) type KeyPage = (Vec<Vec<u8>>, Option<Vec<u8>>);

/// At most one view of each store.
#[derive(Default)]
pub(super) struct Views {
    values: Option<View>,
    cache: Option<View>,
    /// Which view was taken first, while there are two.
    older: Option<Keyspace>,
    /// Set while the views are aligned: an earlier reader of the newer view's store, taken before the older view.
    witness: Option<AnyReader>,
}

impl Views {
    /// Takes the views that an aborted command needs for its next try. If an error aborted it, returns that error.
    pub(super) async fn provide(
        &mut self,
        service: &Service,
        scope: ScopeId,
        need: Abort,
        deadline: Instant,
    ) -> Result<(), Error> {
        match need {
            Abort::Error(error) => Err(error),
            Abort::NeedsView(keyspace) => self.take(service, keyspace, deadline).await,
            Abort::NeedsAlignment(_) if Instant::now() >= deadline => Err(Error::Contended),
            Abort::NeedsAlignment(keyspace) => Box::pin(self.align(service, keyspace, deadline)).await,
            Abort::HasExpired(keyspace, slot) => {
                Box::pin(self.pass_time(service, (keyspace, scope, slot), deadline)).await
            }
            Abort::NeedsOwnTurn | Abort::OtherStore | Abort::NeedsTime => {
                Err(service::Error::Internal(format!("no view helps a command that was aborted with {need:?}")).into())
            }
        }
    }

    /// Whether there is a view of this store.
    pub(super) fn has(&self, keyspace: Keyspace) -> bool {
        self.view(keyspace).is_ok()
    }

    /// Takes a linearizable view of a store: it includes all writes that were acknowledged before.
    async fn take(&mut self, service: &Service, keyspace: Keyspace, deadline: Instant) -> Result<(), Error> {
        let reader = service.reader(keyspace, Consistency::Linearizable, deadline).await?;
        let now_ms = service.now_ms(keyspace)?;
        self.insert(keyspace, View { reader, now_ms });
        Ok(())
    }

    /// Takes a view of the other store between two views of `keyspace`. A key that is the same in those two was also so in
    /// between, so both stores can be read as of the moment of the middle view.
    async fn align(&mut self, service: &Service, keyspace: Keyspace, deadline: Instant) -> Result<(), Error> {
        let witness = service.reader(keyspace, Consistency::Linearizable, deadline).await?;
        self.take(service, other(keyspace), deadline).await?;
        self.take(service, keyspace, deadline).await?;
        self.witness = Some(witness);
        Ok(())
    }

    /// Whether the views were taken by [`Views::align`].
    pub(super) fn is_aligned(&self) -> bool {
        self.witness.is_some()
    }

    /// Checks that a key, or without one the whole scope, did not change while the views were aligned.
    pub(super) fn check_alignment(&self, keyspace: Keyspace, scope: ScopeId, key: Option<&Key>) -> Result<(), Abort> {
        let Some(witness) = self.witness.as_ref().filter(|_| self.older != Some(keyspace)) else { return Ok(()) };
        let reader = &self.view(keyspace)?.reader;
        let is_unchanged = match key {
            Some(key) => Seen::of(witness.get(scope, key)?.as_ref()) == Seen::of(reader.get(scope, key)?.as_ref()),
            None => witness.usage(scope)? == reader.usage(scope)?,
        };
        // Align on the other store in the next try, since it may be written less often.
        if is_unchanged { Ok(()) } else { Err(Abort::NeedsAlignment(other(keyspace))) }
    }

    /// Takes a new view after a key has expired.
    ///
    /// The current time is committed first: see [`Service::unless_expired`].
    async fn pass_time(
        &mut self,
        service: &Service,
        (keyspace, scope, slot): (Keyspace, ScopeId, Slot),
        deadline: Instant,
    ) -> Result<(), Error> {
        service.log_time(keyspace, scope, slot, deadline).await?;
        let reader = service.reader(keyspace, Consistency::Linearizable, deadline).await?;
        let now_ms = reader.time_ms()?;
        self.insert(keyspace, View { reader, now_ms });
        Ok(())
    }

    /// Drops the views, so that the next command reads a newer state.
    pub(super) fn clear(&mut self) {
        *self = Self::default();
    }

    /// The store whose view was taken first, if there are two views.
    pub(super) fn older(&self) -> Option<Keyspace> {
        self.older
    }

    /// Forgets the older of two views.
    pub(super) fn keep_newer(&mut self) {
        if let Some(older) = self.older.take() {
            *self.of(older) = None;
            self.witness = None;
        }
    }

    fn insert(&mut self, keyspace: Keyspace, view: View) {
        *self.of(keyspace) = Some(view);
        self.older = self.of(other(keyspace)).is_some().then_some(other(keyspace));
        self.witness = None;
    }

    fn of(&mut self, keyspace: Keyspace) -> &mut Option<View> {
        match keyspace {
            Keyspace::Values => &mut self.values,
            Keyspace::Cache => &mut self.cache,
        }
    }

    fn view(&self, keyspace: Keyspace) -> Result<&View, Abort> {
        let view = match keyspace {
            Keyspace::Values => &self.values,
            Keyspace::Cache => &self.cache,
        };
        view.as_ref().ok_or(Abort::NeedsView(keyspace))
    }

    /// The store's time, in milliseconds.
    pub(super) fn now_ms(&self, keyspace: Keyspace) -> Result<u64, Abort> {
        Ok(self.view(keyspace)?.now_ms)
    }

    /// The key's entry. Returns `None` if the key is absent, or has expired by the time in the log. If it has expired
    /// only by the leader's clock, this aborts with `Abort::HasExpired`. The current time is then committed and the
    /// command runs again, so that the key cannot reappear under a leader with a slower clock.
    pub(super) fn get(&self, keyspace: Keyspace, scope: ScopeId, key: &Key) -> Result<Option<Stored>, Abort> {
        let View { reader, now_ms } = self.view(keyspace)?;
        let Some(stored) = reader.get(scope, key)? else { return Ok(None) };
        match stored.slot() {
            Some(slot) if stored.has_expired(*now_ms) => {
                if stored.has_expired(reader.time_ms()?) {
                    Ok(None)
                } else {
                    Err(Abort::HasExpired(keyspace, slot))
                }
            }
            _ => Ok(Some(stored)),
        }
    }

    /// Where the members of the scope's collections are read.
    pub(super) fn source(&self, keyspace: Keyspace, scope: ScopeId) -> Result<Source<'_>, Abort> {
        Ok(Source { rows: self.view(keyspace)?.reader.rows(), scope })
    }

    /// The scope's usage. Keys that have just expired may still count, as in Redis.
    pub(super) fn usage(&self, keyspace: Keyspace, scope: ScopeId) -> Result<Usage, Abort> {
        Ok(self.view(keyspace)?.reader.usage(scope)?)
    }

    /// The condition that the same keys would be listed again.
    pub(super) fn listing(
        &self,
        keyspace: Keyspace,
        scope: ScopeId,
        listed: Listed,
        budget: Budget,
    ) -> Result<Listing, Abort> {
        let View { reader, now_ms } = self.view(keyspace)?;
        Ok(match reader {
            AnyReader::Values(reader) => reader.listing(scope, listed, *now_ms, budget)?,
            AnyReader::Cache(reader) => reader.listing(scope, listed, *now_ms, budget)?,
        })
    }

    /// The keys of a page that have not expired, and the last key that was scanned if there may be more. Unlike `get`,
    /// this hides a key as soon as it has expired by the view's clock, without committing that time to the log.
    pub(super) fn keys(&self, keyspace: Keyspace, scope: ScopeId, page: &Page) -> Result<KeyPage, Abort> {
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

fn other(keyspace: Keyspace) -> Keyspace {
    match keyspace {
        Keyspace::Values => Keyspace::Cache,
        Keyspace::Cache => Keyspace::Values,
    }
}
