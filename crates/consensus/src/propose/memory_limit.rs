//! How much a group's state may hold in memory.
//!
//! The leader checks the limit before it proposes, and nobody checks it when an entry is applied: every replica must do
//! the same with an entry, and one that has less memory than the others would not. The leader also knows what no state
//! shows: all writes of the group that are on their way.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicU64, Ordering},
};

use state::{
    command::{Command, Mode, Write, Writes},
    kv::Key,
    outcome::Fault,
    query::{Reader, Stored},
};
use storage::{Engine, View};

use crate::{Error, Group};

/// The length of the longest counter, `i64::MIN`.
const COUNTER_BYTES_MAX: u64 = 20;

/// The memory that a command needs, by one member's state and limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct MemoryNeed {
    /// The most bytes of keys and values that the command adds.
    pub growth_bytes: u64,
    /// The bytes that must be freed before the command fits. Other commands in flight are not counted.
    pub missing_bytes: u64,
}

impl<E: Engine> Group<E> {
    /// Estimates the memory that a command needs. The leader decides by its own state, which may be newer.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub fn memory_need(&self, command: &Writes) -> Result<MemoryNeed, Fault> {
        let state = self.local();
        let growth_bytes = growth_bytes(command, &state)?;
        let excess_bytes = (state.totals()?.bytes + growth_bytes).saturating_sub(self.memory_limit().bytes_max);
        Ok(MemoryNeed { growth_bytes, missing_bytes: if growth_bytes == 0 { 0 } else { excess_bytes } })
    }
}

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
    /// on its way, counted as if each write were of a new key. Only past that limit are the present sizes of this
    /// command's keys looked up. So a write that does not grow its keys is always accepted, and so is a delete.
    ///
    /// # Errors
    /// [`Error::MemoryFull`]; [`Error::Stopped`] when the state cannot be read.
    pub(crate) fn reserve<V: View>(
        &self,
        command: &Command,
        state: impl FnOnce() -> Reader<V>,
    ) -> Result<Reservation<'_>, Error> {
        let nothing = Reservation { limit: self, bytes: 0 };
        let Some(command) = command.writes() else { return Ok(nothing) };
        let bytes: u64 = command.writes.iter().map(bytes_of).sum();
        if bytes == 0 || self.bytes_max == u64::MAX {
            return Ok(nothing);
        }
        let reserved_bytes = self.reserved_bytes.fetch_add(bytes, Ordering::AcqRel) + bytes;
        let reservation = Reservation { limit: self, bytes };
        let state = state();
        let held_bytes = state.totals().map_err(|_| Error::Stopped)?.bytes;
        let excess_bytes = held_bytes.saturating_add(reserved_bytes).saturating_sub(self.bytes_max);
        if excess_bytes == 0 {
            return Ok(reservation);
        }
        let growth_bytes = growth_bytes(command, &state).map_err(|_| Error::Stopped)?;
        if growth_bytes == 0 || excess_bytes + growth_bytes <= bytes { Ok(reservation) } else { Err(Error::MemoryFull) }
    }
}

/// The most bytes that a write adds to an empty state.
fn bytes_of(write: &Write) -> u64 {
    let key_bytes = write.key().as_bytes().len() as u64;
    match write {
        Write::Put { value, .. } => key_bytes + value.as_bytes().len() as u64,
        Write::Add { .. } => key_bytes + COUNTER_BYTES_MAX,
        Write::Delete { .. } | Write::Touch { .. } | Write::Check { .. } | Write::DeleteUpTo { .. } => 0,
    }
}

/// The most bytes that a command adds to `state`. Each key counts once, however often it is written.
fn growth_bytes<V: View>(command: &Writes, state: &Reader<V>) -> Result<u64, Fault> {
    // An independent write can be refused alone, so no other write may count on the bytes that it frees.
    let is_atomic = !matches!(command.mode, Mode::Independent(_));
    // Each key's size before and after the command.
    let mut sizes: BTreeMap<&Key, (u64, u64)> = BTreeMap::new();
    for write in &*command.writes {
        let key = write.key();
        let stored = state.get(command.scope, key)?;
        let key_bytes = key.as_bytes().len() as u64;
        let before = stored.as_ref().map_or(0, |stored| key_bytes + stored.value().len() as u64);
        let earlier = sizes.get(key).map(|(_, after)| *after);
        let after = match write {
            Write::Add { delta, .. } if earlier.is_none() => key_bytes + sum_bytes(stored.as_ref(), *delta),
            Write::Add { .. } | Write::Put { .. } | Write::Delete { .. } => bytes_of(write),
            Write::Touch { .. } | Write::Check { .. } | Write::DeleteUpTo { .. } => continue,
        };
        sizes.insert(key, (before, if is_atomic { after } else { after.max(earlier.unwrap_or(before)) }));
    }
    let (before, after) = sizes.values().fold((0, 0), |sums, size| (sums.0 + size.0, sums.1 + size.1));
    Ok(u64::saturating_sub(after, before))
}

/// The length of a counter after an addition. Concurrent additions that together gain a digit are not noticed.
fn sum_bytes(stored: Option<&Stored>, delta: i64) -> u64 {
    let value = stored.and_then(|stored| str::from_utf8(stored.value()).ok()?.parse::<i64>().ok());
    value.unwrap_or(0).saturating_add(delta).to_string().len() as u64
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
