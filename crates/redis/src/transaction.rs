//! Buffers the reads and writes of commands until they are committed as one batch.
//!
//! A command's function reads from one [view](super::views) and from the earlier writes of its transaction. Every read
//! of the store that it writes becomes a condition of the batch, so the transactions of one store are serializable.
//! Reads of the other store are not checked again. Neither are listings and counts below `FEATURE_LEVEL_ACCESS`.

use std::{
    collections::{BTreeMap, btree_map},
    ops::Bound,
    time::Duration,
};

use service::Service;
use state::{
    api_keys::Caller,
    bounds::{DELETE_KEY_BYTES_MAX, DELETE_KEYS_MAX},
    ids::{Keyspace, ScopeId},
    kv::{Key, Page, PageStart, Value},
    listing::{Listed, Range},
    query::Stored,
    rights::Rights,
};

use super::{
    errors::Error,
    store::{self, Seen},
    time_budget::delete_time,
    views::{Abort, KeyPage, Views},
};

mod commit;
mod limits;

pub(super) use self::commit::Commit;

/// A key's value and expiry, as a transaction sees them.
#[derive(Clone, Debug)]
pub(super) struct Entry {
    content: Content,
    /// In milliseconds of the store's time; none if it never expires.
    pub(super) expires_at_ms: Option<u64>,
}

#[derive(Clone, Debug)]
enum Content {
    /// The value is the one in the view. A `Row` holds `None` to save memory, and reads the view again.
    Stored(Option<Stored>),
    New(Value),
}

impl Entry {
    pub(super) fn value(&self) -> &[u8] {
        match &self.content {
            Content::Stored(stored) => stored.as_ref().map_or(&[], Stored::value),
            Content::New(value) => value.as_bytes(),
        }
    }

    fn of(stored: Stored) -> Self {
        let expires_at_ms = store::expires_at_ms(&stored);
        Self { content: Content::Stored(Some(stored)), expires_at_ms }
    }
}

/// A key that the transaction has read or written.
#[derive(Default)]
struct Row {
    /// The key's version in the view; `None` if the view was not read.
    seen: Option<Seen>,
    /// The key's current entry in the transaction.
    entry: Option<Entry>,
    /// Whether the transaction has written the key.
    is_changed: bool,
    /// Whether a command has read the key's entry in the view. Otherwise only its existence matters.
    was_read: bool,
    /// Whether a command has deleted the key, or found it absent when it tried to.
    was_deleted: bool,
}

type Rows = BTreeMap<Key, Row>;

/// The reads and writes of one or more commands.
pub(super) struct Transaction<'a> {
    views: &'a Views,
    scope: ScopeId,
    rights: &'a Rights,
    /// The store that commands read and write now.
    pub(super) database: Keyspace,
    /// Whether reads become conditions. A command that only reads commits nothing, so it needs no conditions.
    tracks_reads: bool,
    /// Records reads of the Cache, if the scope allows eviction.
    access_recorder: Option<&'a Service>,
    /// The stores of the watched keys.
    watched: Vec<Keyspace>,
    /// The deadline of the running script.
    pub(super) script_deadline: Option<tokio::time::Instant>,
    /// The bytes added to the rows since they were last measured.
    added_bytes: usize,
    values: Rows,
    cache: Rows,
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
    pub(super) fn new(views: &'a Views, caller: &'a Caller, database: Keyspace, tracks_reads: bool) -> Self {
        Self {
            views,
            scope: caller.entity.scope,
            rights: &caller.rights,
            database,
            tracks_reads,
            access_recorder: None,
            watched: Vec::new(),
            script_deadline: None,
            added_bytes: 0,
            values: Rows::new(),
            cache: Rows::new(),
            listed_values: Listed::default(),
            listed_cache: Listed::default(),
            deleted_keys: 0,
            deleted_bytes: 0,
            has_read_newer: false,
            counts_lookups: !tracks_reads,
            hits: 0,
            misses: 0,
        }
    }

    /// Records reads of the Cache with `service`, for eviction.
    pub(super) fn recording_accesses(mut self, service: Option<&'a Service>) -> Self {
        self.access_recorder = service;
        self
    }

    /// The caller's scope.
    pub(super) fn scope(&self) -> ScopeId {
        self.scope
    }

    fn rows(&mut self) -> &mut Rows {
        match self.database {
            Keyspace::Values => &mut self.values,
            Keyspace::Cache => &mut self.cache,
        }
    }

    /// Which keys the caller may use.
    pub(super) fn rights(&self) -> &'a Rights {
        self.rights
    }

    fn permit_read(&self, key: &[u8]) -> Result<(), Error> {
        self.check_deadline()?;
        if self.rights.may_read(key) { Ok(()) } else { Err(Error::NOT_PERMITTED) }
    }

    /// Stops a read that could show an older state than an earlier read did. Without a key, it is a read of the whole scope.
    fn check_order(&mut self, key: Option<&Key>) -> Result<(), Abort> {
        let Some(older) = self.views.older() else { return Ok(()) };
        if self.views.is_aligned() {
            return self.views.check_alignment(self.database, self.scope, key);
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
        if let Some(row) = self.rows().get(key) {
            let mut entry = row.entry.clone();
            if let Some(Entry { content: Content::Stored(stored), .. }) = &mut entry {
                *stored = self.views.get(self.database, self.scope, key)?;
            }
            self.count_lookup(entry.is_some());
            return Ok(entry);
        }
        let stored = self.views.get(self.database, self.scope, key)?;
        let seen = Seen::of(stored.as_ref());
        let entry = stored.map(Entry::of);
        if let Some(service) = self.access_recorder
            && self.database == Keyspace::Cache
            && entry.is_some()
        {
            service.record_access(self.scope, key);
        }
        if self.tracks_reads {
            self.count_added(key.as_bytes().len());
            let entry = entry.as_ref().map(Entry::without_stored_value);
            self.rows().insert(key.clone(), Row { seen: Some(seen), entry, was_read: true, ..Row::default() });
        }
        self.count_lookup(entry.is_some());
        Ok(entry)
    }

    /// The key's version in the view, for `WATCH`.
    pub(super) fn see(&self, key: &Key) -> Result<Seen, Abort> {
        self.permit_read(key.as_bytes())?;
        Ok(Seen::of(self.views.get(self.database, self.scope, key)?.as_ref()))
    }

    /// Whether the key still has this version. If so, that becomes a condition of the batch.
    pub(super) fn is_unchanged(&mut self, key: &Key, seen: Seen) -> Result<bool, Abort> {
        self.get(key)?;
        self.watched.push(self.database);
        Ok(self.see(key)? == seen)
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
        row.is_changed = true;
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
            row.is_changed = true;
        }
        Ok(())
    }

    /// Deletes the key, and returns whether it existed. The batch then depends on the key's existence, and on its value
    /// only if an earlier command has read it.
    pub(super) fn delete(&mut self, key: &Key) -> Result<bool, Abort> {
        self.permit_read(key.as_bytes())?;
        self.check_order(Some(key))?;
        let (views, database, scope) = (self.views, self.database, self.scope);
        let row = match self.rows().entry(key.clone()) {
            btree_map::Entry::Occupied(row) => row.into_mut(),
            btree_map::Entry::Vacant(row) => {
                let stored = views.get(database, scope, key)?;
                let seen = Some(Seen::of(stored.as_ref()));
                row.insert(Row { seen, entry: stored.map(Entry::of), ..Row::default() })
            }
        };
        let existed = row.entry.take().is_some();
        row.is_changed |= existed;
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
        row.is_changed = true;
        if !std::mem::replace(&mut row.was_deleted, true) {
            self.count_delete(key_bytes)?;
        }
        Ok(())
    }

    fn count_delete(&mut self, key_bytes: usize) -> Result<(), Error> {
        self.deleted_keys += 1;
        self.deleted_bytes += key_bytes;
        let fits = self.deleted_keys <= DELETE_KEYS_MAX && self.deleted_bytes <= DELETE_KEY_BYTES_MAX;
        if fits { Ok(()) } else { Err(Error::TOO_MANY_DELETES) }
    }

    /// The time that the transaction gets beyond the usual budget, for the keys that it has deleted.
    pub(super) fn extra_time(&self) -> Duration {
        delete_time(self.deleted_keys)
    }

    fn has_passed(&self, expires_at_ms: Option<u64>) -> Result<bool, Abort> {
        match expires_at_ms {
            Some(at_ms) => Ok(at_ms <= self.now_ms()?),
            None => Ok(false),
        }
    }

    /// The number of keys, including this transaction's changes. Expired keys count until they are removed.
    pub(super) fn count(&mut self) -> Result<u64, Abort> {
        self.permit_read(b"")?;
        self.check_order(None)?;
        self.listed().note_count();
        let mut count = self.views.count(self.database, self.scope)?;
        for key in self.changed_keys() {
            // The count now depends on what a blind write has replaced.
            let seen = self.see(&key)?;
            let row = self.rows().get_mut(&key).expect("it was changed");
            let (existed, exists) = (row.seen.get_or_insert(seen).existed(), row.entry.is_some());
            count = count.saturating_add(u64::from(exists)).saturating_sub(u64::from(existed));
        }
        Ok(count)
    }

    fn changed_keys(&mut self) -> Vec<Key> {
        let changed = self.rows().iter().filter(|(_, row)| row.is_changed);
        changed.map(|(key, _)| key.clone()).collect()
    }

    /// Lists the keys with this prefix after `start`. Scans at most `keys_max` keys.
    pub(super) fn keys(&mut self, prefix: &[u8], start: PageStart, keys_max: u32) -> Result<KeyPage, Abort> {
        self.permit_read(prefix)?;
        self.check_order(None)?;
        let after = if let PageStart::After(after) = &start { after.clone() } else { Vec::new() };
        let page = Page::unbounded(prefix, start, keys_max);
        let (mut keys, last) = self.views.keys(self.database, self.scope, &page)?;
        let first = Key::new(prefix.max(&after), usize::MAX).map_or(Bound::Unbounded, Bound::Included);
        let is_here = |key: &[u8]| key.starts_with(prefix) && last.as_ref().is_none_or(|last| key <= &last[..]);
        let here = self.rows().range((first, Bound::Unbounded)).take_while(|(key, _)| is_here(key.as_bytes()));
        let changed = here.filter(|(key, row)| row.is_changed && key.as_bytes() > &after[..]);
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
