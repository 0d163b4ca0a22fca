//! The writes of several transactions that commit together, as one atomic command.
//!
//! Each transaction's writes stay separate and in order, so a key that is written twice gets two revisions. The first
//! write or check of a key carries the condition that the key is as the view showed it. Later transactions read a
//! changed key from the batch, and need no condition for it.
//!
//! After its commit was taken, the batch can go on with further transactions. They run *ahead*, on writes that may still fail, so
//! their commit needs a [link](state::link).

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, HashSet},
    mem,
    sync::Arc,
};

use lua::Digest;
use smallvec::SmallVec;
use state::{
    collection::{Kind, stream},
    command::{Atomic, Condition, Mode, Once, Receipt, Write},
    ids::{ScopeId, Store},
    kv::Key,
    listing::Listing,
    usage::{Intent, Purpose},
};

use super::{
    Base, Entry,
    recycled::Recycled,
    table::{Known, Table},
};
use crate::{
    error::{Abort, Done},
    source::Source,
    views::Views,
};

/// A batch takes no further transaction once it has this many writes and checks, or this many bytes.
const WRITES_MAX: usize = 4_096;
const BYTES_MAX: usize = 512 * 1024;

/// The effects of the transactions that commit together. Later transactions read them on top of their views.
pub struct WriteBatch {
    pub(super) store: Store,
    table: RefCell<Recycled<Table>>,
    /// The number of commits that were taken.
    commits: u32,
    /// The names of the receipts of all commits.
    names: HashSet<Once, foldhash::fast::RandomState>,
    /// Whether a transaction of the next commit has looked a key up.
    has_read: Cell<bool>,
    /// The first expiry among the keys that were read ahead.
    valid_until_ms: Cell<u64>,
    writes: Vec<Write>,
    /// The number and the size of the writes of all commits.
    count: usize,
    bytes: usize,
    listing: Option<Listing>,
    receipts: Vec<Receipt>,
    scripts: BTreeMap<Digest, Source>,
    /// A lower bound on the bytes that the quota has left after the writes so far. `None` if it refuses no write.
    free_bytes: Option<i64>,
    is_closed: bool,
    /// What the transactions of the next commit do to queues. `None` while they only read.
    intent: Option<Intent>,
}

/// What one transaction adds to a batch.
#[derive(Default)]
pub struct Effects {
    pub(super) writes: SmallVec<[Write; 1]>,
    pub(super) changed: SmallVec<[(Key, Option<Entry>); 1]>,
    pub(super) listing: Option<Listing>,
    /// An upper bound on the change of the scope's usage.
    pub(super) growth_bytes: i64,
    pub(super) renamed_bytes: usize,
    pub(super) purpose: Purpose,
    pub(super) has_popped: bool,
    /// Whether the writes include a message.
    pub publishes: bool,
}

impl Effects {
    /// Whether the transaction changes a key or publishes a message.
    pub fn needs_commit(&self) -> bool {
        !self.changed.is_empty() || self.publishes
    }
}

impl WriteBatch {
    /// An empty batch, with capacity for one write of each of `steps` transactions. `free_bytes` is what the quota has left,
    /// or `None` if it refuses no write.
    pub fn new(store: Store, free_bytes: Option<i64>, steps: usize) -> Self {
        Self {
            store,
            table: RefCell::default(),
            commits: 0,
            names: HashSet::default(),
            has_read: false.into(),
            valid_until_ms: u64::MAX.into(),
            writes: Vec::with_capacity(steps),
            count: 0,
            bytes: 0,
            listing: None,
            receipts: Vec::new(),
            scripts: BTreeMap::new(),
            free_bytes,
            is_closed: false,
            intent: None,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.writes.is_empty()
    }

    pub(super) fn is_ahead(&self) -> bool {
        self.commits > 0
    }

    /// Whether the view alone shows the current state.
    pub(super) fn is_new(&self) -> bool {
        self.is_empty() && !self.is_ahead()
    }

    /// Whether the batch takes no further transaction.
    pub fn is_full(&self) -> bool {
        self.is_closed || self.count >= WRITES_MAX || self.bytes >= BYTES_MAX
    }

    /// The key's entry after the earlier transactions, and where that comes from.
    pub(super) fn find(
        &self,
        views: &Views,
        place: (Store, ScopeId),
        key: &Key,
    ) -> Result<(Base, Option<Entry>), Abort> {
        self.has_read.set(true);
        let mut table = self.table.borrow_mut();
        let table = table.get_mut();
        if place.0 != self.store {
            return table.read(views, place, key);
        }
        let Some(Known { base, entry, .. }) = table.known.get(key) else {
            return table.read(views, place, key).inspect(|(base, entry)| table.keep(key, *base, entry));
        };
        Ok((*base, entry.clone()))
    }

    /// Notes the expiry of a key that was read ahead. Only a view can tell whether a key has expired.
    pub(super) fn note_expiry(&self, at_ms: u64, now_ms: u64) -> Done {
        if at_ms <= now_ms {
            return Err(Abort::NeedsOwnBatch);
        }
        self.valid_until_ms.update(|until_ms| until_ms.min(at_ms));
        Ok(())
    }

    /// Whether the transactions since the last call have looked a key up, and when the first key that they have read ahead expires.
    pub fn take_reads(&mut self) -> (bool, u64) {
        (self.has_read.take(), self.valid_until_ms.replace(u64::MAX))
    }

    /// Whether the quota may refuse a transaction. The quota is checked for the whole command, so such a transaction
    /// must commit alone: a later delete would otherwise make room for it.
    pub(super) fn may_refuse(&self, growth_bytes: i64) -> bool {
        growth_bytes > 0 && self.free_bytes.is_some_and(|free_bytes| growth_bytes > free_bytes)
    }

    /// Appends the effects of the next transaction.
    pub fn add(
        &mut self,
        Effects { writes, changed, listing, growth_bytes, renamed_bytes, purpose, has_popped, publishes: _ }: Effects,
    ) {
        if !changed.is_empty() {
            let purpose = self.intent.as_ref().map_or(purpose, |earlier| earlier.purpose.and(purpose));
            let intent = self.intent.get_or_insert_default();
            intent.purpose = purpose;
            intent.popped_bytes.extend((has_popped && growth_bytes < 0).then(|| growth_bytes.unsigned_abs()));
        }
        self.is_closed |= listing.is_some() || self.may_refuse(growth_bytes);
        self.listing = self.listing.take().or(listing);
        self.free_bytes = self.free_bytes.map(|free_bytes| free_bytes.saturating_sub(growth_bytes));
        self.bytes += renamed_bytes;
        let (known, commit) = (&mut self.table.get_mut().get_mut().known, Some(self.commits));
        for write in writes {
            // One check of a key is enough for a commit.
            if let Write::Check { key, condition: Condition::Unchanged { .. } } = &write
                && known.get_mut(key).is_some_and(|known| mem::replace(&mut known.commit, commit) == commit)
            {
                continue;
            }
            (self.count, self.bytes) = (self.count + 1, self.bytes + write.weight_bytes());
            self.writes.push(write);
        }
        for (key, entry) in changed {
            known.insert(key, Known { base: Base::Batch, entry, commit });
        }
    }

    /// The keys to which the next commit adds elements for blocked clients, from the write at this position on. Each comes with its type and
    /// a number of elements. The position then moves to the end.
    pub fn supplies(&self, position: &mut usize) -> Vec<(&Key, Kind, u64)> {
        let (table, mut supplies) = (self.table.borrow(), BTreeMap::new());
        for write in &self.writes[mem::replace(position, self.writes.len())..] {
            let Write::Edit { key, edit, .. } = write else { continue };
            let members = || table.get()?.known.get(key)?.entry.as_ref()?.members();
            let mut added = edit.changes().filter(|(_, value)| value.is_some());
            let count = match edit.kind {
                Kind::List | Kind::SortedSet if added.next().is_some() => {
                    members().map_or(0, |members| members.summary().length)
                }
                Kind::Stream => {
                    added.filter(|(name, _)| name.starts_with(stream::ENTRIES)).count() as u64
                        + supplies.get(key).map_or(0, |(_, count)| *count)
                }
                _ => continue,
            };
            supplies.insert(key, (edit.kind, count));
        }
        supplies.into_iter().map(|(key, (kind, count))| (key, kind, count)).collect()
    }

    /// Adds a receipt, which must be new at the commit.
    pub fn add_receipt(&mut self, receipt: Receipt) {
        self.bytes += receipt.replies.as_bytes().len();
        self.count += 1;
        self.names.insert(receipt.once);
        self.receipts.push(receipt);
    }

    /// Lets the next commit store a script.
    pub fn add_script(&mut self, source: &Source) {
        if source.add_to(&mut self.scripts) {
            (self.count, self.bytes) = (self.count + 1, self.bytes + source.as_ref().len());
        }
    }

    /// Whether the batch has a receipt with this name.
    pub fn has_receipt(&self, once: Once) -> bool {
        self.names.contains(&once)
    }

    /// The writes that commit the batch, their mode, and their intent. `None` if no transaction needs a commit.
    pub fn take_commit(&mut self) -> Option<(Arc<[Write]>, Mode, Intent)> {
        self.commits += 1;
        while let Some((_, source)) = self.scripts.pop_first() {
            self.writes.push(source.to_write());
        }
        let intent = self.intent.take().unwrap_or_default();
        let mode = match (self.writes.len(), self.listing.take(), self.receipts.len()) {
            (0, _, 0) => return None,
            (1, None, 0) => Mode::Plain,
            (_, listing, _) => Mode::Atomic(Atomic {
                listing: listing.map(Box::new),
                receipts: mem::take(&mut self.receipts).into(),
                ..Atomic::default()
            }),
        };
        Some((self.writes.drain(..).collect(), mode, intent))
    }
}
