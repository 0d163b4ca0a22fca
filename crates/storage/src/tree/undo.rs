//! The undo log, from which a tree's older clones read the rows as they were before a change in place.
//!
//! 1. Each change gets the next *version*. Its record has the former value, if any, and the version of the leaf's previous change.
//! 2. A clone has the version at which it was made. If a leaf has a later one, the clone follows that leaf's records back.
//! 3. A full log is replaced, and is freed with the last clone that has it. Those clones do not know the next log. So a branch
//!    must be copied once before its leaves are changed under that log.
//!
//! A clone of any age therefore pins one log, and at most one copy of each node.

use std::{
    iter,
    sync::{
        PoisonError, RwLock, RwLockReadGuard,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

/// The changes after the version [`UndoLog::base`].
pub(super) struct UndoLog {
    /// Also tells the log from those before it.
    pub(super) base: u64,
    /// The version of the last record. Only the writer reads it.
    newest: AtomicU64,
    bytes_max: usize,
    records: RwLock<Records>,
}

#[derive(Default)]
struct Records {
    heads: Vec<Head>,
    /// Each record's key and former value.
    bytes: Vec<u8>,
}

struct Head {
    previous: u64,
    slot: u16,
    was_there: bool,
    /// Where the key begins, where the value begins, and where it ends.
    offsets: [u32; 3],
}

/// A row as it was before a change.
pub(super) struct Record<'a> {
    pub(super) key: &'a [u8],
    /// `None` if the change has inserted the row.
    pub(super) value: Option<&'a [u8]>,
    pub(super) slot: usize,
    /// The version of its leaf.
    pub(super) previous: u64,
}

/// Why a change cannot be made in place.
pub(super) enum Declined {
    LogFull,
    Otherwise,
}

impl UndoLog {
    pub(super) fn new(base: u64, bytes_max: usize) -> Self {
        Self { base, newest: base.into(), bytes_max, records: RwLock::default() }
    }

    pub(super) fn newest(&self) -> u64 {
        self.newest.load(Relaxed)
    }

    /// Appends a record and returns its version. It does not wait for readers. A full log stays full.
    pub(super) fn push(&self, Record { key, value, slot, previous }: Record<'_>) -> Result<u64, Declined> {
        let Records { heads, bytes } = &mut *self.records.try_write().map_err(|_| Declined::Otherwise)?;
        if bytes.len() + size_of_val(&heads[..]) >= self.bytes_max {
            return Err(Declined::LogFull);
        }
        if heads.is_empty() {
            // Growing would copy the log while readers wait.
            bytes.reserve_exact(self.bytes_max);
            heads.reserve_exact(self.bytes_max / (2 * size_of::<Head>()));
        }
        let (was_there, value) = (value.is_some(), value.unwrap_or_default());
        let offsets = [0, key.len(), key.len() + value.len()].map(|offset| (bytes.len() + offset) as u32);
        bytes.extend_from_slice(key);
        bytes.extend_from_slice(value);
        heads.push(Head { previous, slot: slot as u16, was_there, offsets });
        self.newest.store(self.base + heads.len() as u64, Relaxed);
        Ok(self.newest())
    }

    /// The records that are later than `version`.
    pub(super) fn since(&self, version: u64) -> Later<'_> {
        Later { records: self.records.read().unwrap_or_else(PoisonError::into_inner), base: self.base, version }
    }
}

/// The changes that a clone must not see.
pub(super) struct Later<'a> {
    records: RwLockReadGuard<'a, Records>,
    base: u64,
    version: u64,
}

impl Later<'_> {
    fn get(&self, version: u64) -> Option<Record<'_>> {
        if version <= self.version {
            return None;
        }
        let Records { heads, bytes } = &*self.records;
        let &Head { previous, slot, was_there, offsets } = heads.get((version - self.base - 1) as usize)?;
        let [key, value, end] = offsets.map(|offset| offset as usize);
        Some(Record {
            key: &bytes[key..value],
            value: was_there.then(|| &bytes[value..end]),
            slot: slot.into(),
            previous,
        })
    }

    /// Those of the leaf that has `version`, the newest first.
    pub(super) fn of_leaf(&self, version: u64) -> impl Iterator<Item = Record<'_>> {
        iter::successors(self.get(version), |record| self.get(record.previous))
    }

    /// The oldest record of the row that is now at `slot` of that leaf.
    pub(super) fn of_row(&self, version: u64, mut slot: usize) -> Option<Record<'_>> {
        let mut oldest = None;
        for record in self.of_leaf(version) {
            match record.value {
                None if record.slot == slot => return Some(record),
                None => slot -= usize::from(record.slot < slot),
                Some(_) if record.slot == slot => oldest = Some(record),
                Some(_) => {}
            }
        }
        oldest
    }

    /// Those of all leaves.
    pub(super) fn all(&self) -> impl Iterator<Item = Record<'_>> {
        (self.version + 1..).map_while(|version| self.get(version))
    }
}
