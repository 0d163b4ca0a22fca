//! How much a group's state may hold in memory.
//!
//! The leader checks the limit before it proposes, and nobody checks it when an entry is applied: every replica must do
//! the same with an entry, and one that has less memory than the others would not. The leader also knows what no state
//! shows: all writes of the group that are on their way.

use std::sync::atomic::{AtomicU64, Ordering};

use state::{
    command::{Admitted, Command, Data, Transaction, Write},
    query::Reader,
};
use storage::View;

use crate::Error;

/// The limit on a group's state, and the bytes that are on their way into it.
#[derive(Debug)]
pub(crate) struct MemoryLimit {
    /// The most bytes of keys and values.
    bytes_max: u64,
    /// Upper bound of what the writes on their way will add, in bytes.
    reserved_bytes: AtomicU64,
}

impl MemoryLimit {
    pub(crate) fn new(bytes_max: u64) -> Self {
        Self { bytes_max, reserved_bytes: AtomicU64::new(0) }
    }

    /// Reserves the command's bytes until the returned value is dropped, which is when the command has its outcome.
    ///
    /// The rule is simple and errs on the safe side: the bytes that the state holds must fit together with all that is
    /// on its way, counted as if each write were of a new key. Only past that limit are the keys' present sizes looked
    /// up. So a write that does not grow its keys is always accepted, and so is a delete.
    ///
    /// # Errors
    /// [`Error::MemoryFull`]; [`Error::Stopped`] when the state cannot be read.
    pub(crate) fn reserve<V: View>(
        &self,
        command: &Command,
        state: impl FnOnce() -> Reader<V>,
    ) -> Result<Reservation<'_>, Error> {
        let nothing = Reservation { limit: self, bytes: 0 };
        let data = match command {
            Command::Data(data)
            | Command::Admitted(Admitted { data, .. })
            | Command::Transaction(Transaction { data, .. }) => data,
            Command::Execute(execute) => &execute.data,
            Command::Pipeline(pipeline) => &pipeline.data,
            Command::Guarded(guarded) => &guarded.execute.data,
            Command::Admin(_)
            | Command::Cleanup(_)
            | Command::Registry(_)
            | Command::Fence(_)
            | Command::Flush(_)
            | Command::NoteBackup(_)
            | Command::RaiseLevel(_)
            | Command::Expire(_)
            | Command::Sighted(_)
            | Command::Evict(_) => return Ok(nothing),
        };
        let bytes: u64 = data.writes.iter().map(bytes_of).sum();
        if bytes == 0 || self.bytes_max == u64::MAX {
            return Ok(nothing);
        }
        let reserved_bytes = self.reserved_bytes.fetch_add(bytes, Ordering::AcqRel) + bytes;
        let reservation = Reservation { limit: self, bytes };
        let state = state();
        let held_bytes = state.totals().map_err(|_| Error::Stopped)?.bytes;
        if held_bytes.saturating_add(reserved_bytes) <= self.bytes_max || bytes <= present_bytes(data, &state)? {
            Ok(reservation)
        } else {
            Err(Error::MemoryFull)
        }
    }
}

/// What a write adds to an empty state.
fn bytes_of(write: &Write) -> u64 {
    match write {
        Write::Put { key, value, .. } | Write::PutExpiring { key, value, .. } => {
            (key.as_bytes().len() + value.as_bytes().len()) as u64
        }
        Write::Delete { .. }
        | Write::Bump { .. }
        | Write::BumpIf { .. }
        | Write::Touch { .. }
        | Write::Check { .. }
        | Write::DeleteUpTo { .. }
        | Write::Add { .. } => 0,
    }
}

/// What the keys that are to be written take now.
fn present_bytes<V: View>(data: &Data, state: &Reader<V>) -> Result<u64, Error> {
    let mut bytes = 0;
    for write in &data.writes {
        if let Write::Put { key, .. } | Write::PutExpiring { key, .. } = write
            && let Some(stored) = state.get(data.scope, key).map_err(|_| Error::Stopped)?
        {
            bytes += (key.as_bytes().len() + stored.value().len()) as u64;
        }
    }
    Ok(bytes)
}

/// Bytes that a command on its way may add.
pub(crate) struct Reservation<'a> {
    limit: &'a MemoryLimit,
    bytes: u64,
}

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        self.limit.reserved_bytes.fetch_sub(self.bytes, Ordering::AcqRel);
    }
}
