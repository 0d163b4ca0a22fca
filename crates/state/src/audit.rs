//! Checks the stored usage, totals and indexes against the rows. Tests and fuzz targets use all of it.

use std::collections::{BTreeMap, BTreeSet};

use storage::{Bytes, KeyRange, View};

use crate::{
    applied::Totals,
    bounds::PAGE_BYTES,
    hash::StateHash,
    ids::{ScopeId, Slot, Store},
    layout::{self, Body, Flushed, Horizon, RequestList, SpaceUsage, row},
    outcome::{Fault, RequestRecord},
    query::{Reader, SummaryScan},
    space::Space,
    summary::Summaries,
    usage::{Account, Usage},
};

mod collections;

/// The result of scanning all rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Recount {
    /// The hash of all rows except the applied row. It should equal
    /// [`Applied::state_hash`](crate::applied::Applied::state_hash).
    pub state_hash: StateHash,
    /// The sums over all rows. They should equal [`Applied::totals`](crate::applied::Applied::totals).
    pub totals: Totals,
}

impl<V: View> Reader<V> {
    /// Scans all rows, and returns their actual hash and totals. This reads the whole state, and uses memory for every
    /// scope.
    ///
    /// # Errors
    /// [`Fault::Unbalanced`] if a scope's account or indexes disagree with its rows.
    pub fn recount(&self) -> Result<Recount, Fault> {
        let usage = self.recount_usage()?;
        let flushed_bytes: u64 = Flushed::all(self.view())?.iter().map(|(_, flushed)| flushed.bytes).sum();
        let unreaped_bytes = Some(self.check_collections()? + flushed_bytes).filter(|_| self.store() == Store::Cache);
        let totals = Totals {
            bytes: usage.values().map(|usage| usage.bytes).chain(unreaped_bytes).sum(),
            keys: usage.values().map(|usage| usage.keys).sum(),
            entities: self.view().scan(row::ENTITY.all()).count() as u64,
        };
        self.check_accounts(usage)?;
        self.check_records_and_counts()?;
        self.check_bodies()?;
        Ok(Recount { state_hash: self.rehash()?, totals })
    }

    /// The hash part of [`Reader::recount`], which takes no memory.
    pub fn rehash(&self) -> Result<StateHash, Fault> {
        let mut hash = StateHash::default();
        for row in self.view().scan(KeyRange::prefix(&[])) {
            let (key, value) = row?;
            if *key != row::APPLIED.key() {
                hash.insert(&key, &value);
            }
        }
        Ok(hash)
    }

    /// Sums the usage of each scope from its rows, and checks their deadlines. The revision is the highest one found.
    fn recount_usage(&self) -> Result<BTreeMap<ScopeId, Usage>, Fault> {
        let mut usage: BTreeMap<ScopeId, Usage> = BTreeMap::new();
        let mut flushed: BTreeMap<_, _> = Flushed::all(self.view())?.into_iter().collect();
        let mut spaces: BTreeMap<ScopeId, SpaceUsage> = BTreeMap::new();
        let deadlines = [row::DEADLINE, row::SPACE_DEADLINE].map(|kind| self.view().scan(kind.all()));
        let deadlines = deadlines.into_iter().flatten().map(|row| Ok(row?.0));
        let mut deadlines = deadlines.collect::<Result<BTreeSet<Bytes>, Fault>>()?;
        for row in self.view().scan(layout::values(self.store()).all()) {
            let (key, row) = row?;
            let stored = layout::decode_value(&row)?;
            let (scope, key) = (ScopeId(layout::row_id(&key)?), layout::client_key(&key)?);
            let is_flushed = flushed.contains_key(&scope) && Horizon::of(self.view(), scope)?.hides(&row);
            match flushed.get_mut(&scope).filter(|_| is_flushed) {
                Some(flushed) if key <= &flushed.cursor[..] => return Err(Fault::Unbalanced { scope }),
                Some(Flushed { keys, bytes, .. }) => {
                    (*keys, *bytes) = (keys.wrapping_sub(1), bytes.wrapping_sub(stored.size_bytes(key)))
                }
                None => {
                    let sum = usage.entry(scope).or_default();
                    sum.bytes += stored.size_bytes(key);
                    sum.keys += 1;
                    sum.revision = sum.revision.max(stored.revision);
                    if let Some(number) = stored.space.and_then(Space::number) {
                        let (keys, bytes) = &mut spaces.entry(scope).or_default().0[usize::from(number)];
                        (*keys, *bytes) = (*keys + 1, *bytes + stored.size_bytes(key));
                    }
                }
            }
            if let Some(deadline) = stored.deadline(scope, key) {
                let has_deadline = deadlines.remove(&*layout::deadline_key(deadline));
                let has_slot = layout::contains(self.view(), &layout::slot_key(Slot::of(deadline.at_ms), scope))?;
                if !(has_deadline && has_slot) {
                    return Err(Fault::Unbalanced { scope });
                }
            }
        }
        for row in self.view().scan(row::SPACE_USAGE.all()) {
            let (key, row) = row?;
            let scope = ScopeId(layout::row_id(&key)?);
            if spaces.remove(&scope) != Some(layout::decode(&row)?) {
                return Err(Fault::Unbalanced { scope });
            }
        }
        if let Some((scope, _)) = spaces.pop_first() {
            return Err(Fault::Unbalanced { scope });
        }
        if let Some((scope, _)) = flushed.into_iter().find(|(_, left)| (left.keys, left.bytes) != (0, 0)) {
            return Err(Fault::Unbalanced { scope });
        }
        match deadlines.first() {
            Some(row_key) => Err(Fault::Unbalanced { scope: layout::deadline_of(row_key)?.scope }),
            None => Ok(usage),
        }
    }

    /// Checks that every idempotency record is listed under its log index, and that every access count belongs to an
    /// existing key.
    fn check_records_and_counts(&self) -> Result<(), Fault> {
        for row in self.view().scan(row::REQUEST_RECORD.all()) {
            let (row_key, row) = row?;
            let (scope, request) = layout::request_record_of(&row_key)?;
            let index = layout::decode::<RequestRecord>(&row)?.index;
            let listed: Option<RequestList> = layout::load(self.view(), &layout::request_list_key(scope, index))?;
            if !listed.is_some_and(|listed| listed.ids.contains(&request)) {
                return Err(Fault::Unbalanced { scope });
            }
        }
        for row_key in self.view().keys(row::ACCESS_COUNT.all(), 0) {
            let row_key = row_key?;
            let (scope, key) = (ScopeId(layout::row_id(&row_key)?), layout::client_key(&row_key)?);
            if !layout::contains(self.view(), &layout::value_key(self.store(), scope, key))? {
                return Err(Fault::Unbalanced { scope });
            }
        }
        Ok(())
    }

    /// Checks that each long value has the body that it refers to, and that there is no other body.
    fn check_bodies(&self) -> Result<(), Fault> {
        let mut unowned: BTreeSet<Bytes> = self.view().keys(row::BODY.all(), 0).collect::<Result<_, _>>()?;
        for row in self.view().scan(layout::values(self.store()).all()) {
            let (key, row) = row?;
            let scope = ScopeId(layout::row_id(&key)?);
            let Some(body) = layout::decode_value(&row)?.body() else { continue };
            let (value, mut hash) = (body.load(self.view(), scope)?, StateHash::default());
            let mut claim = |key: &[u8], part: &[u8]| {
                hash.insert(key, part);
                unowned.remove(key)
            };
            let is_owner = match body.is_paged {
                true => body.page_keys(scope).zip(value.chunks(PAGE_BYTES)).all(|(key, page)| claim(&key, page)),
                false => claim(&Body::key(scope, body.id), &value),
            };
            if !is_owner || (hash, value.len() as u64) != (body.hash, body.bytes) {
                return Err(Fault::Unbalanced { scope });
            }
        }
        unowned.first().map_or(Ok(()), |key| Err(Fault::Unbalanced { scope: ScopeId(layout::row_id(key)?) }))
    }

    /// Checks that every account matches its rows, and that every scope with rows has an account.
    fn check_accounts(&self, mut recounted: BTreeMap<ScopeId, Usage>) -> Result<(), Fault> {
        for row in self.view().scan(row::ACCOUNT.all()) {
            let (key, value) = row?;
            let scope = ScopeId(layout::row_id(&key)?);
            let Account { usage: kept, summaries, is_summarized, .. } = layout::decode(&value)?;
            let mut scan = SummaryScan::new(scope, &summaries);
            if is_summarized && scan.step(self, usize::MAX).map(|_| scan.rest)? != Summaries::default() {
                return Err(Fault::Unbalanced { scope });
            }
            let found = recounted.remove(&scope).unwrap_or_default();
            if (kept.bytes, kept.keys) != (found.bytes, found.keys) || kept.revision < found.revision {
                return Err(Fault::Unbalanced { scope });
            }
        }
        recounted.into_keys().next().map_or(Ok(()), |scope| Err(Fault::Unbalanced { scope }))
    }
}
