//! The bounds on the sizes of a transaction: its keys and values, its rows, and its replies.

use resp::reply::Sink;
use state::{
    api_keys::Entity,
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

impl Transaction<'_> {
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
        if reply.written_bytes() > self.reply_bytes_max() { Err(Error::REPLY_TOO_LARGE) } else { Ok(()) }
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
        };
        let rows = self.values.iter().chain(&self.cache);
        let bytes: usize = rows.map(|(key, row)| ROW_OVERHEAD_BYTES + key.as_bytes().len() + value_bytes(row)).sum();
        let message_bytes: usize =
            self.messages.iter().chain(&self.renames).map(|write| ROW_OVERHEAD_BYTES + write.weight_bytes()).sum();
        if bytes + message_bytes <= 2 * self.reply_bytes_max() { Ok(()) } else { Err(Error::TRANSACTION_TOO_LARGE) }
    }
}
