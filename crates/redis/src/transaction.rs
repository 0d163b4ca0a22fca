//! Buffers the reads and writes of one command, script or `EXEC`, until they join the [batch] of a turn.
//!
//! A command's function reads the earlier writes of its transaction, then those of the batch, and then one
//! [view](super::views). Every read of that view becomes a condition, so the transactions of one store are serializable.
//! Reads of the other store are not checked again. Neither are listings and counts below `FEATURE_LEVEL_ACCESS`.

use std::{
    collections::{BTreeMap, btree_map},
    ops::Bound,
    sync::Arc,
    time::Duration,
};

use service::Service;
use state::{
    api_keys::{Caller, WhenFull},
    bounds::{DELETE_KEY_BYTES_MAX, DELETE_KEYS_MAX},
    collection::Edit,
    command::Write,
    ids::{Keyspace, ScopeId},
    kv::{Key, Page, PageStart, Value},
    listing::{Listed, Range},
    rights::Rights,
};

use super::{
    collection::Work,
    errors::Error,
    store::Seen,
    time_budget::delete_time,
    views::{Abort, KeyPage, Views},
};

mod batch;
mod collections;
mod commit;
mod entry;
mod limits;

pub(super) use self::{batch::Batch, entry::Entry};
use self::{batch::Effects, entry::Content};

/// A transaction that deletes this many keys gets more time, and may list more keys.
pub(super) const BULK_KEYS_MIN: usize = 1_000;

/// A key that the transaction has read or written.
#[derive(Default)]
struct Row {
    base: Base,
    /// The key before the transaction, if it existed and `base` is not [`Base::Unread`].
    before: Option<Before>,
    /// The key's current entry in the transaction.
    entry: Option<Entry>,
    change: Change,
    /// Whether a command has read the key's former entry. Otherwise only its existence matters.
    was_read: bool,
    /// Whether a command has deleted the key, or found it absent when it tried to.
    was_deleted: bool,
    /// Whether a collection was moved from or to the key, so that `before` no longer tells its expiry in the log.
    was_renamed: bool,
    /// The changes that lead to the entry, if that is a collection.
    edit: Option<Box<Edit>>,
}

/// Where a transaction found a key's former entry.
#[derive(Clone, Copy, Default)]
enum Base {
    /// Nowhere: it wrote the key without reading it.
    #[default]
    Unread,
    /// In the view, with this version.
    View(Seen),
    /// In the batch.
    Batch,
}

#[derive(Clone, Copy)]
struct Before {
    value_bytes: usize,
    expires_at_ms: Option<u64>,
}

impl Before {
    fn of(entry: &Entry) -> Self {
        Self { value_bytes: entry.content_bytes(), expires_at_ms: entry.expires_at_ms }
    }
}

/// What a transaction has written to a key.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Change {
    #[default]
    None,
    /// It has moved a collection from or to the key, and that write is already fixed.
    Renamed,
    Expiry,
    /// It has set or deleted the key, or changed its members.
    Value,
}

impl Row {
    /// Looks a key up in the batch, and then in the view.
    fn find(
        views: &Views,
        batch: Option<&Batch>,
        (store, scope): (Keyspace, ScopeId),
        key: &Key,
    ) -> Result<Self, Abort> {
        let (base, entry) = match batch.and_then(|batch| batch.get(store, key)) {
            Some(entry) => (Base::Batch, entry.clone()),
            None => {
                let stored = views.get(store, scope, key)?;
                (Base::View(Seen::of(stored.as_ref())), stored.map(Entry::of).transpose()?.map(Entry::into_small))
            }
        };
        Ok(Self { base, before: entry.as_ref().map(Before::of), entry, ..Self::default() })
    }
}

/// The rows are boxed, so that a node of the map stays small enough for the allocator's fast path.
type Rows = BTreeMap<Key, Box<Row>>;

/// The reads and writes of one or more commands.
pub(super) struct Transaction<'a> {
    views: &'a Views,
    /// The earlier transactions of the turn. A command that runs outside a turn only reads, and needs no conditions.
    batch: Option<&'a Batch>,
    caller: &'a Caller,
    service: &'a Service,
    /// The store that commands read and write now.
    pub(super) database: Keyspace,
    /// Whether the transaction may delete more than [`BULK_KEYS_MIN`] keys, or use many members.
    pub(super) has_extra_time: bool,
    /// Its work on members, once it has opened a collection.
    work: Option<Arc<Work>>,
    /// The renames of collections, each after the writes that it depends on. They precede the writes of the rows.
    renames: Vec<Write>,
    /// The stores of the watched keys.
    watched: Vec<Keyspace>,
    /// The deadline of the running script.
    pub(super) script_deadline: Option<tokio::time::Instant>,
    /// The bytes added to the rows since they were last measured.
    added_bytes: usize,
    values: Rows,
    cache: Rows,
    /// The messages to publish, each a [`Write::Publish`].
    messages: Vec<Write>,
    /// As [`Request::published_before`](crate::executor::Request::published_before).
    published_before: u64,
    listed_values: Listed,
    listed_cache: Listed,
    deleted_keys: usize,
    deleted_bytes: usize,
    /// Whether the newer of two views was read.
    has_read_newer: bool,
    /// Whether the current command only reads, so that its lookups count as hits and misses.
    pub(super) counts_lookups: bool,
    pub(super) hits: u64,
    pub(super) misses: u64,
}

impl<'a> Transaction<'a> {
    /// Begins a transaction that only reads.
    pub(super) fn new(service: &'a Service, views: &'a Views, caller: &'a Caller, database: Keyspace) -> Self {
        Self {
            views,
            batch: None,
            caller,
            service,
            database,
            has_extra_time: false,
            work: None,
            renames: Vec::new(),
            watched: Vec::new(),
            script_deadline: None,
            added_bytes: 0,
            values: Rows::new(),
            cache: Rows::new(),
            messages: Vec::new(),
            published_before: 0,
            listed_values: Listed::default(),
            listed_cache: Listed::default(),
            deleted_keys: 0,
            deleted_bytes: 0,
            has_read_newer: false,
            counts_lookups: true,
            hits: 0,
            misses: 0,
        }
    }

    /// Makes this the next transaction of a turn, which may write.
    pub(super) fn after(self, batch: &'a Batch, has_extra_time: bool, published_before: u64) -> Self {
        Self { batch: Some(batch), has_extra_time, published_before, counts_lookups: false, ..self }
    }

    pub(super) fn caller(&self) -> &'a Caller {
        self.caller
    }

    /// The caller's scope.
    pub(super) fn scope(&self) -> ScopeId {
        self.caller.entity.scope
    }

    fn rows(&mut self) -> &mut Rows {
        match self.database {
            Keyspace::Values => &mut self.values,
            Keyspace::Cache => &mut self.cache,
        }
    }

    /// Which keys the caller may use.
    pub(super) fn rights(&self) -> &'a Rights {
        &self.caller.rights
    }

    fn permit_read(&self, key: &[u8]) -> Result<(), Error> {
        self.check_deadline()?;
        if self.rights().may_read(key) { Ok(()) } else { Err(Error::NOT_PERMITTED) }
    }

    /// Stops a read that could show an older state than an earlier read did. Without a key, it is a read of the whole scope.
    fn check_order(&mut self, key: Option<&Key>) -> Result<(), Abort> {
        let Some(older) = self.views.older() else { return Ok(()) };
        if self.views.is_aligned() {
            return self.views.check_alignment(self.database, self.scope(), key);
        }
        self.has_read_newer |= self.database != older;
        if self.has_read_newer && self.database == older { Err(Abort::NeedsAlignment(older)) } else { Ok(()) }
    }

    fn count_lookup(&mut self, is_hit: bool) {
        if self.counts_lookups {
            *(if is_hit { &mut self.hits } else { &mut self.misses }) += 1;
        }
    }

    fn listed(&mut self) -> &mut Listed {
        match self.database {
            Keyspace::Values => &mut self.listed_values,
            Keyspace::Cache => &mut self.listed_cache,
        }
    }

    /// The selected store's time, in milliseconds.
    pub(super) fn now_ms(&self) -> Result<u64, Abort> {
        self.views.now_ms(self.database)
    }

    /// Reads a key.
    pub(super) fn get(&mut self, key: &Key) -> Result<Option<Entry>, Abort> {
        self.permit_read(key.as_bytes())?;
        self.check_order(Some(key))?;
        let (views, batch, place) = (self.views, self.batch, (self.database, self.scope()));
        let mut entry = match self.rows().get(key) {
            Some(row) => row.entry.clone(),
            None if batch.is_none() => {
                let entry = views.get(place.0, place.1, key)?.map(Entry::of).transpose()?;
                entry.inspect(|_| self.record_access(key))
            }
            None => {
                let row = Row { was_read: true, ..Row::find(views, batch, place, key)? };
                let entry = row.entry.clone().inspect(|_| self.record_access(key));
                self.count_added(key.as_bytes().len());
                self.rows().insert(key.clone(), Box::new(row));
                entry
            }
        };
        if let Some(Entry { content: content @ Content::InView { .. }, .. }) = &mut entry
            && let Some(stored) = views.get(place.0, place.1, key)?
        {
            *content = Content::Stored(stored);
        }
        self.count_lookup(entry.is_some());
        Ok(entry)
    }

    /// Reads a key that must not hold a collection.
    pub(super) fn get_string(&mut self, key: &Key) -> Result<Option<Entry>, Abort> {
        match self.get(key)? {
            Some(entry) if entry.members().is_some() => Err(Error::WRONG_TYPE.into()),
            entry => Ok(entry),
        }
    }

    /// Records a read of the Cache, if the scope allows eviction.
    fn record_access(&self, key: &Key) {
        if self.database == Keyspace::Cache && self.caller.entity.cache_when_full == WhenFull::Evict {
            self.service.record_access(self.scope(), key);
        }
    }

    /// The type of a key that a listing has returned. This is neither an access nor a condition of the commit.
    pub(super) fn peek_type(&mut self, key: &Key) -> Result<Option<&'static str>, Abort> {
        if let Some(row) = self.rows().get(key) {
            return Ok(row.entry.as_ref().map(Entry::type_name));
        }
        let stored = self.views.get(self.database, self.scope(), key)?;
        Ok(stored.map(|stored| stored.summary().map_or("string", |summary| summary.kind.name())))
    }

    /// The key's version in the view, for `WATCH`.
    pub(super) fn see(&self, key: &Key) -> Result<Seen, Abort> {
        self.permit_read(key.as_bytes())?;
        Ok(Seen::of(self.views.get(self.database, self.scope(), key)?.as_ref()))
    }

    /// Whether the key still has this version. If so, that becomes a condition of the batch.
    pub(super) fn is_unchanged(&mut self, key: &Key, seen: Seen) -> Result<bool, Abort> {
        self.get(key)?;
        self.watched.push(self.database);
        Ok(self.rows().get(key).is_some_and(|row| matches!(row.base, Base::View(now) if now == seen)))
    }

    /// Sets the key without reading it. An expiry in the past deletes the key.
    pub(super) fn put(&mut self, key: Key, value: Value, expires_at_ms: Option<u64>) -> Result<(), Abort> {
        if self.has_passed(expires_at_ms)? {
            return self.delete(&key).map(drop);
        }
        self.count_added(key.as_bytes().len() + value.as_bytes().len());
        let entry = Some(Entry { content: Content::New(value), expires_at_ms });
        let row = self.rows().entry(key).or_default();
        row.entry = entry;
        row.change = Change::Value;
        Ok(())
    }

    /// Publishes a message when the transaction commits.
    pub(super) fn publish(&mut self, channel: Key, payload: Value) -> Result<(), Error> {
        self.check_deadline()?;
        if !self.rights().may_write(channel.as_bytes()) {
            return Err(Error::NOT_PERMITTED);
        }
        self.count_added(channel.as_bytes().len() + payload.as_bytes().len());
        self.messages.push(Write::Publish { channel, payload, after: self.published_before });
        Ok(())
    }

    /// Gives the key another expiry, or none, if it exists. An expiry in the past deletes the key.
    pub(super) fn expire(&mut self, key: &Key, expires_at_ms: Option<u64>) -> Result<(), Abort> {
        if self.has_passed(expires_at_ms)? {
            return self.delete(key).map(drop);
        }
        self.get(key)?;
        if let Some(row) = self.rows().get_mut(key)
            && let Some(entry) = &mut row.entry
        {
            entry.expires_at_ms = expires_at_ms;
            row.change = row.change.max(Change::Expiry);
        }
        Ok(())
    }

    /// Deletes the key, and returns whether it existed. The batch then depends on the key's existence, and on its value
    /// only if an earlier command has read it.
    pub(super) fn delete(&mut self, key: &Key) -> Result<bool, Abort> {
        self.permit_read(key.as_bytes())?;
        self.check_order(Some(key))?;
        let (views, batch, place) = (self.views, self.batch, (self.database, self.scope()));
        let row = match self.rows().entry(key.clone()) {
            btree_map::Entry::Occupied(row) => row.into_mut(),
            btree_map::Entry::Vacant(row) => row.insert(Box::new(Row::find(views, batch, place, key)?)),
        };
        let existed = row.entry.take().is_some();
        if existed {
            row.change = Change::Value;
        }
        if !std::mem::replace(&mut row.was_deleted, true) {
            self.count_delete(key.as_bytes().len())?;
        }
        Ok(existed)
    }

    /// Deletes the key without reading it.
    pub(super) fn remove(&mut self, key: Key) -> Result<(), Abort> {
        let key_bytes = key.as_bytes().len();
        let row = self.rows().entry(key).or_default();
        row.entry = None;
        row.change = Change::Value;
        if !std::mem::replace(&mut row.was_deleted, true) {
            self.count_delete(key_bytes)?;
        }
        Ok(())
    }

    fn count_delete(&mut self, key_bytes: usize) -> Result<(), Abort> {
        self.deleted_keys += 1;
        self.deleted_bytes += key_bytes;
        if self.deleted_keys > DELETE_KEYS_MAX || self.deleted_bytes > DELETE_KEY_BYTES_MAX {
            return Err(Error::TOO_MANY_DELETES.into());
        }
        if self.deleted_keys > BULK_KEYS_MIN && !self.has_extra_time { Err(Abort::NeedsTime) } else { Ok(()) }
    }

    /// The time that the transaction gets beyond the usual budget, for the keys that it has deleted and the members that it
    /// has used.
    pub(super) fn extra_time(&self) -> Duration {
        delete_time(self.deleted_keys + self.work.as_ref().map_or(0, |work| work.weight()))
    }

    fn has_passed(&self, expires_at_ms: Option<u64>) -> Result<bool, Abort> {
        match expires_at_ms {
            Some(at_ms) => Ok(at_ms <= self.now_ms()?),
            None => Ok(false),
        }
    }

    /// The number of keys, including this transaction's changes. Expired keys count until they are removed.
    pub(super) fn count(&mut self) -> Result<u64, Abort> {
        self.begin_listing(b"")?;
        self.listed().note_count();
        let (views, place) = (self.views, (self.database, self.scope()));
        let mut count = views.usage(place.0, place.1)?.keys;
        for (key, row) in self.rows().iter_mut().filter(|(_, row)| row.change != Change::None) {
            if matches!(row.base, Base::Unread) {
                // The count now depends on what a blind write has replaced.
                Row { base: row.base, before: row.before, .. } = Row::find(views, None, place, key)?;
            }
            count = count.saturating_add(row.entry.is_some().into()).saturating_sub(row.before.is_some().into());
        }
        Ok(count)
    }

    /// Checks that the keys with this prefix may be listed now. A listing is a condition on the state before the
    /// batch's first write, so its transaction must be the first that writes.
    fn begin_listing(&mut self, prefix: &[u8]) -> Result<(), Abort> {
        self.permit_read(prefix)?;
        self.check_order(None)?;
        if self.batch.is_some_and(|batch| !batch.is_empty()) { Err(Abort::NeedsOwnTurn) } else { Ok(()) }
    }

    /// Lists the keys with this prefix after `start`. Scans at most `keys_max` keys.
    pub(super) fn keys(&mut self, prefix: &[u8], start: PageStart, keys_max: u32) -> Result<KeyPage, Abort> {
        self.begin_listing(prefix)?;
        let after = if let PageStart::After(after) = &start { after.clone() } else { Vec::new() };
        let page = Page::unbounded(prefix, start, keys_max);
        let (mut keys, last) = self.views.keys(self.database, self.scope(), &page)?;
        let first = Key::new(prefix.max(&after), usize::MAX).map_or(Bound::Unbounded, Bound::Included);
        let is_here = |key: &[u8]| key.starts_with(prefix) && last.as_ref().is_none_or(|last| key <= &last[..]);
        let here = self.rows().range((first, Bound::Unbounded)).take_while(|(key, _)| is_here(key.as_bytes()));
        let changed = here.filter(|(key, row)| row.change != Change::None && key.as_bytes() > &after[..]);
        let changed: Vec<(Vec<u8>, bool)> =
            changed.map(|(key, row)| (key.as_bytes().to_vec(), row.entry.is_some())).collect();
        for (key, exists) in changed {
            match (keys.binary_search(&key), exists) {
                (Err(at), true) => keys.insert(at, key),
                (Ok(at), false) => drop(keys.remove(at)),
                (Ok(_), true) | (Err(_), false) => {}
            }
        }
        self.listed().note_page(Range { prefix: prefix.to_vec(), after, last: last.clone() });
        Ok((keys, last))
    }
}
