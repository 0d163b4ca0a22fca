//! Limits the bytes that a group's state may hold in memory.
//!
//! The leader checks the limit before it proposes a command. The limit is not checked when an entry is applied, because
//! applying must be deterministic and replicas may have different limits. Also, only the leader knows all writes of the
//! group that are in flight.
//!
//! A second limit covers the real memory of the rows, which for short members is many times their bytes. Its last part is a
//! reserve for small scopes: there, a scope may grow only while it holds less than remains free.
//!
//! While the quotas together fit the limit, each byte of a quota is promised its part of the overhead. A scope may always take
//! what it was promised, and never what the others were. A quota that follows the nodes is only what the others leave. It is no promise, so
//! its unused memory is lent.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use arc_swap::ArcSwap;
use state::{
    apply::Shared,
    command::{Command, Expiry, Mode, Write, Writes},
    ids::ScopeId,
    kv::Key,
    outcome::Fault,
    query::{Reader, Stored},
    settings::Capacity,
};
use storage::{Engine, View};

use crate::Error;

/// The length of the longest counter, `i64::MIN`.
const COUNTER_BYTES_MAX: u64 = 20;
/// The reserve is this part of the allowed overhead.
const RESERVE_DIVISOR: u64 = 4;
/// A scope's idempotency records may take this part of the allowed overhead even if it may not grow.
const RECORDS_DIVISOR: u64 = 256;
/// The rows may exceed the limit by this part of it, so that a key that was accepted also gets its deadline, and a delete its idempotency record.
const OVERDRAFT_DIVISOR: u64 = 16;
/// About the memory of an idempotency record, and of each write in it.
const RECORD_BYTES: u64 = 128;
const RECORDED_WRITE_BYTES: u64 = 12;

/// The memory that a command needs, estimated from one member's state and limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct MemoryNeed {
    /// An upper bound on the bytes of keys and values that the command adds.
    pub growth_bytes: u64,
    /// The bytes that must be freed before the command fits. Other commands in flight are not counted.
    pub missing_bytes: u64,
    /// Whether it is real memory that is missing.
    pub lacks_real_memory: bool,
    /// Whether that memory is free, but promised to other scopes. Evicting their keys would not help.
    pub is_promised: bool,
}

/// The quotas for which memory is held back.
#[derive(Debug, Default)]
pub struct Promises {
    /// Their sum.
    pub bytes: u64,
    /// The scopes whose quotas follow the nodes, and are not among them.
    pub lenders: Vec<ScopeId>,
}

/// The memory limit of a group's state, and the bytes reserved for writes in flight.
#[derive(Debug)]
pub(crate) struct MemoryLimit {
    /// The limit on the total size of keys and values, in bytes.
    bytes_max: AtomicU64,
    /// How much more than that the rows may really take, or 0 for no limit.
    overhead_bytes_max: AtomicU64,
    /// An upper bound on the bytes that the writes in flight will add.
    reserved_bytes: AtomicU64,
    promises: ArcSwap<Promises>,
}

impl MemoryLimit {
    pub(crate) fn new(bytes_max: u64, overhead_bytes_max: Option<u64>) -> Self {
        Self {
            bytes_max: bytes_max.into(),
            overhead_bytes_max: overhead_bytes_max.unwrap_or(0).into(),
            reserved_bytes: AtomicU64::new(0),
            promises: ArcSwap::default(),
        }
    }

    fn bytes_max(&self) -> u64 {
        self.bytes_max.load(Ordering::Relaxed)
    }

    fn overhead_bytes_max(&self) -> Option<u64> {
        Some(self.overhead_bytes_max.load(Ordering::Relaxed)).filter(|bytes| *bytes > 0)
    }

    /// The most memory of the rows.
    pub(crate) fn memory_bytes_max(&self) -> u64 {
        self.overhead_bytes_max().map_or(u64::MAX, |bytes| bytes.saturating_add(self.bytes_max()))
    }

    pub(crate) fn set_capacity(&self, capacity: Capacity) {
        self.bytes_max.store(capacity.cache_bytes, Ordering::Relaxed);
        self.overhead_bytes_max.store(capacity.overhead_bytes.unwrap_or(0), Ordering::Relaxed);
    }

    pub(crate) fn set_promises(&self, promises: Arc<Promises>) {
        self.promises.store(promises);
    }

    /// As [`Group::fullness`](crate::Group::fullness).
    pub(crate) fn fullness<E: Engine>(
        &self,
        (scope, quota_bytes): (ScopeId, u64),
        state: &Shared<E>,
    ) -> Result<[f64; 2], Fault> {
        let Some(overhead_bytes) = self.overhead_bytes_max() else { return Ok([0.0; 2]) };
        let (reader, real_bytes) = (state.reader(), state.engine().memory_bytes());
        let own_bytes = reader.weight_bytes(scope)?.min(real_bytes);
        let held_back_bytes = (overhead_bytes / RESERVE_DIVISOR).max(self.with_overhead(self.unused_promises(state)?));
        let free_bytes = self.memory_bytes_max().saturating_sub(real_bytes + held_back_bytes.min(own_bytes));
        let promised_bytes = if self.has_promise(scope) { self.with_overhead(quota_bytes) } else { 0 };
        let part = |bytes: u64, least_bytes: u64| bytes as f64 / (bytes + free_bytes).max(least_bytes).max(1) as f64;
        Ok([part(own_bytes, promised_bytes), part(real_bytes, 0)])
    }

    /// The real memory that a quota of this size is promised.
    fn with_overhead(&self, bytes: u64) -> u64 {
        (bytes as f64 * self.memory_bytes_max() as f64 / self.bytes_max().max(1) as f64) as u64
    }

    /// The sum of the promised quotas, or 0 if they do not fit.
    fn promised_bytes(&self) -> u64 {
        Some(self.promises.load().bytes).filter(|bytes| *bytes <= self.bytes_max()).unwrap_or(0)
    }

    fn has_promise(&self, scope: ScopeId) -> bool {
        self.promised_bytes() > 0 && !self.promises.load().lenders.contains(&scope)
    }

    /// The part of the promised quotas that their scopes do not use.
    fn unused_promises<E: Engine>(&self, state: &Shared<E>) -> Result<u64, Fault> {
        let (reader, promises) = (state.reader(), self.promises.load());
        let of_lenders: u64 =
            promises.lenders.iter().map(|it| Ok(reader.usage(*it)?.bytes)).sum::<Result<_, Fault>>()?;
        Ok(self.promised_bytes().saturating_sub(state.held_bytes().saturating_sub(of_lenders)))
    }

    /// Estimates the memory that a command needs on top of `state`.
    pub(crate) fn need<E: Engine>(&self, command: &Writes, state: &Shared<E>) -> Result<MemoryNeed, Fault> {
        let (held_bytes, real_bytes) = (state.held_bytes(), state.engine().memory_bytes());
        let (growth_bytes, record_bytes) =
            (growth_bytes(command, &state.reader())?, self.record_bytes(command, state)?);
        let (real_excess_bytes, is_promised) =
            self.real_excess(command, state, real_bytes + growth_bytes + record_bytes)?;
        // Eviction counts the bytes of keys and values, and frees their overhead with them.
        let to_evict = (real_excess_bytes as f64 * held_bytes.max(1) as f64 / real_bytes.max(1) as f64).ceil() as u64;
        let excess_bytes = (held_bytes + growth_bytes).saturating_sub(self.bytes_max()).max(to_evict);
        let missing_bytes = if growth_bytes > 0 { excess_bytes } else { to_evict.min(record_bytes) };
        // The leader's rows may take a little more memory than this member's.
        let is_nearer =
            real_bytes as f64 / self.memory_bytes_max() as f64 > held_bytes as f64 / self.bytes_max() as f64;
        Ok(MemoryNeed {
            growth_bytes,
            missing_bytes,
            lacks_real_memory: real_excess_bytes > 0 || is_nearer,
            is_promised,
        })
    }

    /// The real memory that must be freed before the command's scope may grow, and whether it is promised to others.
    fn real_excess<E: Engine>(
        &self,
        command: &Writes,
        state: &Shared<E>,
        real_bytes: u64,
    ) -> Result<(u64, bool), Fault> {
        let Some(overhead_bytes) = self.overhead_bytes_max() else { return Ok((0, false)) };
        let real_bytes_max = self.memory_bytes_max();
        let excess =
            |needed_free_bytes: u64| real_bytes.saturating_add(needed_free_bytes).saturating_sub(real_bytes_max);
        let with_overhead = |bytes: u64| self.with_overhead(bytes);
        // The root key has no quota, and is bound by no promise.
        let promised_bytes = command.quota_bytes.map_or(0, |_| self.promised_bytes());
        let reserve_bytes = overhead_bytes / RESERVE_DIVISOR;
        if excess(reserve_bytes.max(with_overhead(promised_bytes))) == 0 {
            return Ok((0, false));
        }
        let (reader, quota_bytes) =
            (state.reader(), command.quota_bytes.filter(|_| self.has_promise(command.scope)).unwrap_or(0));
        let own_bytes = reader.weight_bytes(command.scope)?;
        if own_bytes < with_overhead(quota_bytes) {
            return Ok((excess(0), false));
        }
        let unused_bytes = if promised_bytes > 0 { self.unused_promises(state)? } else { 0 };
        let own_unused_bytes = quota_bytes.saturating_sub(reader.usage(command.scope)?.bytes);
        let in_reserve = excess(reserve_bytes.min(own_bytes));
        let in_promises = excess(with_overhead(unused_bytes.saturating_sub(own_unused_bytes)));
        Ok((in_reserve.max(in_promises), in_promises > in_reserve))
    }

    /// The real memory that the command's idempotency records need, if its scope has many. Those of a delete need none while the scope's records
    /// take less than is left of the overdraft.
    fn record_bytes<E: Engine>(&self, command: &Writes, state: &Shared<E>) -> Result<u64, Fault> {
        let (Mode::Atomic(atomic), Some(overhead_bytes)) = (&command.mode, self.overhead_bytes_max()) else {
            return Ok(0);
        };
        let records = atomic.once.iter().len() + atomic.receipts.len();
        if records == 0 {
            return Ok(0);
        }
        let mut allowed_bytes = overhead_bytes / RECORDS_DIVISOR;
        if command.frees_space() {
            let real_bytes_max = self.memory_bytes_max() + self.memory_bytes_max() / OVERDRAFT_DIVISOR;
            allowed_bytes = allowed_bytes.max(real_bytes_max.saturating_sub(state.engine().memory_bytes()));
        }
        if state.reader().record_bytes(command.scope)? <= allowed_bytes {
            return Ok(0);
        }
        Ok(records as u64 * RECORD_BYTES + command.writes.len() as u64 * RECORDED_WRITE_BYTES)
    }

    /// Reserves memory for a command. The caller drops the reservation when the command has its outcome.
    ///
    /// The check is conservative: the stored bytes plus all writes in flight must fit, with each write counted as a new
    /// key. Only if that check fails are the current sizes of this command's keys looked up. So deletes, and writes
    /// that do not grow their keys, are always accepted, unless they add to a scope's many idempotency records, or to
    /// deadlines that have outgrown the limit.
    ///
    /// # Errors
    /// [`Error::MemoryFull`]; [`Error::Stopped`] when the state cannot be read.
    pub(crate) fn reserve<E: Engine>(&self, command: &Command, state: &Shared<E>) -> Result<Reservation<'_>, Error> {
        let nothing = Reservation { limit: self, bytes: 0 };
        // Each access count is a row.
        if matches!(command, Command::Accessed(_)) && state.engine().memory_bytes() > self.memory_bytes_max() {
            return Err(Error::MemoryFull);
        }
        let Some(command) = command.writes() else { return Ok(nothing) };
        let record_bytes = self.record_bytes(command, state).map_err(|_| Error::Stopped)?;
        let real_excess_bytes =
            |real_bytes| self.real_excess(command, state, real_bytes).map(|(bytes, _)| bytes).or(Err(Error::Stopped));
        if record_bytes > 0 && real_excess_bytes(state.engine().memory_bytes() + record_bytes)? > 0 {
            return Err(Error::MemoryFull);
        }
        let over_bytes = state.engine().memory_bytes().saturating_sub(self.memory_bytes_max());
        if over_bytes > self.memory_bytes_max() / OVERDRAFT_DIVISOR
            && adds_deadline(command, &state.reader()).map_err(|_| Error::Stopped)?
        {
            return Err(Error::MemoryFull);
        }
        let bytes: u64 = command.writes.iter().map(bytes_of).sum();
        if bytes == 0 || self.bytes_max() == u64::MAX {
            return Ok(nothing);
        }
        let reserved_bytes = self.reserved_bytes.fetch_add(bytes, Ordering::AcqRel) + bytes;
        let reservation = Reservation { limit: self, bytes };
        let (held_bytes, real_bytes) = (state.held_bytes(), state.engine().memory_bytes());
        let excess_bytes = held_bytes.saturating_add(reserved_bytes).saturating_sub(self.bytes_max());
        let excess_bytes = excess_bytes.max(real_excess_bytes(real_bytes + reserved_bytes)?);
        if excess_bytes == 0 {
            return Ok(reservation);
        }
        let growth_bytes = growth_bytes(command, &state.reader()).map_err(|_| Error::Stopped)?;
        if growth_bytes == 0 || excess_bytes + growth_bytes <= bytes { Ok(reservation) } else { Err(Error::MemoryFull) }
    }
}

/// Whether the command gives a stored key its first deadline.
fn adds_deadline<V: View>(command: &Writes, state: &Reader<V>) -> Result<bool, Fault> {
    for write in &*command.writes {
        if let Write::Touch { ttl_ms: Some(_), .. }
        | Write::Put { expiry: Some(Expiry::After(_)), .. }
        | Write::Edit { expiry: Some(Expiry::After(_)), .. }
        | Write::Patch { expiry: Some(Expiry::After(_)), .. } = write
            && state.peek(command.scope, write.key())?.is_some_and(|stored| stored.slot().is_none())
        {
            return Ok(true);
        }
    }
    Ok(false)
}

/// An upper bound on the bytes that a write adds to an empty state.
fn bytes_of(write: &Write) -> u64 {
    let key_bytes = write.key().as_bytes().len() as u64;
    match write {
        Write::Put { value, .. } => key_bytes + value.as_bytes().len() as u64,
        Write::Edit { edit, .. } => key_bytes + edit.weight_bytes() as u64,
        Write::Patch { patch, .. } => key_bytes + patch.weight_bytes() as u64,
        Write::Add { .. } => key_bytes + COUNTER_BYTES_MAX,
        Write::Delete { .. }
        | Write::Touch { .. }
        | Write::Check { .. }
        | Write::DeleteUpTo { .. }
        | Write::Rename { .. }
        | Write::Publish { .. }
        | Write::Script { .. } => 0,
    }
}

/// An upper bound on the bytes that a command adds to `state`. A key that is written several times counts once.
fn growth_bytes<V: View>(command: &Writes, state: &Reader<V>) -> Result<u64, Fault> {
    // An independent write can be refused alone, so no other write may count on the bytes that it frees.
    let is_atomic = !matches!(command.mode, Mode::Independent(_));
    // Each key's size before and after the command.
    let mut sizes: BTreeMap<&Key, (u64, u64)> = BTreeMap::new();
    for write in &*command.writes {
        let key = write.key();
        let stored = state.peek(command.scope, key)?;
        let key_bytes = key.as_bytes().len() as u64;
        let before = stored.as_ref().map_or(0, |stored| key_bytes + stored.content_bytes());
        let earlier = sizes.get(key).map(|(_, after)| *after);
        let after = match write {
            Write::Add { delta, .. } if earlier.is_none() => key_bytes + sum_bytes(stored.as_ref(), *delta),
            Write::Add { .. } | Write::Put { .. } | Write::Delete { .. } => bytes_of(write),
            Write::Edit { edit, .. } => key_bytes + edit.bytes_after,
            Write::Patch { patch, .. } => key_bytes + u64::from(patch.length),
            Write::Rename { from, .. } => {
                let from_bytes = from.as_bytes().len() as u64;
                let stored_bytes = state.peek(command.scope, from)?.map_or(0, |it| from_bytes + it.content_bytes());
                let (_, moved_bytes) = sizes.entry(from).or_insert((stored_bytes, stored_bytes));
                key_bytes + std::mem::take(moved_bytes).saturating_sub(from_bytes)
            }
            Write::Touch { .. }
            | Write::Check { .. }
            | Write::DeleteUpTo { .. }
            | Write::Publish { .. }
            | Write::Script { .. } => continue,
        };
        sizes.insert(key, (before, if is_atomic { after } else { after.max(earlier.unwrap_or(before)) }));
    }
    let (before, after) = sizes.values().fold((0, 0), |sums, size| (sums.0 + size.0, sums.1 + size.1));
    Ok(u64::saturating_sub(after, before))
}

/// The length of a counter's text after adding `delta`. This misses an extra digit that only concurrent additions
/// together produce.
fn sum_bytes(stored: Option<&Stored>, delta: i64) -> u64 {
    let value = stored.and_then(|stored| str::from_utf8(stored.value()).ok()?.parse::<i64>().ok());
    value.unwrap_or(0).saturating_add(delta).to_string().len() as u64
}

/// The bytes reserved for a command in flight. Dropping this releases them.
pub(crate) struct Reservation<'a> {
    limit: &'a MemoryLimit,
    bytes: u64,
}

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        self.limit.reserved_bytes.fetch_sub(self.bytes, Ordering::AcqRel);
    }
}
