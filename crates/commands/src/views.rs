//! One consistent view of each store, shared by consecutive commands.
//!
//! The two views are taken at different moments, and a later read must not show an older state than an earlier one:
//!
//! 1. Only the newer view outlasts a command.
//! 2. A transaction may read the older view and then the newer one.
//! 3. A transaction that then returns to the older view runs again on [aligned](Views::align) views, which show one moment.

use std::ops::Deref;

use state::{
    Fault,
    collection::{Pace, RowSource, Source},
    command::{Once, Receipt},
    ids::{ScopeId, Store},
    kv::{Key, Page},
    listing::{Budget, Listed, Listing},
    query::{Borrowed, Reader, Stored},
    space::Space,
    usage::Usage,
};
use storage::{Engine, disk::DiskEngine, memory::MemoryEngine};

use crate::{
    error::{Abort, Done},
    seen::Seen,
    work::Work,
};

/// A page of keys ends early when it has read this many bytes. A short value is in its key's row, and so is read too.
const PAGE_BYTES_MAX: usize = 4 << 20;

/// A [`Reader`] of either engine. Each method is the reader's method of that name.
#[expect(missing_docs, reason = "see the reader")]
pub trait StoreReader: RowSource + Send {
    fn visit(&self, scope: ScopeId, key: &Key, visit: &mut dyn FnMut(Borrowed<'_>)) -> Result<(), Fault>;
    fn peek(&self, scope: ScopeId, key: &Key) -> Result<Option<Stored>, Fault>;
    fn load_value(&self, scope: ScopeId, stored: Stored) -> Result<Stored, Fault>;
    fn usage(&self, scope: ScopeId) -> Result<Usage, Fault>;
    fn usage_in(&self, scope: ScopeId, space: Space) -> Result<Usage, Fault>;
    fn receipt(&self, scope: ScopeId, once: Once) -> Result<Option<Receipt>, Fault>;
    fn listing(&self, scope: ScopeId, listed: Listed, now_ms: u64, budget: Budget) -> Result<Listing, Fault>;
    fn visit_entries(&self, scope: ScopeId, page: &Page, visit: &mut Visitor<'_>) -> Result<(), Fault>;
    /// The last time that was committed to the log, in milliseconds.
    fn logged_ms(&self) -> Result<u64, Fault>;
}

type Visitor<'a> = dyn FnMut(&[u8], Stored) -> bool + 'a;

impl<V: storage::View> StoreReader for Reader<V> {
    fn visit(&self, scope: ScopeId, key: &Key, visit: &mut dyn FnMut(Borrowed<'_>)) -> Result<(), Fault> {
        Reader::visit(self, scope, key, visit)
    }

    fn peek(&self, scope: ScopeId, key: &Key) -> Result<Option<Stored>, Fault> {
        Reader::peek(self, scope, key)
    }

    fn load_value(&self, scope: ScopeId, stored: Stored) -> Result<Stored, Fault> {
        Reader::load_value(self, scope, stored)
    }

    fn usage(&self, scope: ScopeId) -> Result<Usage, Fault> {
        Reader::usage(self, scope)
    }

    fn usage_in(&self, scope: ScopeId, space: Space) -> Result<Usage, Fault> {
        Reader::usage_in(self, scope, space)
    }

    fn receipt(&self, scope: ScopeId, once: Once) -> Result<Option<Receipt>, Fault> {
        Reader::receipt(self, scope, once)
    }

    fn listing(&self, scope: ScopeId, listed: Listed, now_ms: u64, budget: Budget) -> Result<Listing, Fault> {
        Reader::listing(self, scope, listed, now_ms, budget)
    }

    fn visit_entries(&self, scope: ScopeId, page: &Page, visit: &mut Visitor<'_>) -> Result<(), Fault> {
        Reader::visit_entries(self, scope, page, |key, stored| Ok(visit(key, stored)))
    }

    fn logged_ms(&self) -> Result<u64, Fault> {
        Ok(self.applied()?.time_unix_ms)
    }
}

/// Holds a [`StoreReader`] without an allocation.
pub enum Snapshot {
    /// A reader of the disk engine.
    Disk(Reader<<DiskEngine as Engine>::View>),
    /// A reader of the memory engine.
    Memory(Reader<<MemoryEngine as Engine>::View>),
}

impl Deref for Snapshot {
    type Target = dyn StoreReader;

    #[inline]
    fn deref(&self) -> &Self::Target {
        match self {
            Self::Disk(reader) => reader,
            Self::Memory(reader) => reader,
        }
    }
}

/// A view of one store.
struct View {
    reader: Snapshot,
    /// The store's time for this view, in milliseconds. Expiries are compared with it.
    now_ms: u64,
    /// A time that counts as logged, or 0.
    settled_ms: u64,
}

impl View {
    fn logged_ms(&self) -> Result<u64, Fault> {
        Ok(self.reader.logged_ms()?.max(self.settled_ms))
    }
}

/// Keys in order, and the key after which the next page begins, if there is a next page.
pub(crate) type KeyPage = (Vec<Vec<u8>>, Option<Vec<u8>>);

/// At most one view of each store.
#[derive(Default)]
pub struct Views {
    /// The view of each store.
    views: [Option<View>; 2],
    /// Which view was taken first, while there are two.
    older: Option<Store>,
    /// Set while the views are aligned: an earlier reader of the newer view's store, taken before the older view.
    witness: Option<Box<Snapshot>>,
}

impl Views {
    /// The store that is not `store`.
    pub fn other(store: Store) -> Store {
        match store {
            Store::Values => Store::Cache,
            Store::Cache => Store::Values,
        }
    }

    /// Adds the newest view. Expiries are compared with `now_ms`.
    pub fn insert(&mut self, store: Store, reader: Snapshot, now_ms: u64) {
        self.views[store as usize] = Some(View { reader, now_ms, settled_ms: 0 });
        self.older = Some(Self::other(store)).filter(|other| self.has(*other));
        self.witness = None;
    }

    /// Sets the time of a store's view to the logged one, or to `settled_ms` if that is later. No key has then expired by the clock alone.
    /// The caller ensures that nothing is ever applied after the view with an earlier time.
    ///
    /// # Errors
    /// If the view is damaged.
    pub fn settle(&mut self, store: Store, settled_ms: u64) -> Result<(), Fault> {
        if let Some(view) = &mut self.views[store as usize] {
            view.settled_ms = settled_ms;
            view.now_ms = view.logged_ms()?;
        }
        Ok(())
    }

    /// Moves the time of a store's view forward.
    pub fn advance(&mut self, store: Store, now_ms: u64) {
        self.views[store as usize].iter_mut().for_each(|view| view.now_ms = view.now_ms.max(now_ms));
    }

    /// Adds a reader of the newer view's store that was taken before both views. A key that is the same in that reader and
    /// in the newer view was also so in between, so both stores can be read as of the moment of the older view.
    pub fn align(&mut self, witness: Snapshot) {
        self.witness = Some(Box::new(witness));
    }

    /// Whether there is a view of this store.
    pub fn has(&self, store: Store) -> bool {
        self.views[store as usize].is_some()
    }

    /// Drops the views, so that the next command reads a newer state.
    pub fn clear(&mut self) {
        *self = Self::default();
    }

    /// The store whose view was taken first, if there are two views.
    pub fn older(&self) -> Option<Store> {
        self.older
    }

    /// Forgets the older of two views.
    pub fn keep_newer(&mut self) {
        if let Some(older) = self.older.take() {
            self.views[older as usize] = None;
            self.witness = None;
        }
    }

    /// The scope's usage. Keys that have just expired may still count, as in Redis.
    ///
    /// # Errors
    /// If there is no view of the store, or it is damaged.
    pub fn usage(&self, store: Store, scope: ScopeId) -> Result<Usage, Abort> {
        Ok(self.view(store)?.reader.usage(scope)?)
    }

    /// The receipt with this name.
    ///
    /// # Errors
    /// As [`Views::usage`].
    pub fn receipt(&self, store: Store, scope: ScopeId, once: Once) -> Result<Option<Receipt>, Abort> {
        Ok(self.view(store)?.reader.receipt(scope, once)?)
    }

    pub(crate) fn is_aligned(&self) -> bool {
        self.witness.is_some()
    }

    /// Checks that a key, or without one the whole scope, did not change while the views were aligned.
    pub(crate) fn check_alignment(&self, store: Store, scope: ScopeId, key: Option<&Key>) -> Done {
        let Some(witness) = self.witness.as_ref().filter(|_| self.older != Some(store)) else { return Ok(()) };
        let reader = &self.view(store)?.reader;
        let is_unchanged = match key {
            Some(key) => Seen::of(witness.peek(scope, key)?.as_ref()) == Seen::of(reader.peek(scope, key)?.as_ref()),
            None => witness.usage(scope)? == reader.usage(scope)?,
        };
        // Align on the other store in the next try, since it may be written less often.
        if is_unchanged { Ok(()) } else { Err(Abort::NeedsAlignment(Self::other(store))) }
    }

    fn view(&self, store: Store) -> Result<&View, Abort> {
        self.views[store as usize].as_ref().ok_or(Abort::NeedsView(store))
    }

    pub(crate) fn reader(&self, store: Store) -> Result<&dyn StoreReader, Abort> {
        Ok(&*self.view(store)?.reader)
    }

    /// The time by which keys may be reported as expired.
    pub(crate) fn logged_ms(&self, store: Store) -> Result<u64, Abort> {
        Ok(self.view(store)?.logged_ms()?)
    }

    /// The store's time, in milliseconds.
    pub(crate) fn now_ms(&self, store: Store) -> Result<u64, Abort> {
        Ok(self.view(store)?.now_ms)
    }

    /// The key's entry, without a long value. Returns `None` if the key is absent, or has expired by the time in the log. If it has expired
    /// only by the leader's clock, this aborts with `Abort::HasExpired`. The current time is then committed and the
    /// command runs again, so that the key cannot reappear under a leader with a slower clock.
    pub(crate) fn get(&self, store: Store, scope: ScopeId, key: &Key) -> Result<Option<Stored>, Abort> {
        let view @ View { reader, now_ms, .. } = self.view(store)?;
        let Some(stored) = reader.peek(scope, key)? else { return Ok(None) };
        match stored.slot().filter(|_| stored.has_expired(*now_ms)) {
            None => Ok(Some(stored)),
            Some(_) if stored.has_expired(view.logged_ms()?) => Ok(None),
            Some(slot) => Err(Abort::HasExpired(store, slot)),
        }
    }

    /// The number of keys in a space.
    pub(crate) fn keys_in(&self, store: Store, scope: ScopeId, space: Space) -> Result<u64, Abort> {
        Ok(self.view(store)?.reader.usage_in(scope, space)?.keys)
    }

    /// Adds its long value to an entry.
    pub(crate) fn load_value(&self, store: Store, scope: ScopeId, stored: Stored) -> Result<Stored, Abort> {
        Ok(self.view(store)?.reader.load_value(scope, stored)?)
    }

    /// Where the members of the scope's collections are read.
    pub(crate) fn source<'a>(&'a self, store: Store, scope: ScopeId, pace: &'a dyn Pace) -> Result<Source<'a>, Abort> {
        Ok(Source::new(&*self.view(store)?.reader, scope, pace)?)
    }

    /// The condition that the same keys would be listed again.
    pub(crate) fn listing(
        &self,
        store: Store,
        scope: ScopeId,
        listed: Listed,
        budget: Budget,
    ) -> Result<Listing, Abort> {
        let View { reader, now_ms, .. } = self.view(store)?;
        Ok(reader.listing(scope, listed, *now_ms, budget)?)
    }

    /// The keys of a page that have not expired, and the last key that was scanned if there may be more. Unlike `get`,
    /// this hides a key as soon as it has expired by the view's clock, without committing that time to the log.
    pub(crate) fn keys(&self, store: Store, scope: ScopeId, page: &Page, work: &Work<'_>) -> Result<KeyPage, Abort> {
        let View { reader, now_ms, .. } = self.view(store)?;
        let (mut keys, mut count, mut bytes, mut last) = (Vec::new(), 0, 0, None);
        let mut counted = Ok(());
        reader.visit_entries(scope, page, &mut |key, stored| {
            counted = work.item(key.len() + stored.value().len());
            count += 1;
            bytes += key.len() + stored.value().len();
            if count == page.limit() || bytes >= PAGE_BYTES_MAX {
                last = Some(key.to_vec());
            }
            if !stored.has_expired(*now_ms) {
                keys.push(key.to_vec());
            }
            last.is_none() && counted.is_ok()
        })?;
        counted.map(|()| (keys, last))
    }
}
