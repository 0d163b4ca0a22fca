//! Buffers the reads and writes of one command, script or `EXEC`, until they join a [batch].
//!
//! A command reads the earlier writes of its transaction, then those of the batch, and then one
//! [view](crate::views). Every read of that view becomes a condition, so the transactions of one store are serializable.
//! Reads of the other store are not checked again.

use resp::reply::Sink;
use state::{
    api_keys::Caller,
    command::Write,
    databases::Databases,
    ids::{ScopeId, Store},
    kv::{Key, Value},
    listing::Listed,
    pages::Pages,
};

pub use self::{
    batch::{Effects, WriteBatch},
    limits::{Capacity, Sizes},
    writes::Answer,
};
use self::{
    entry::Content,
    recycled::{Map, Recycled},
    row::{Base, Change, Row},
    rows::Rows,
};
pub(crate) use self::{entry::Entry, text::Text};
use crate::{
    Database,
    cluster::Slots,
    error::{Abort, Done, Error},
    host::Host,
    lookups::{Lookups, Touch},
    seen::Seen,
    tracking::Reads,
    views::Views,
    work::Work,
};

mod batch;
mod collections;
mod commit;
mod entry;
mod limits;
mod listing;
mod recycled;
mod row;
mod rows;
mod table;
mod text;
mod writes;

/// So many keys that a delete finds absent are each a condition of the commit. For more, the whole scope must be unchanged.
const ABSENT_KEYS_MAX: usize = 10_000;

/// What a transaction runs on.
#[derive(Clone, Copy)]
pub struct Context<'a> {
    /// The node.
    pub host: &'a dyn Host,
    /// The data.
    pub views: &'a Views,
    /// The earlier transactions of the batch. A command that runs outside a batch only reads, and needs no conditions.
    pub batch: Option<&'a WriteBatch>,
    /// The caller.
    pub caller: &'a Caller,
    /// The transaction's work.
    pub work: &'a Work<'a>,
    /// How far the wall clock of the node that received the commands is ahead of this node's, in milliseconds.
    pub clock_skew_ms: i64,
    /// The position of the connection's last message in the log of the other store, which its next ones must follow.
    pub published_before: u64,
    /// Whether a pop leaves elements to blocked clients, and ends with [`Abort::Overtakes`].
    pub yields_to_waiters: bool,
    /// Whether the connection's reads leave the order of eviction as it is.
    pub is_no_touch: bool,
    /// For a cluster client: the slots of its node. Listings then leave out what the client gets from other nodes.
    pub slots: Option<&'a Slots>,
}

impl<'a> Context<'a> {
    /// The context of a command that only reads, on the node that received it.
    pub fn for_reading(host: &'a dyn Host, views: &'a Views, caller: &'a Caller, work: &'a Work<'a>) -> Self {
        Self {
            host,
            views,
            batch: None,
            caller,
            work,
            clock_skew_ms: 0,
            published_before: 0,
            yields_to_waiters: false,
            is_no_touch: false,
            slots: None,
        }
    }
}

/// The reads and writes of one or more commands.
pub struct Transaction<'a> {
    pub(crate) context: Context<'a>,
    /// The database that commands read and write now.
    pub database: Database,
    /// The counted lookups that found their key.
    pub hits: u64,
    /// The counted lookups that did not.
    pub misses: u64,
    /// The store that `FLUSHDB` has emptied, if any.
    pub flushed: Option<Store>,
    /// Set by a caller who wants to know the keys that are read.
    pub reads: Option<Reads>,
    /// What the lookups of the current command count as.
    pub(crate) lookups: Lookups,
    /// Whether the current command delivers or removes members.
    pub(crate) is_taking: bool,
    /// What the commands have done to collections.
    edits: collections::Edits,
    /// The keys that a delete has found absent.
    absent_keys: usize,
    /// The rows of each store.
    rows: [Recycled<Rows>; 2],
    listed_values: Listed,
    listed_cache: Listed,
    /// The size of the long values that were renamed. Replicas copy them for watchers.
    renamed_bytes: usize,
    /// The renames of collections and long values, each after the writes that it depends on. They precede the writes of the rows.
    renames: Vec<Write>,
    /// The messages to publish, each a [`Write::Publish`].
    messages: Vec<Write>,
    /// The stores of the watched keys.
    watched: Vec<Store>,
    /// The bytes added to the rows since they were last measured.
    added_bytes: usize,
    has_opened_collection: bool,
    /// Whether the newer of two views was read.
    has_read_newer: bool,
}

impl<'a> Transaction<'a> {
    /// Begins a transaction with a selected database.
    pub fn new(context: Context<'a>, database: Database) -> Self {
        Self {
            context,
            database,
            hits: 0,
            misses: 0,
            flushed: None,
            reads: None,
            lookups: Lookups::default(),
            is_taking: false,
            edits: Default::default(),
            absent_keys: 0,
            rows: [Recycled::default(), Recycled::default()],
            listed_values: Listed::default(),
            listed_cache: Listed::default(),
            renamed_bytes: 0,
            renames: Vec::new(),
            messages: Vec::new(),
            watched: Vec::new(),
            added_bytes: 0,
            has_opened_collection: false,
            has_read_newer: false,
        }
    }

    /// The caller's scope.
    pub(crate) fn scope(&self) -> ScopeId {
        self.context.caller.entity.scope
    }

    /// The caller's databases.
    pub(crate) fn databases(&self) -> &'a Databases {
        &self.context.caller.entity.databases
    }

    fn rows(&mut self) -> &mut Map<Row> {
        &mut self.rows[self.database.store() as usize].get_mut().all
    }

    /// The rows, for a key that may be new. The memory for doubling a large table is reserved first.
    #[inline]
    fn rows_to_grow(&mut self) -> Result<&mut Map<Row>, Abort> {
        let (work, rows) = (self.context.work, self.rows());
        if rows.len() == rows.capacity() && rows.len() > recycled::KEYS_MAX {
            work.expect_bytes(2 * rows.len() * size_of::<(Key, Row)>())?;
        }
        Ok(rows)
    }

    fn permit_read(&self, key: &[u8]) -> Done {
        self.context.work.item(key.len())?;
        if self.context.caller.rights.may_read(key) { Ok(()) } else { Err(Error::NOT_PERMITTED.into()) }
    }

    /// Stops a read that could show an older state than an earlier read did. Without a key, it is a read of the whole scope.
    fn check_order(&mut self, key: Option<&Key>) -> Done {
        let Some(older) = self.context.views.older() else { return Ok(()) };
        if self.context.views.is_aligned() {
            return self.context.views.check_alignment(self.database.store(), self.scope(), key);
        }
        self.has_read_newer |= self.database.store() != older;
        if self.has_read_newer && self.database.store() == older { Err(Abort::NeedsAlignment(older)) } else { Ok(()) }
    }

    pub(crate) fn count_lookup(&mut self, is_hit: bool) {
        *(if is_hit { &mut self.hits } else { &mut self.misses }) += 1;
    }

    /// Counts a hit or a miss, and records a use of the key for eviction.
    fn note_lookup(&mut self, key: &Key, is_hit: bool) {
        let (Lookups { are_counted, touch }, Context { caller, host, is_no_touch, .. }) = (self.lookups, self.context);
        if are_counted {
            self.count_lookup(is_hit);
        }
        let is_use = is_hit && (touch == Touch::Always || (touch == Touch::Usually && !is_no_touch));
        if is_use && self.database.store() == Store::Cache && caller.entity.limits.evicts() {
            host.record_access(self.scope(), key);
        }
    }

    fn listed(&mut self) -> &mut Listed {
        match self.database.store() {
            Store::Values => &mut self.listed_values,
            Store::Cache => &mut self.listed_cache,
        }
    }

    /// The selected store's time, in milliseconds.
    pub(crate) fn now_ms(&self) -> Result<u64, Abort> {
        self.context.views.now_ms(self.database.store())
    }

    /// The wall clock of the node that received the commands, in milliseconds since the Unix epoch.
    pub(crate) fn unix_ms(&self) -> u64 {
        self.context.host.unix_ms().saturating_add_signed(self.context.clock_skew_ms)
    }

    /// Reads a key.
    pub(crate) fn get(&mut self, key: &Key) -> Result<Option<Entry>, Abort> {
        let mut entry = self.peek(key)?;
        if let Some(entry) = &mut entry {
            self.load(key, &mut entry.content)?;
        }
        Ok(entry)
    }

    /// Adds the value to what [`Transaction::peek`] has found.
    fn load(&self, key: &Key, content: &mut Content) -> Done {
        let (views, store, scope, work) = (self.context.views, self.database.store(), self.scope(), self.context.work);
        match content {
            Content::InView { bytes } => {
                work.item(*bytes)?;
                if let Some(stored) = views.get(store, scope, key)? {
                    *content = Content::Stored(stored);
                }
            }
            Content::Stored(stored) if stored.is_long() => {
                work.item(stored.content_bytes() as usize)?;
                *content = match Pages::of(stored).filter(|pages| !pages.is_whole()) {
                    Some(pages) => self.join(&pages)?,
                    None => Content::Stored(views.load_value(store, scope, stored.clone())?),
                };
            }
            Content::Pages(pages) => *content = work.item(pages.length()).and_then(|()| self.join(pages))?,
            Content::Stored(_) | Content::Value(_) | Content::Collection(_) => {}
        }
        Ok(())
    }

    /// Reads a key for its type, size or expiry. The entry may lack its value.
    pub(crate) fn peek(&mut self, key: &Key) -> Result<Option<Entry>, Abort> {
        self.find(key).inspect(|entry| self.note_lookup(key, entry.is_some()))
    }

    /// As [`Transaction::peek`], for a key that the command writes or has looked up already. This is no hit, no miss and no use.
    pub(crate) fn find(&mut self, key: &Key) -> Result<Option<Entry>, Abort> {
        self.permit_read(key.as_bytes())?;
        self.check_order(Some(key))?;
        let (views, batch, place) = (self.context.views, self.context.batch, (self.database.store(), self.scope()));
        let entry = if batch.is_none() {
            views.get(place.0, place.1, key)?.map(Entry::of).transpose()?
        } else if let Some(row) = self.rows().get(key) {
            row.entry.clone()
        } else {
            let row = Row { was_read: true, ..Row::find(views, batch, place, key)? };
            let entry = row.entry.clone();
            self.count_added(key.as_bytes().len());
            self.rows_to_grow()?.insert(key.clone(), row);
            entry
        };
        self.context.work.item(entry.as_ref().map_or(0, |entry| entry.value().len()))?;
        Ok(entry)
    }

    /// Reads a key that must not hold a collection.
    pub(crate) fn get_string(&mut self, key: &Key) -> Result<Option<Entry>, Abort> {
        match self.get(key)? {
            Some(entry) if entry.members().is_some() => Err(Error::WRONG_TYPE.into()),
            entry => Ok(entry),
        }
    }

    /// Replies with the key's string, or with null. Outside a batch, a short value goes there straight from its row.
    pub(crate) fn reply_with_string(&mut self, key: &Key, reply: &mut dyn Sink) -> Done {
        if self.context.batch.is_none() {
            self.permit_read(key.as_bytes())?;
            self.check_order(Some(key))?;
            let (views, store, mut needs_entry, mut found) = (self.context.views, self.database.store(), false, None);
            let now_ms = views.now_ms(store)?;
            views.reader(store)?.visit(self.scope(), key, &mut |row| {
                let value = row.value().filter(|_| row.ends_at_ms().is_none_or(|at_ms| at_ms > now_ms));
                (needs_entry, found) = (value.is_none(), value.inspect(|value| reply.bytes(value)).map(<[u8]>::len));
            })?;
            if !needs_entry {
                if found.is_none() {
                    reply.null();
                }
                self.note_lookup(key, found.is_some());
                return self.context.work.item(found.unwrap_or(0));
            }
        }
        self.get_string(key).map(|entry| reply.optional(entry.as_ref().map(Entry::value)))
    }

    /// The type of a key that a listing has returned. This is neither an access nor a condition of the commit.
    pub(crate) fn peek_type(&mut self, key: &Key) -> Result<Option<&'static str>, Abort> {
        if let Some(row) = self.rows().get(key) {
            return Ok(row.entry.as_ref().map(Entry::type_name));
        }
        let stored = self.context.views.get(self.database.store(), self.scope(), key)?;
        Ok(stored.map(|stored| stored.summary().map_or("string", |summary| summary.kind.name())))
    }

    /// The key's version in the view, for `WATCH`.
    pub(crate) fn see(&self, key: &Key) -> Result<Seen, Abort> {
        self.permit_read(key.as_bytes())?;
        let stored = self.context.views.get(self.database.store(), self.scope(), key)?;
        Ok(Seen::of(stored.as_ref()).until(self.next_deadline(stored.map(Entry::of).transpose()?)?))
    }

    /// When the next field of a watched hash expires.
    fn next_deadline(&self, entry: Option<Entry>) -> Result<Option<u64>, Abort> {
        match entry.map(|entry| entry.content) {
            Some(Content::Collection(members)) if members.first_deadline().is_some() => Ok(self
                .read_copy(members, false)?
                .next_deadline()?
                .inspect(|at_ms| self.context.work.validity.rely_on(self.database.store(), b"", *at_ms))),
            Some(_) | None => Ok(None),
        }
    }

    /// Whether the key still has this version. If so, that becomes a condition of the batch.
    pub(crate) fn is_unchanged(&mut self, key: &Key, seen: Seen) -> Result<bool, Abort> {
        let entry = self.find(key)?;
        self.watched.push(self.database.store());
        match self.rows().get(key).map(|row| row.base) {
            Some(Base::View(now)) => Ok(now.until(self.next_deadline(entry)?) == seen),
            // The client may have seen that write, whose version only a new view has.
            Some(Base::Batch) if self.context.batch.is_some_and(WriteBatch::is_ahead) => Err(Abort::NeedsOwnBatch),
            Some(Base::Batch | Base::Unread) | None => Ok(false),
        }
    }

    /// Sets the key without reading it, with a deadline that a command names. If that is not in the future, the key is deleted.
    pub(crate) fn put_until(&mut self, key: Key, value: Value, at_ms: u64) -> Done {
        if at_ms <= self.now_ms()? { self.delete(&key).map(drop) } else { self.put(key, value, Some(at_ms)) }
    }

    /// Sets the key without reading it, with no expiry or with that of a key that was read. A key that the transaction has found
    /// alive stays so, also in the millisecond of its deadline. Only the commit can find that it has expired.
    pub(crate) fn put(&mut self, key: Key, value: Value, expires_at_ms: Option<u64>) -> Done {
        self.context.work.item(key.as_bytes().len() + value.as_bytes().len())?;
        self.count_added(key.as_bytes().len() + value.as_bytes().len());
        let entry = Some(Entry { content: Content::Value(value), expires_at_ms });
        let row = self.rows_to_grow()?.entry(key).or_default();
        (row.entry, row.change, row.changes) = (entry, Change::Value, None);
        Ok(())
    }

    /// Publishes a message when the transaction commits.
    pub(crate) fn publish(&mut self, channel: Key, payload: Value) -> Done {
        self.context.work.item(payload.as_bytes().len())?;
        if !self.context.caller.rights.may_write(channel.as_bytes()) {
            return Err(Error::NOT_PERMITTED.into());
        }
        self.count_added(channel.as_bytes().len() + payload.as_bytes().len());
        self.messages.push(Write::Publish { channel, payload, after: self.context.published_before });
        Ok(())
    }

    /// Notes that the selected database was emptied, and tells the clients that cache keys.
    pub(crate) fn announce_flush(&mut self) {
        if self.flushed.replace(self.database.store()).is_none() {
            self.messages.push(Write::flushed());
        }
    }

    /// Gives the key, if it exists, a deadline that a command names. If that is not in the future, the key is deleted.
    pub(crate) fn expire(&mut self, key: &Key, at_ms: u64) -> Done {
        if at_ms <= self.now_ms()? { self.delete(key).map(drop) } else { self.set_expiry(key, Some(at_ms)) }
    }

    /// Gives the key, if it exists, no expiry or that of a key that was read, as [`Transaction::put`] does.
    pub(crate) fn set_expiry(&mut self, key: &Key, expires_at_ms: Option<u64>) -> Done {
        self.find(key)?;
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
    pub(crate) fn delete(&mut self, key: &Key) -> Result<bool, Abort> {
        self.permit_read(key.as_bytes())?;
        self.check_order(Some(key))?;
        let (views, batch, place) = (self.context.views, self.context.batch, (self.database.store(), self.scope()));
        let keeps_absent = self.absent_keys < ABSENT_KEYS_MAX;
        let row = match self.rows_to_grow()?.entry(key.clone()) {
            indexmap::map::Entry::Occupied(row) => row.into_mut(),
            indexmap::map::Entry::Vacant(row) => match Row::find(views, batch, place, key)? {
                found if found.entry.is_some() || keeps_absent => row.insert(found),
                _ => return self.depend_on_all().and_then(|()| self.context.work.miss()).map(|()| false),
            },
        };
        let (existed, is_first) = (row.entry.take().is_some(), !std::mem::replace(&mut row.was_deleted, true));
        let is_counted = existed && !std::mem::replace(&mut row.is_counted, true);
        if existed {
            (row.change, row.changes) = (Change::Value, None);
        }
        if is_counted {
            self.context.work.delete(key.as_bytes().len())?;
        } else if is_first {
            self.absent_keys += 1;
            self.context.work.miss()?;
        }
        Ok(existed)
    }

    /// Deletes the key without reading it.
    pub(crate) fn remove(&mut self, key: Key) -> Done {
        let key_bytes = key.as_bytes().len();
        let row = self.rows_to_grow()?.entry(key).or_default();
        row.entry = None;
        row.change = Change::Value;
        row.was_deleted = true;
        if !std::mem::replace(&mut row.is_counted, true) {
            self.context.work.delete(key_bytes)?;
        }
        Ok(())
    }
}
