//! The writes of several transactions that commit together, as one atomic command.
//!
//! Each transaction's writes stay separate and in order, so a key that is written twice gets two revisions. The first
//! write or check of a key carries the condition that the key is as the view showed it. Later transactions read a
//! changed key from the batch, and need no condition for it.
//!
//! After its commit was taken, the batch can go on with further transactions. They run *ahead*, on writes that may still fail, and
//! count only once they are [confirmed](WriteBatch::confirm).

use std::{
    cell::{Cell, RefCell},
    collections::{HashMap, HashSet},
    mem,
    sync::Arc,
};

use state::{
    command::{Atomic, Mode, Once, Receipt, Write},
    ids::{ScopeId, Store},
    kv::Key,
    listing::Listing,
};

use super::Entry;
use crate::{
    error::{Abort, Done},
    seen::Seen,
    views::Views,
};

/// A batch takes no further transaction once it has this many writes and checks, or this many bytes.
const WRITES_MAX: usize = 4_096;
const BYTES_MAX: usize = 512 * 1024;

/// The effects of the transactions that commit together. Later transactions read them on top of their views.
pub struct WriteBatch {
    pub(super) store: Store,
    /// The entry of each changed key after the writes so far, and the number of the last commit that writes or checks it.
    changed: HashMap<Key, (Option<Entry>, Cell<u32>)>,
    /// The number of commits that were taken.
    commits: u32,
    /// The names of the receipts of all commits.
    names: HashSet<Once>,
    /// The keys that were read from the writes of those commits, and have no condition yet.
    inherited: RefCell<Vec<Key>>,
    /// The first expiry among the keys that were read ahead.
    valid_until_ms: Cell<u64>,
    writes: Vec<Write>,
    /// The number and the size of the writes of all commits.
    count: usize,
    bytes: usize,
    listing: Option<Listing>,
    receipts: Vec<Receipt>,
    /// A lower bound on the bytes that the quota has left after the writes so far. `None` if it refuses no write.
    free_bytes: Option<i64>,
    is_closed: bool,
    /// Whether each transaction of the next commit has [taken members](Effects::has_taken), or only read.
    only_takes: bool,
}

/// What one transaction adds to a batch.
#[derive(Default)]
pub struct Effects {
    pub(super) writes: Vec<Write>,
    pub(super) changed: Vec<(Key, Option<Entry>)>,
    pub(super) listing: Option<Listing>,
    /// An upper bound on the change of the scope's usage.
    pub(super) growth_bytes: i64,
    pub(super) renamed_bytes: usize,
    /// Whether it has delivered or removed a member.
    pub(super) has_taken: bool,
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
        let (changed, writes) = (HashMap::with_capacity(steps), Vec::with_capacity(steps));
        Self {
            store,
            changed,
            commits: 0,
            names: HashSet::new(),
            inherited: RefCell::default(),
            valid_until_ms: u64::MAX.into(),
            writes,
            count: 0,
            bytes: 0,
            listing: None,
            receipts: Vec::new(),
            free_bytes,
            is_closed: false,
            only_takes: true,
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

    /// The key's entry, if an earlier transaction has changed the key.
    pub(super) fn get(&self, store: Store, key: &Key) -> Option<&Option<Entry>> {
        let (entry, commit) = if store == self.store { self.changed.get(key)? } else { return None };
        if commit.replace(self.commits) != self.commits {
            self.inherited.borrow_mut().push(key.clone());
        }
        Some(entry)
    }

    /// Notes the expiry of a key that was read ahead. Only a view can tell whether a key has expired.
    pub(super) fn note_expiry(&self, at_ms: u64, now_ms: u64) -> Done {
        if at_ms <= now_ms {
            return Err(Abort::NeedsOwnBatch);
        }
        self.valid_until_ms.update(|until_ms| until_ms.min(at_ms));
        Ok(())
    }

    /// Whether the transactions that ran ahead have read what `views` show. If so, their conditions are completed. The last commit
    /// must have been the scope's only change, and have ended with `revision`.
    ///
    /// # Errors
    /// If `views` cannot tell.
    pub fn confirm(&mut self, views: &Views, scope: ScopeId, revision: u64) -> Result<bool, Abort> {
        let (store, inherited, until_ms) = (self.store, self.inherited.take(), self.valid_until_ms.replace(u64::MAX));
        if views.usage(store, scope)?.revision != revision || views.now_ms(store)? >= until_ms {
            return Ok(false);
        }
        if !self.is_empty() {
            let check = |key| {
                Ok(Write::Check { condition: Seen::of(views.get(store, scope, &key)?.as_ref()).unchanged(), key })
            };
            self.writes.splice(..0, inherited.into_iter().map(check).collect::<Result<Vec<_>, Abort>>()?);
        }
        Ok(true)
    }

    /// Whether the quota may refuse a transaction. The quota is checked for the whole command, so such a transaction
    /// must commit alone: a later delete would otherwise make room for it.
    pub(super) fn may_refuse(&self, growth_bytes: i64) -> bool {
        growth_bytes > 0 && self.free_bytes.is_some_and(|free_bytes| growth_bytes > free_bytes)
    }

    /// Appends the effects of the next transaction.
    pub fn add(
        &mut self,
        Effects { mut writes, changed, listing, growth_bytes, renamed_bytes, has_taken, publishes: _ }: Effects,
    ) {
        self.only_takes &= has_taken || changed.is_empty();
        self.is_closed |= listing.is_some() || self.may_refuse(growth_bytes);
        self.listing = self.listing.take().or(listing);
        self.free_bytes = self.free_bytes.map(|free_bytes| free_bytes.saturating_sub(growth_bytes));
        self.bytes += writes.iter().map(Write::weight_bytes).sum::<usize>() + renamed_bytes;
        self.count += writes.len();
        self.writes.append(&mut writes);
        self.changed.extend(changed.into_iter().map(|(key, entry)| (key, (entry, self.commits.into()))));
    }

    /// Adds a receipt, which must be new at the commit.
    pub fn add_receipt(&mut self, receipt: Receipt) {
        self.bytes += receipt.replies.as_bytes().len();
        self.count += 1;
        self.names.insert(receipt.once);
        self.receipts.push(receipt);
    }

    /// Whether the batch has a receipt with this name.
    pub fn has_receipt(&self, once: Once) -> bool {
        self.names.contains(&once)
    }

    /// The writes that commit the batch, their mode, and whether they may exceed the quota by its
    /// [grace](state::bounds::grace_bytes). `None` if no transaction needs a commit.
    pub fn take_commit(&mut self) -> Option<(Arc<[Write]>, Mode, bool)> {
        self.commits += 1;
        let has_grace = mem::replace(&mut self.only_takes, true);
        let mode = match (self.writes.len(), self.listing.take(), self.receipts.len()) {
            (0, _, 0) => return None,
            (1, None, 0) => Mode::Plain,
            (_, listing, _) => Mode::Atomic(Atomic {
                listing: listing.map(Box::new),
                receipts: mem::take(&mut self.receipts).into(),
                ..Atomic::default()
            }),
        };
        Some((self.writes.drain(..).collect(), mode, has_grace))
    }
}
