//! The bounds on the sizes of a transaction: its keys and values, its rows, and its replies.

use resp::reply::Sink;
use state::{
    api_keys::Entity,
    bounds::VALUE_BYTES_MAX_LIMIT,
    kv::{Invalid, Key, Value},
};

use super::{Row, Transaction};
use crate::{Database, arguments::Args, error::Error};

/// The maximum size of one reply, in bytes. The limit is raised to twice `value_bytes_max` if that is larger.
const REPLY_BYTES_MAX: usize = 16 << 20;
/// The memory of a row beside its key and its value.
const ROW_OVERHEAD_BYTES: usize = 128;
/// The rows are measured again when this much has been added. Overwrites and deletes are not tracked in between.
const ADDED_BYTES_MAX: usize = 4 << 20;

/// The sizes of a tenant's largest key and value.
#[derive(Clone, Copy)]
pub struct Sizes {
    /// The node's limit, which also bounds channels.
    pub key_bytes_max: usize,
    /// It also bounds members and messages.
    pub value_bytes_max: usize,
}

impl Sizes {
    /// The sizes on a node with this `max_value_size`.
    pub fn of(entity: &Entity, node_bytes_max: usize) -> Self {
        Self { key_bytes_max: node_bytes_max, value_bytes_max: entity.value_bytes_max_at(node_bytes_max) }
    }

    /// The key of a database that has this name.
    ///
    /// # Errors
    /// If the name is empty or too long.
    pub fn key(self, database: Database, name: &[u8]) -> Result<Key, Error> {
        Key::within(database.space(), name, self.key_bytes_max).map_err(Error::within(self.key_bytes_max))
    }
}

/// About the memory of a short key that a transaction writes.
const KEY_MEMORY_BYTES: usize = 256;

/// How much one transaction may do.
#[derive(Clone, Copy)]
pub struct Capacity {
    /// The most commands after `MULTI`, and the most keys that they read and write. Deletes have bounds of their own.
    pub keys_max: usize,
    /// The most bytes of those commands, and of their writes.
    pub bytes_max: usize,
    /// The error beyond them.
    pub error: &'static Error,
}

impl Capacity {
    /// A patient tenant's is bounded by the size of a log entry, and by the time for which other tenants' writes can wait.
    pub fn new(sizes: Sizes, is_patient: bool) -> Self {
        match is_patient {
            true => {
                Self { keys_max: 200_000, bytes_max: 3 * VALUE_BYTES_MAX_LIMIT, error: const { &Error::OVER_CAPACITY } }
            }
            false => Self {
                keys_max: 10_000,
                bytes_max: 3 * sizes.value_bytes_max,
                error: const { &Error::TOO_MUCH_AT_ONCE },
            },
        }
    }
}

impl Transaction<'_> {
    /// Checks the number and the size of the writes so far.
    pub(super) fn check_capacity(&self, keys: usize, bytes: usize, sizes: Sizes) -> Result<(), Error> {
        let (usual, patient, work) = (Capacity::new(sizes, false), Capacity::new(sizes, true), self.context.work);
        if keys > usual.keys_max {
            work.large_writes.set(keys);
        }
        if self.has_opened_collection || keys > 1 {
            let error = if self.has_opened_collection { Error::TOO_MANY_CHANGES } else { Error::TRANSACTION_TOO_LARGE };
            work.check_bound(bytes, [usual.bytes_max, patient.bytes_max], error)?;
        }
        work.check_bound(keys, [usual.keys_max, patient.keys_max], Error::TRANSACTION_TOO_LARGE)
    }

    /// Refuses a command with too many keys, or with more than the free memory holds, before they are copied.
    pub(crate) fn expect_keys(&self, count: usize) -> Result<(), crate::Abort> {
        let ([usual, patient], work) =
            ([false, true].map(|it| Capacity::new(self.sizes(), it).keys_max), self.context.work);
        work.check_bound(count, [usual, patient], Error::TRANSACTION_TOO_LARGE)?;
        if count > usual { work.expect_bytes(count * KEY_MEMORY_BYTES) } else { Ok(()) }
    }

    pub(crate) fn sizes(&self) -> Sizes {
        Sizes::of(&self.context.caller.entity, self.context.host.value_bytes_max())
    }

    pub(crate) fn value_bytes_max(&self) -> usize {
        self.sizes().value_bytes_max
    }

    /// A key of the selected database.
    pub(crate) fn key(&self, name: &[u8]) -> Result<Key, Error> {
        self.context.work.tick();
        self.sizes().key(self.database, name)
    }

    pub(crate) fn value(&self, bytes: impl Into<Vec<u8>>) -> Result<Value, Error> {
        let bytes_max = self.value_bytes_max();
        Value::new(bytes, bytes_max).map_err(Error::within(bytes_max))
    }

    /// Refuses names and values of members that are larger than a value may be.
    pub(crate) fn check_members(&self, members: Args<'_>) -> Result<(), Error> {
        let bytes_max = self.value_bytes_max();
        if members.iter().all(|member| member.len() <= bytes_max) {
            Ok(())
        } else {
            Err(Error::within(bytes_max)(Invalid::ValueTooLarge))
        }
    }

    /// The maximum size of one reply, in bytes.
    pub(crate) fn reply_bytes_max(&self) -> usize {
        REPLY_BYTES_MAX.max(2 * self.value_bytes_max())
    }

    /// Fails once a reply exceeds its bound.
    pub(crate) fn check_reply(&self, reply: &dyn Sink) -> Result<(), Error> {
        self.check_reply_bytes(reply.written_bytes())
    }

    /// As [`Transaction::check_reply`]. A long reply also asks for the memory to double its buffer.
    pub(crate) fn check_reply_bytes(&self, bytes: usize) -> Result<(), Error> {
        if bytes > self.reply_bytes_max() {
            return Err(Error::REPLY_TOO_LARGE);
        }
        if bytes > ADDED_BYTES_MAX { self.context.work.expect_growth(2 * bytes) } else { Ok(()) }
    }

    /// Counts a key or value that is stored in a row.
    pub(super) fn count_added(&mut self, bytes: usize) {
        self.added_bytes += ROW_OVERHEAD_BYTES + bytes;
    }

    /// Stops a transaction whose rows take too much memory. A few bytes of `SETRANGE` or `COPY` add a whole value, so the
    /// check at the commit would come too late.
    pub(crate) fn check_size(&mut self) -> Result<(), Error> {
        if self.added_bytes < ADDED_BYTES_MAX {
            return Ok(());
        }
        self.added_bytes = 0;
        let value_bytes = |row: &Row| {
            row.entry.as_ref().map_or(0, |entry| entry.value().len())
                + row.edit.as_ref().map_or(0, |edit| edit.weight_bytes())
                + row.changes.as_ref().map_or(0, |changes| changes.page_bytes())
        };
        let rows = self
            .rows
            .iter()
            .filter_map(|rows| rows.get())
            .flat_map(|rows| &rows.all)
            .inspect(|_| self.context.work.tick());
        let bytes: usize = rows.map(|(key, row)| ROW_OVERHEAD_BYTES + key.as_bytes().len() + value_bytes(row)).sum();
        let message_bytes: usize =
            self.messages.iter().chain(&self.renames).map(|write| ROW_OVERHEAD_BYTES + write.weight_bytes()).sum();
        let bounds = [2 * self.reply_bytes_max(), 2 * Capacity::new(self.sizes(), true).bytes_max];
        self.context.work.check_bound(bytes + message_bytes, bounds, Error::TRANSACTION_TOO_LARGE)
    }
}
