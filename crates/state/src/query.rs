//! Reading the state: pure functions over one consistent view.
//!
//! A reader never waits for the writer and never changes. Whether what it shows is fresh enough is the caller's matter,
//! and so is whether an API key or a stored key has expired: the caller has the clock.

use std::collections::VecDeque;

use storage::{Bytes, KeyRange, View};

pub use crate::usage::Usage;
use crate::{
    applied::{Applied, Totals},
    apply,
    bounds::{DELETIONS_PAGE_MAX, EXPIRIES_PAGE_MAX},
    command::{LastBackup, Writes},
    ids::{Keyspace, ScopeId, Slot},
    kv::{Key, Page, PageStart},
    layout::{self, CacheStart, EvictedKeys, StoredValue},
    outcome::{Fault, WritesOutcome},
    registry::RegistryState,
    usage::Account,
};

mod api_keys;

/// A stored value as a get answers it. Holds the stored row itself: no copy is made.
#[derive(Clone, Debug)]
pub struct Stored(Bytes);

impl Stored {
    fn of(row: Bytes) -> Result<Self, Fault> {
        layout::decode_value(&row)?;
        Ok(Self(row))
    }

    fn parts(&self) -> StoredValue<'_> {
        layout::decode_value(&self.0).expect("it was decoded when it was found")
    }

    /// The value.
    pub fn value(&self) -> &[u8] {
        self.parts().value
    }

    /// The scope's revision at which the key was last written.
    pub fn revision(&self) -> u64 {
        self.parts().revision
    }

    /// The slot in which the key expires, if it does some time.
    pub fn slot(&self) -> Option<Slot> {
        self.parts().expires_at_ms.map(Slot::of)
    }

    /// Whether the key has expired, when it is `now_ms` by the time of its group.
    pub fn has_expired(&self, now_ms: u64) -> bool {
        self.parts().expires_at_ms.is_some_and(|at_ms| layout::has_passed(at_ms, now_ms))
    }

    /// How long the key has left at `now_ms`, in milliseconds; none when it never expires.
    pub fn ttl_ms(&self, now_ms: u64) -> Option<u64> {
        self.parts().expires_at_ms.map(|at_ms| at_ms.saturating_sub(now_ms).max(1))
    }
}

/// What [`Reader::expiries_due`] finds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExpiriesDue {
    /// Scopes of which keys have expired, each with the slot in which they did; at most [`EXPIRIES_PAGE_MAX`].
    pub scopes: Vec<(ScopeId, Slot)>,
    /// The first slot in which a key expires; none when no key does.
    pub from: Option<Slot>,
}

/// A key as iterate answers it, without its scope. Holds the stored row's key itself: no copy is made.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredKey {
    row_key: Bytes,
    key_start: usize,
}

impl StoredKey {
    /// The client's key.
    pub fn as_bytes(&self) -> &[u8] {
        &self.row_key[self.key_start..]
    }
}

/// A reader of one consistent view of one keyspace's state. Methods on keys, aliases, deletions of keys and the
/// registry find nothing in the `cache` keyspace, which holds none.
#[derive(Clone)]
pub struct Reader<V: View> {
    view: V,
    keyspace: Keyspace,
}

impl<V: View> Reader<V> {
    pub(crate) fn new(view: V, keyspace: Keyspace) -> Self {
        Self { view, keyspace }
    }

    pub(crate) fn view(&self) -> &V {
        &self.view
    }

    /// Which store this reads.
    pub fn keyspace(&self) -> Keyspace {
        self.keyspace
    }

    /// The value at `key`, if there is one.
    pub fn get(&self, scope: ScopeId, key: &Key) -> Result<Option<Stored>, Fault> {
        let Some(row) = self.view.get(&layout::value_key(self.keyspace, scope, key.as_bytes()))? else {
            return Ok(None);
        };
        Stored::of(row).map(Some)
    }

    /// Whether another sighting of a key of the Cache would count: see `apply/evict.rs`.
    pub fn counts_sighting(&self, scope: ScopeId, key: &Key) -> Result<bool, Fault> {
        let row = self.view.get(&layout::sightings_key(scope, key.as_bytes()))?;
        Ok(layout::sightings_of(row.as_deref())? < apply::SIGHTINGS_MAX)
    }

    /// Calls `visit` with each key of the page and what it holds, in byte order, until it answers false. What has expired may be
    /// among them.
    ///
    /// # Errors
    /// Those of `visit`, and faults.
    pub fn visit_entries<E: From<Fault>>(
        &self,
        scope: ScopeId,
        page: &Page,
        mut visit: impl FnMut(&[u8], Stored) -> Result<bool, E>,
    ) -> Result<(), E> {
        let (mut range, skip) = self.range_of(scope, page);
        if skip > 0 {
            // Keys are skipped faster than rows.
            match self.view.keys(range.clone(), skip).next() {
                Some(first) => range.start = first.map_err(Fault::from)?,
                None => return Ok(()),
            }
        }
        for row in self.view.scan(range).take(page.limit() as usize) {
            let (row_key, row) = row.map_err(Fault::from)?;
            if !visit(layout::client_key(&row_key)?, Stored::of(row)?)? {
                break;
            }
        }
        Ok(())
    }

    /// Where a page begins, and how many keys to skip there.
    fn range_of(&self, scope: ScopeId, page: &Page) -> (KeyRange, u64) {
        let prefix = layout::value_key(self.keyspace, scope, page.prefix());
        match page.start() {
            PageStart::Offset(offset) => (KeyRange::prefix(&prefix), *offset),
            PageStart::After(after) => {
                (KeyRange::prefix_after(&prefix, &layout::value_key(self.keyspace, scope, after)), 0)
            }
        }
    }

    /// What has expired at `now_ms`. Looks from the slot `from` on, below which nothing is left.
    pub fn expiries_due(&self, from: Slot, now_ms: u64) -> Result<ExpiriesDue, Fault> {
        let mut found = ExpiriesDue { scopes: Vec::new(), from: None };
        let mut range = KeyRange::prefix(&layout::SLOT_PREFIX);
        range.start = layout::slot_key(from, ScopeId::ROOT).into();
        for row_key in self.view.keys(range, 0) {
            let (slot, scope) = layout::slot_of(&row_key?)?;
            found.from.get_or_insert(slot);
            if slot > Slot::of(now_ms) || found.scopes.len() >= EXPIRIES_PAGE_MAX {
                break;
            }
            // A slot that is over has to be forgotten, also where nothing is left of it.
            if layout::has_passed(slot.last_ms(), now_ms) || self.is_due(scope, now_ms)? {
                found.scopes.push((scope, slot));
            }
        }
        Ok(found)
    }

    fn is_due(&self, scope: ScopeId, now_ms: u64) -> Result<bool, Fault> {
        match self.view.keys(layout::deadlines_left(&self.view, scope)?, 0).next() {
            Some(row_key) => Ok(layout::has_passed(layout::deadline_of(&row_key?)?.at_ms, now_ms)),
            None => Ok(false),
        }
    }

    /// When the scope's keys expire, the earliest first, in milliseconds of the state's time.
    pub fn deadlines(&self, scope: ScopeId) -> Result<impl Iterator<Item = Result<u64, Fault>>, Fault> {
        let row_keys = self.view.keys(layout::deadlines_left(&self.view, scope)?, 0);
        Ok(row_keys.map(|row_key| Ok(layout::deadline_of(&row_key?)?.at_ms)))
    }

    /// Returns the outcome of a command if this view shows that the condition of each of its writes fails. Such a command changes
    /// nothing and need not be logged. `now_ms` is called only for keys that have an expiry.
    pub fn refusal(&self, command: &Writes, now_ms: impl Fn() -> u64) -> Result<Option<WritesOutcome>, Fault> {
        apply::refusal(&self.view, self.keyspace, command, now_ms)
    }

    /// The keys of one page, in byte order. Lazy: it reads a little at a time, so that a page of great keys is never held
    /// whole. Owns what it needs, so that it can be moved into an answer's body. It ends after an error.
    pub fn keys(&self, scope: ScopeId, page: &Page) -> Keys<V> {
        let (range, skip) = self.range_of(scope, page);
        Keys { view: self.view.clone(), range, skip, left: page.limit() as usize, read: VecDeque::new() }
    }

    /// What a scope uses; nothing when it does not exist.
    pub fn usage(&self, scope: ScopeId) -> Result<Usage, Fault> {
        Ok(self.account(scope)?.map_or_else(Usage::default, |account| account.usage))
    }

    /// The number of a scope's keys that this generation of the Cache has evicted since feature level 6. Costs one row.
    pub fn evicted_keys(&self, scope: ScopeId) -> Result<u64, Fault> {
        Ok(self.load::<EvictedKeys>(&layout::evicted_key(scope))?.unwrap_or_default().0)
    }

    /// As [`Reader::evicted_keys`], for all scopes together. It does not fall when a scope is deleted.
    pub fn evicted_keys_total(&self) -> Result<u64, Fault> {
        Ok(self.load::<EvictedKeys>(&layout::EVICTED_TOTAL_KEY)?.unwrap_or_default().0)
    }

    /// The cluster's newest scheduled backup.
    pub fn last_backup(&self) -> Result<Option<LastBackup>, Fault> {
        self.load(&layout::LAST_BACKUP_KEY)
    }

    /// The scopes whose removal is not finished (`values`) or that were closed in this generation (`cache`), in the
    /// order of their ids; at most [`DELETIONS_PAGE_MAX`].
    pub fn deletions(&self) -> Result<Vec<ScopeId>, Fault> {
        let rows = self.view.scan(KeyRange::prefix(&layout::DELETION_PREFIX)).take(DELETIONS_PAGE_MAX);
        rows.map(|row| Ok(ScopeId(layout::row_id(&row?.0)?))).collect()
    }

    /// The cache group's registry.
    pub fn registry(&self) -> Result<RegistryState, Fault> {
        Ok(self.load(&layout::REGISTRY_KEY)?.unwrap_or_default())
    }

    /// Where scopes begin to count their writes in this generation of the Cache. The `values` group knows it.
    pub fn first_revision(&self, generation: u64) -> Result<u64, Fault> {
        let start: Option<CacheStart> = self.load(&layout::CACHE_START_KEY)?;
        Ok(start.filter(|start| start.generation == generation).map_or(0, |start| start.revision))
    }

    /// How far this view has come.
    pub fn applied(&self) -> Result<Applied, Fault> {
        Ok(self.load(&layout::APPLIED_KEY)?.unwrap_or_else(|| Applied::new(self.keyspace)))
    }

    /// Sums over all scopes. Costs one row.
    pub fn totals(&self) -> Result<Totals, Fault> {
        Ok(self.applied()?.totals)
    }

    fn load<R: layout::Record>(&self, key: &[u8]) -> Result<Option<R>, Fault> {
        layout::load(&self.view, key)
    }

    fn account(&self, scope: ScopeId) -> Result<Option<Account>, Fault> {
        self.load(&layout::account_key(scope))
    }
}

/// The most keys that [`Keys`] reads ahead.
const READ_AHEAD_KEYS: usize = 128;
/// The bytes of keys after which [`Keys`] reads no further ahead.
const READ_AHEAD_BYTES: usize = 262_144;

/// The keys of one page; see [`Reader::keys`].
pub struct Keys<V: View> {
    view: V,
    range: KeyRange,
    skip: u64,
    /// How many keys the page still takes, those read ahead included.
    left: usize,
    read: VecDeque<StoredKey>,
}

impl<V: View> Keys<V> {
    fn read_ahead(&mut self) -> Result<(), Fault> {
        let mut read_bytes = 0;
        for row_key in self.view.keys(self.range.clone(), self.skip) {
            let row_key = row_key?;
            read_bytes += row_key.len();
            let key_start = row_key.len() - layout::client_key(&row_key)?.len();
            self.read.push_back(StoredKey { row_key, key_start });
            if self.read.len() >= self.left.min(READ_AHEAD_KEYS) || read_bytes >= READ_AHEAD_BYTES {
                break;
            }
        }
        self.skip = 0;
        match self.read.back() {
            Some(StoredKey { row_key, .. }) => self.range.start = [row_key.as_ref(), &[0]].concat().into(),
            None => self.left = 0,
        }
        Ok(())
    }
}

impl<V: View> Iterator for Keys<V> {
    type Item = Result<StoredKey, Fault>;

    fn next(&mut self) -> Option<Self::Item> {
        let must_read = self.read.is_empty() && self.left > 0 && !self.range.is_empty();
        if must_read && let Err(fault) = self.read_ahead() {
            self.read.clear();
            self.left = 0;
            return Some(Err(fault));
        }
        let key = self.read.pop_front()?;
        self.left -= 1;
        Some(Ok(key))
    }
}
