//! Reads the state, through pure functions over one consistent view.
//!
//! A reader is immutable and never waits for the writer. The caller must make sure that the view is fresh enough. It
//! also has the clock, so it must check whether an API key or a data key has expired.

use std::{collections::BTreeMap, iter};

use storage::{Bytes, KeyRange, View};

use crate::{
    applied::{Applied, Totals},
    bounds::{ACCESS_COUNT_MAX, DELETIONS_PAGE_MAX, EXPIRIES_PAGE_MAX},
    command::LastBackup,
    ids::{ScopeId, Slot, Store},
    kv::{Key, Page, PageStart},
    layout::{
        self, CacheStart, EvictedKeys, Flushed, Horizon, RecordBytes, SpaceUsage,
        members::{self, MemberCounts},
        row,
        spaces::own_parts,
        twins::Twins,
    },
    outcome::Fault,
    registry::RegistryState,
    settings::Declarations,
    space::Space,
    usage::{Account, Expired},
};
pub use crate::{layout::scripts::Scripts, usage::Usage};

mod api_keys;
mod history;
mod labels;
mod listing;
pub(crate) mod moves;
mod receipts;
mod sample;
mod scripts;
mod stored;
mod summaries;

pub(crate) use self::receipts::last_receipt;
pub use self::{
    sample::Candidate,
    stored::{Borrowed, Stored},
    summaries::SummaryScan,
};

/// The result of [`Reader::expiries_due`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExpiriesDue {
    /// The scopes that have expired keys or an index row for a slot that has passed, each with that slot. A scope can
    /// appear once for each of its slots. At most [`EXPIRIES_PAGE_MAX`].
    pub scopes: Vec<(ScopeId, Slot)>,
    /// The earliest slot in the index, or `None` if there is none.
    pub from: Option<Slot>,
}

/// A key in a page of iterate. It shares the stored row's key without copying it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredKey {
    row_key: Bytes,
    key_start: usize,
}

impl StoredKey {
    /// The client's key.
    pub fn as_bytes(&self) -> &[u8] {
        &self.row_key[self.key_start..]
    }
}

/// Reads one consistent view of one store. The Cache has no API keys, aliases or registry, so the methods
/// for those find nothing there.
#[derive(Clone)]
pub struct Reader<V: View> {
    view: V,
    store: Store,
    /// False if no scope has [flushed](Flushed) rows, which saves a lookup for each read.
    may_have_flushed: bool,
    twins: Twins,
    pace: fn(),
}

impl<V: View> Reader<V> {
    pub(crate) fn new(view: V, store: Store, may_have_flushed: bool, twins: Twins, pace: fn()) -> Self {
        Self { view, store, may_have_flushed, twins, pace }
    }

    /// The id under which a scope's keys are stored.
    #[inline]
    pub(crate) fn live(&self, scope: ScopeId) -> Result<ScopeId, Fault> {
        self.twins.live(&self.view, scope)
    }

    #[inline]
    pub(crate) fn horizon(&self, scope: ScopeId) -> Result<Horizon, Fault> {
        if self.may_have_flushed {
            Ok(Horizon::of(&self.view, scope)?.paced(self.pace))
        } else {
            Ok(Horizon::default())
        }
    }

    /// The parts of a range that may have keys of a space. An empty space has none, however many flushed rows are left.
    fn parts(&self, (scope, space): (ScopeId, Space), mut range: KeyRange) -> Result<(Horizon, [KeyRange; 2]), Fault> {
        let horizon = self.horizon(scope)?;
        if horizon.hides_any() && self.usage_in(scope, space)?.keys == 0 {
            range.end = Some(range.start.clone());
        }
        Ok((horizon, own_parts(range, (self.store, scope), space)))
    }

    pub(crate) fn view(&self) -> &V {
        &self.view
    }

    /// The store that this reader belongs to.
    pub fn store(&self) -> Store {
        self.store
    }

    /// The value at `key`, if there is one. It may have expired.
    pub fn get(&self, scope: ScopeId, key: &Key) -> Result<Option<Stored>, Fault> {
        self.peek(scope, key)?.map(|stored| self.load_value(scope, stored)).transpose()
    }

    /// Completes what [`Reader::peek`] has found in this view.
    #[inline]
    pub fn load_value(&self, scope: ScopeId, mut stored: Stored) -> Result<Stored, Fault> {
        if stored.is_long() {
            let scope = self.live(scope)?;
            stored.body = stored.parts().body().map(|body| body.load(&self.view, scope).map(Into::into)).transpose()?;
        }
        Ok(stored)
    }

    /// As [`Reader::get`], but does not read a [long](Stored::is_long) value.
    pub fn peek(&self, scope: ScopeId, key: &Key) -> Result<Option<Stored>, Fault> {
        let scope = self.live(scope)?;
        let Some(row) = self.view.get(&layout::value_key(self.store, scope, key.stored()))? else {
            return Ok(None);
        };
        if self.horizon(scope)?.hides(&row) { Ok(None) } else { Stored::of(row).map(Some) }
    }

    /// As [`Reader::peek`], without a copy.
    pub fn visit(&self, scope: ScopeId, key: &Key, visit: &mut dyn FnMut(Borrowed<'_>)) -> Result<(), Fault> {
        let scope = self.live(scope)?;
        let (horizon, mut decoded) = (self.horizon(scope)?, Ok(()));
        self.view.visit(&layout::value_key(self.store, scope, key.stored()), &mut |row| {
            if !horizon.hides(row) {
                decoded = layout::decode_value(row).map(|parts| visit(Borrowed { row, parts }));
            }
        })?;
        decoded
    }

    /// Whether another read would raise the key's access count, which saturates. See `apply/cursor_eviction.rs`.
    pub fn would_count_access(&self, scope: ScopeId, key: &Key) -> Result<bool, Fault> {
        let scope = self.live(scope)?;
        let row = self.view.get(&layout::access_count_key(scope, key.stored()))?;
        Ok(layout::access_count_of(row.as_deref())? < ACCESS_COUNT_MAX)
    }

    /// Calls `visit` with each key and value of the page, in byte order, until it returns false. Expired keys may be
    /// included. Long values are not [loaded](Reader::load_value).
    ///
    /// # Errors
    /// The errors of `visit`, and faults.
    pub fn visit_entries<E: From<Fault>>(
        &self,
        scope: ScopeId,
        page: &Page,
        mut visit: impl FnMut(&[u8], Stored) -> Result<bool, E>,
    ) -> Result<(), E> {
        let scope = self.live(scope)?;
        let (mut range, skip) = self.range_of(scope, page);
        if skip > 0 {
            // Skipping keys is faster than skipping whole rows.
            match self.row_keys((scope, page.space()), range.clone(), skip)?.next() {
                Some(first) => range.start = first.map_err(Fault::from)?,
                None => return Ok(()),
            }
        }
        let (horizon, parts) = self.parts((scope, page.space()), range)?;
        let parts = parts.into_iter().filter(|part| !part.is_empty());
        for row in parts.flat_map(|part| horizon.scan(&self.view, part)).take(page.limit() as usize) {
            let (row_key, row) = row.map_err(Fault::from)?;
            if !visit(Space::split(layout::client_key(&row_key)?).1, Stored::of(row)?)? {
                break;
            }
        }
        Ok(())
    }

    /// The row keys of a space within a range, after skipping so many.
    fn row_keys(
        &self,
        (scope, space): (ScopeId, Space),
        range: KeyRange,
        skip: u64,
    ) -> Result<impl Iterator<Item = storage::Result<Bytes>>, Fault> {
        let (horizon, [below, above]) = self.parts((scope, space), range)?;
        let keys = move |part: &KeyRange, skip| {
            (!part.is_empty()).then(|| horizon.keys(&self.view, part.clone(), skip)).into_iter().flatten()
        };
        let mut first = keys(&below, skip).peekable();
        let skips_all = skip > 0 && first.peek().is_none();
        let rest = move || match skips_all && keys(&above, 0).next().is_some() {
            true => keys(&above, skip - keys(&below, 0).take(skip as usize).count() as u64),
            false => keys(&above, 0),
        };
        Ok(first.chain(iter::once_with(rest).flatten()))
    }

    /// Returns the key range of a page, and the number of keys to skip at its start.
    fn range_of(&self, scope: ScopeId, page: &Page) -> (KeyRange, u64) {
        let row_key = |name: &[u8]| layout::value_key(self.store, scope, &page.space().stored(name));
        let prefix = row_key(page.prefix());
        match page.start() {
            PageStart::Offset(offset) => (KeyRange::prefix(&prefix), *offset),
            PageStart::After(after) => (KeyRange::prefix_after(&prefix, &row_key(after)), 0),
            PageStart::AfterPrefix(skipped) => {
                let (mut range, skipped) = (KeyRange::prefix(&prefix), row_key(skipped));
                let end = KeyRange::prefix(&skipped).end.expect("a row's key begins with a tag below 0xff");
                range.start = range.start.max(end);
                (range, 0)
            }
        }
    }

    /// Finds the scopes with keys that have expired at `now_ms`. The scan starts at the slot `from`, and no earlier
    /// slot may have rows.
    pub fn expiries_due(&self, from: Slot, now_ms: u64) -> Result<ExpiriesDue, Fault> {
        let mut found = ExpiriesDue { scopes: Vec::new(), from: None };
        let mut range = row::SLOT.all();
        range.start = layout::slot_key(from, ScopeId::ROOT).into();
        for row_key in self.view.keys(range, 0) {
            let (slot, scope) = layout::slot_of(&row_key?)?;
            found.from.get_or_insert(slot);
            if slot > Slot::of(now_ms) || found.scopes.len() >= EXPIRIES_PAGE_MAX {
                break;
            }
            // The row of a slot that has passed must be removed, even if none of its keys is left.
            let is_due = layout::has_passed(slot.last_ms(), now_ms) || self.is_due(scope, now_ms)?;
            let is_spare = || Ok::<_, Fault>(self.live(scope)? != scope && self.has_spare(scope)?);
            if is_due && !moves::is_arriving(&self.view, scope)? && !is_spare()? {
                found.scopes.push((scope, slot));
            }
        }
        Ok(found)
    }

    /// Whether the scope has a key or a field that has expired at `now_ms`, and is not removed yet.
    pub fn has_expired_rows(&self, scope: ScopeId, now_ms: u64) -> Result<bool, Fault> {
        self.is_due(self.live(scope)?, now_ms)
    }

    /// The number of keys that `counts` and that have expired at `now_ms`, but are not removed yet. `None` if more than `due_max` of
    /// the scope's keys are due.
    pub fn count_expired(
        &self,
        scope: ScopeId,
        now_ms: u64,
        due_max: usize,
        counts: impl Fn(&Key) -> bool,
    ) -> Result<Option<u64>, Fault> {
        let mut expired = 0;
        for (due, row_key) in self.deadlines(self.live(scope)?)?.enumerate() {
            let row_key = row_key?;
            let deadline = layout::deadline_of(&row_key)?;
            if !layout::has_passed(deadline.at_ms, now_ms) {
                break;
            } else if due == due_max {
                return Ok(None);
            }
            (self.pace)();
            let key = Key::of_stored(deadline.key).map_err(|error| layout::damaged("a deadline's key", error))?;
            expired += u64::from(counts(&key) && self.peek(scope, &key)?.is_some_and(|it| it.has_expired(now_ms)));
        }
        Ok(Some(expired))
    }

    fn deadlines(&self, scope: ScopeId) -> Result<impl Iterator<Item = storage::Result<Bytes>>, Fault> {
        layout::deadlines_left(&self.view, scope, layout::stored_summaries(&self.view, self.store, scope)?)
    }

    fn is_due(&self, scope: ScopeId, now_ms: u64) -> Result<bool, Fault> {
        match self.deadlines(scope)?.next() {
            Some(row_key) => Ok(layout::has_passed(layout::deadline_of(&row_key?)?.at_ms, now_ms)),
            None => Ok(false),
        }
    }

    /// Returns the space of each key of the scope that expires. Every `step`-th item has the key's deadline too, in the
    /// state machine's time, which costs a lookup.
    pub fn expiries(
        &self,
        scope: ScopeId,
        step: u64,
    ) -> Result<impl Iterator<Item = Result<(Space, Option<u64>), Fault>>, Fault> {
        let scope = self.live(scope)?;
        let row_of = move |row_key: &[u8]| -> Result<_, Fault> {
            Ok(self.view.get(&layout::value_key(self.store, scope, layout::deadline_of(row_key)?.key))?)
        };
        let mut horizon = self.horizon(scope)?;
        let mut is_flushed = move |row_key: &Bytes| {
            horizon.hides_any() && matches!(row_of(row_key), Ok(Some(row)) if horizon.skips(&row))
        };
        let row_keys = self.deadlines(scope)?;
        let row_keys = row_keys.filter(move |row_key| !row_key.as_ref().is_ok_and(&mut is_flushed));
        // The index also lists the hashes whose fields expire. Once one has been met, every key is looked up.
        let mut has_fields = false;
        let mut expiry = move |number: u64, row_key: storage::Result<Bytes>| {
            let row_key = row_key?;
            let space = Space::split(layout::deadline_of(&row_key)?.key).0.unwrap_or_default();
            if !has_fields && !number.is_multiple_of(step) {
                return Ok(Some((space, None)));
            }
            let row = row_of(&row_key)?;
            let at_ms = row.as_deref().map(layout::decode_value).transpose()?.and_then(|stored| stored.expires_at_ms);
            has_fields |= at_ms.is_none();
            Ok(at_ms.map(|_| (space, at_ms)))
        };
        Ok((0..).zip(row_keys).filter_map(move |(number, row_key)| expiry(number, row_key).transpose()))
    }

    /// Returns the keys of one page in byte order. Expired keys may be included. The iterator reads lazily, so a page
    /// of large keys is never in memory at once.
    pub fn keys(&self, scope: ScopeId, page: &Page) -> impl Iterator<Item = Result<StoredKey, Fault>> + use<'_, V> {
        let row_keys = self.live(scope).and_then(|scope| {
            let (range, skip) = self.range_of(scope, page);
            self.row_keys((scope, page.space()), range, skip)
        });
        let (row_keys, fault) = row_keys.map_or_else(|fault| (None, Some(Err(fault))), |keys| (Some(keys), None));
        let key = |row_key: storage::Result<Bytes>| {
            let row_key = row_key?;
            let key_start = row_key.len() - Space::split(layout::client_key(&row_key)?).1.len();
            Ok(StoredKey { row_key, key_start })
        };
        fault.into_iter().chain(row_keys.into_iter().flatten().take(page.limit() as usize).map(key))
    }

    /// Returns a scope's usage, which is zero if the scope does not exist.
    pub fn usage(&self, scope: ScopeId) -> Result<Usage, Fault> {
        Ok(self.account(scope)?.map_or_else(Usage::default, |account| account.usage))
    }

    /// The number of the scope's keys that flushes have left to the reaper.
    pub fn flushed_keys(&self, scope: ScopeId) -> Result<u64, Fault> {
        Ok(layout::load::<Flushed>(&self.view, &row::FLUSHED.key(self.live(scope)?))?.map_or(0, |it| it.keys))
    }

    /// The part of [`Reader::usage`] that one space has.
    pub fn usage_in(&self, scope: ScopeId, space: Space) -> Result<Usage, Fault> {
        SpaceUsage::part(&self.view, self.live(scope)?, space, self.usage(scope)?)
    }

    /// The highest limit on values that any tenant has of its own, or 0. Only the Value Store has them.
    pub fn highest_value_limit(&self) -> Result<u64, Fault> {
        let mut limits = self.view.scan(row::VALUE_LIMIT.all());
        limits.try_fold(0, |highest, row| Ok(layout::decode::<layout::LimitRow>(&row?.1)?.0.max(highest)))
    }

    /// The number of a scope's keys that this generation of the Cache has evicted since feature level 6. Costs one row.
    pub fn evicted_keys(&self, scope: ScopeId) -> Result<u64, Fault> {
        Ok(self.load::<EvictedKeys>(&row::EVICTED.key(scope))?.unwrap_or_default().0)
    }

    /// The number of a scope's keys that have expired in this store since feature level 9.
    pub fn expired_keys(&self, scope: ScopeId) -> Result<u64, Fault> {
        Ok(self.load::<Expired>(&row::EXPIRED.key(scope))?.unwrap_or_default().keys)
    }

    /// Like [`Reader::evicted_keys`], for each scope that has lost a key.
    pub fn evicted_keys_by_scope(&self) -> Result<Vec<(ScopeId, u64)>, Fault> {
        let rows = self.view.scan(KeyRange::prefix_after(&row::EVICTED_TOTAL.key(), &row::EVICTED_TOTAL.key()));
        rows.map(|row| {
            let (key, row) = row?;
            Ok((ScopeId(layout::row_id(&key)?), layout::decode::<EvictedKeys>(&row)?.0))
        })
        .collect()
    }

    /// Like [`Reader::evicted_keys`], for all scopes together. The count does not decrease when a scope is deleted.
    pub fn evicted_keys_total(&self) -> Result<u64, Fault> {
        Ok(self.load::<EvictedKeys>(&row::EVICTED_TOTAL.key())?.unwrap_or_default().0)
    }

    /// Whether this replica has [discarded](crate::apply::Shared::discard) the tenants' data.
    pub fn is_discarded(&self) -> Result<bool, Fault> {
        Ok(self.view.get(&row::DISCARDED.key())?.is_some())
    }

    /// The ids of scopes and of twins that have rows of removed collections or of flushed keys, each with the bytes that those had.
    pub fn unreaped(&self) -> Result<Vec<(ScopeId, u64)>, Fault> {
        let members = self.member_counts()?.into_iter().map(|(scope, counts)| (scope, counts.unreaped_bytes));
        let mut scopes: BTreeMap<_, _> = members.filter(|(_, bytes)| *bytes > 0).collect();
        for (scope, flushed) in Flushed::all(&self.view)? {
            *scopes.entry(scope).or_default() += flushed.bytes;
        }
        Ok(scopes.into_iter().collect())
    }

    /// The scope and the id of the next large collection, and whether it has rows for [`Cleanup::Rank`](crate::command::Cleanup::Rank)
    /// to replace.
    pub fn collection_after(&self, last: Option<(ScopeId, u64)>) -> Result<Option<(ScopeId, u64, bool)>, Fault> {
        let Some(key) = self.view.keys(layout::members::after(last), 0).next().transpose()? else { return Ok(None) };
        layout::members::owner(&key).map(|(scope, id)| Some((scope, id, layout::members::is_order_row(&key))))
    }

    /// Whether a large collection is a stream that needs [`Cleanup::IndexPending`](crate::command::Cleanup::IndexPending).
    pub fn lacks_pending_index(&self, scope: ScopeId, id: u64) -> Result<bool, Fault> {
        let stream = members::Collection { scope, id, kind: crate::member::Kind::Stream };
        Ok(layout::pending::has_counters(self, stream)? && !layout::pending::is_complete(self, stream)?)
    }

    /// Estimates a scope's part of the Cache's [memory](storage::Engine::memory_bytes), to compare it with other scopes.
    pub fn weight_bytes(&self, scope: ScopeId) -> Result<u64, Fault> {
        /// The mean overhead of a key or a member, each of which has one to three rows.
        const OVERHEAD_BYTES: u64 = 96;
        let scope = self.live(scope)?;
        let Usage { bytes, keys, .. } = self.usage(scope)?;
        let MemberCounts { members, unreaped_bytes } = self.load(&row::MEMBER_COUNTS.key(scope))?.unwrap_or_default();
        Ok(bytes + unreaped_bytes + (keys + members) * OVERHEAD_BYTES + self.record_bytes(scope)?)
    }

    /// The part of [`Reader::weight_bytes`] that is idempotency records.
    pub fn record_bytes(&self, scope: ScopeId) -> Result<u64, Fault> {
        Ok(self.load::<RecordBytes>(&row::RECORD_BYTES.key(scope))?.unwrap_or_default().0)
    }

    /// The sums of all tenants' quotas in the Value Store and in the Cache. Only the Value Store has them.
    pub fn quota_sums(&self) -> Result<[u128; 2], Fault> {
        self.view.scan(row::ACCOUNT.all()).try_fold([0, 0], |[on_disk, in_memory], row| {
            let Account { limits, closed, .. } = layout::decode(&row?.1)?;
            let [disk, memory] = limits.filter(|_| !closed).map_or([0, 0], |it| [it.bytes_on_disk, it.bytes_in_memory]);
            Ok([on_disk + u128::from(disk), in_memory + u128::from(memory)])
        })
    }

    pub(crate) fn member_counts(&self) -> Result<Vec<(ScopeId, MemberCounts)>, Fault> {
        let rows = self.view.scan(row::MEMBER_COUNTS.all());
        rows.map(|row| {
            let (key, row) = row?;
            Ok((ScopeId(layout::row_id(&key)?), layout::decode(&row)?))
        })
        .collect()
    }

    /// What the nodes have declared, also some that have left.
    pub fn declarations(&self) -> Result<Declarations, Fault> {
        Ok(self.load(&row::DECLARATIONS.key())?.unwrap_or_default())
    }

    /// The cluster's newest scheduled backup.
    pub fn last_backup(&self) -> Result<Option<LastBackup>, Fault> {
        self.load(&row::LAST_BACKUP.key())
    }

    /// The scopes whose removal is not finished (`values`) or that were closed in this generation (`cache`), in the
    /// order of their ids; at most [`DELETIONS_PAGE_MAX`].
    pub fn deletions(&self) -> Result<Vec<ScopeId>, Fault> {
        let rows = self.view.scan(row::DELETION.all()).take(DELETIONS_PAGE_MAX);
        rows.map(|row| Ok(ScopeId(layout::row_id(&row?.0)?))).collect()
    }

    /// The cache group's registry.
    pub fn registry(&self) -> Result<RegistryState, Fault> {
        Ok(self.load(&row::REGISTRY.key())?.unwrap_or_default())
    }

    /// Returns the revision at which scopes start in this generation of the Cache. Only the Value Store has
    /// it.
    pub fn first_revision(&self, generation: u64) -> Result<u64, Fault> {
        let start: Option<CacheStart> = self.load(&row::CACHE_START.key())?;
        Ok(start.filter(|start| start.generation == generation).map_or(0, |start| start.revision))
    }

    /// Returns the applied row of this view.
    pub fn applied(&self) -> Result<Applied, Fault> {
        Ok(self.load(&row::APPLIED.key())?.unwrap_or_else(|| Applied::new(self.store)))
    }

    /// Sums over all scopes. Costs one row.
    pub fn totals(&self) -> Result<Totals, Fault> {
        Ok(self.applied()?.totals)
    }

    fn load<R: layout::Record>(&self, key: &[u8]) -> Result<Option<R>, Fault> {
        layout::load(&self.view, key)
    }

    fn account(&self, scope: ScopeId) -> Result<Option<Account>, Fault> {
        self.load(&row::ACCOUNT.key(self.live(scope)?))
    }
}
