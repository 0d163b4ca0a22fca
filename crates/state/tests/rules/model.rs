//! A reference model of the state machine, using plain maps without rows or deltas. Usage is recounted on every query.

use std::{
    collections::{BTreeMap, BTreeSet},
    str,
};

use state::{
    bounds::{EVICT_CANDIDATES_MAX, REQUEST_KEPT_MS, REQUEST_KEPT_WRITES},
    command::{
        Accessed, Admin, Atomic, Cleanup, Command, Condition, Counter, Evict, Eviction, Expiry, Fence, KeyRef, Mode,
        Reclaim, Write, Writes,
    },
    ids::{ApiKeyId, RequestId, ScopeId, Store},
    limits::Limit,
    listing::Listing,
    outcome::{Accepted, Done, Outcome, Refusal, Rejection, WriteOutcome, WritesOutcome},
    usage::Usage,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Standing {
    Open,
    /// Closed, with rows perhaps left.
    Closed,
    /// Closed, and empty.
    Purged,
}

/// What a key holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(crate) value: Vec<u8>,
    pub(crate) revision: u64,
    expires_at_ms: Option<u64>,
}

impl Entry {
    fn is_past(&self, now_ms: u64) -> bool {
        self.expires_at_ms.is_some_and(|at_ms| at_ms < now_ms)
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Tenant {
    standing: Standing,
    quota_bytes: Option<u64>,
    revision: u64,
    pub(crate) live: BTreeMap<Vec<u8>, Entry>,
    /// How often each key was read or written since the eviction sweep last passed it.
    access_counts: BTreeMap<Vec<u8>, u8>,
    /// The key that the eviction sweep passed last.
    passed: Vec<u8>,
    /// The idempotency records: each request's fingerprint, time and outcome.
    requests: BTreeMap<RequestId, ([u8; 16], u64, WritesOutcome)>,
}

impl Tenant {
    fn new(standing: Standing, quota_bytes: Option<u64>) -> Self {
        Self {
            standing,
            quota_bytes,
            revision: 0,
            live: BTreeMap::new(),
            access_counts: BTreeMap::new(),
            passed: Vec::new(),
            requests: BTreeMap::new(),
        }
    }

    pub(crate) fn usage(&self) -> Usage {
        let bytes = self.live.iter().map(|(key, entry)| (key.len() + entry.value.len()) as u64).sum();
        Usage { bytes, keys: self.live.len() as u64, revision: self.revision }
    }

    /// Removes those of `keys` that have expired.
    fn end_past<'a>(&mut self, keys: impl Iterator<Item = &'a [u8]>, now_ms: u64) {
        for key in keys {
            if self.live.get(key).is_some_and(|entry| entry.is_past(now_ms)) {
                self.delete(key);
            }
        }
    }

    /// Removes all expired keys, and returns their number.
    fn end_all_past(&mut self, now_ms: u64) -> u32 {
        let past = self.live.iter().filter(|(_, entry)| entry.is_past(now_ms)).map(|(key, _)| key.clone());
        let past: Vec<_> = past.collect();
        past.iter().for_each(|key| self.delete(key));
        past.len() as u32
    }

    fn count_access(&mut self, key: &[u8]) {
        if self.live.contains_key(key) {
            let count = self.access_counts.entry(key.to_vec()).or_default();
            *count = (*count + 1).min(3);
        }
    }

    fn evictable_bytes(&self, spared: &BTreeSet<&[u8]>) -> u64 {
        let size = |(key, entry): (&Vec<u8>, &Entry)| (key.len() + entry.value.len()) as u64;
        self.live.iter().filter(|(key, _)| !spared.contains(&***key)).map(size).sum()
    }

    /// Evicts at least `bytes` of keys, or nothing.
    fn evict(&mut self, bytes: u64, spared: &BTreeSet<&[u8]>, eviction: Eviction) -> bool {
        let (others, before) = (self.evictable_bytes(spared), self.usage().bytes);
        while others >= bytes && before - self.usage().bytes < bytes {
            // Sorted by worth: whether the key is young, an old key's access count, its revision.
            let mut candidates = BTreeSet::new();
            for _ in 0..EVICT_CANDIDATES_MAX {
                let next =
                    self.live.keys().find(|key| **key > self.passed).or(self.live.keys().next()).unwrap().clone();
                self.passed.clone_from(&next);
                if spared.contains(&*next) {
                    continue;
                }
                let access_count = self.access_counts.remove(&next).unwrap_or(0);
                if access_count > 1 {
                    self.access_counts.insert(next.clone(), access_count - 1);
                }
                let (by_age, revision) = (eviction == Eviction::ByUseAndAge, self.live[&next].revision);
                let is_young = by_age && self.revision - revision < (3 * self.live.len() as u64).div_ceil(4);
                if access_count == 0 && !is_young {
                    candidates.insert((false, 0, revision, next));
                    break;
                }
                if by_age {
                    candidates.insert((is_young, if is_young { 0 } else { access_count }, revision, next));
                }
            }
            if let Some((.., key)) = candidates.first() {
                self.delete(key);
            }
        }
        others >= bytes
    }

    fn write(&mut self, write: &Write, now_ms: u64) -> Result<Option<i64>, Rejection> {
        let key = write.key().as_bytes();
        let kept = self.live.get(key).and_then(|entry| entry.expires_at_ms);
        match write {
            Write::Put { value, condition, expiry, .. } => {
                self.check(key, condition)?;
                let expires_at_ms = match expiry {
                    None => None,
                    Some(Expiry::After(ttl_ms)) => Some(now_ms + ttl_ms),
                    Some(Expiry::Kept) => kept,
                };
                self.put(key, value.as_bytes().to_vec(), expires_at_ms);
            }
            Write::Delete { condition, .. } => {
                self.check(key, condition)?;
                self.delete(key);
            }
            Write::Add { delta, counter: Counter::Signed, .. } => return self.bump(key, *delta, kept, false),
            Write::Add { delta, counter: Counter::Clamped { condition, ttl_ms }, .. } => {
                self.check(key, condition)?;
                let is_new = !self.live.contains_key(key);
                let expires_at_ms = if is_new { ttl_ms.map(|ttl_ms| now_ms + ttl_ms) } else { kept };
                return self.bump(key, *delta, expires_at_ms, true);
            }
            Write::Touch { condition, ttl_ms, .. } => {
                self.check(key, condition)?;
                self.live.get_mut(key).ok_or(Rejection::KeyAbsent)?.expires_at_ms =
                    ttl_ms.map(|ttl_ms| now_ms + ttl_ms);
                self.revision += 1;
            }
            Write::Check { condition, .. } => self.check(key, condition)?,
            Write::Publish { .. }
            | Write::Script { .. }
            | Write::Edit { .. }
            | Write::Patch { .. }
            | Write::Rename { .. } => {
                unreachable!("this model has only values")
            }
            Write::DeleteUpTo { revision, .. } => {
                if self.live.get(key).is_some_and(|entry| entry.revision <= *revision) {
                    self.delete(key);
                }
            }
        }
        Ok(None)
    }

    fn delete(&mut self, key: &[u8]) {
        if self.live.remove(key).is_some() {
            self.revision += 1;
            self.access_counts.remove(key);
        }
    }

    fn bump(
        &mut self,
        key: &[u8],
        delta: i64,
        expires_at_ms: Option<u64>,
        ends_at_0: bool,
    ) -> Result<Option<i64>, Rejection> {
        let text = self.live.get(key).map_or(b"0".as_slice(), |entry| &entry.value);
        let stored: i64 =
            str::from_utf8(text).ok().and_then(|text| text.parse().ok()).ok_or(Rejection::NotAnInteger)?;
        if !ends_at_0 && stored.to_string().as_bytes() != text {
            return Err(Rejection::NotAnInteger);
        }
        let sum = (i128::from(stored) + i128::from(delta)).max(if ends_at_0 { 0 } else { i128::MIN });
        let sum = i64::try_from(sum).map_err(|_| Rejection::SumOutOfRange)?;
        self.put(key, sum.to_string().into_bytes(), expires_at_ms);
        Ok(Some(sum))
    }

    fn check(&self, key: &[u8], condition: &Condition) -> Result<(), Rejection> {
        let stored = self.live.get(key);
        let revision = stored.map_or(0, |entry| entry.revision);
        let (holds, rejection) = match condition {
            Condition::Always => (true, Rejection::NotReady),
            Condition::Absent => (stored.is_none(), Rejection::KeyExists),
            Condition::ValueIs(expected) => {
                (stored.is_some_and(|entry| entry.value == expected.as_bytes()), Rejection::ValueDiffers)
            }
            Condition::RevisionIs(expected) => (stored.is_some() && revision == *expected, Rejection::ValueDiffers),
            Condition::RevisionAmong(revisions) => (revisions.contains(&revision), Rejection::RevisionDiffers),
            Condition::RevisionNotAmong(revisions) => (!revisions.contains(&revision), Rejection::RevisionDiffers),
            Condition::Until(_) => unreachable!("not generated"),
            Condition::Unchanged { revision: expected, expires_at_ms } => {
                let found = (revision, stored.and_then(|entry| entry.expires_at_ms));
                (found == (*expected, *expires_at_ms), Rejection::RevisionDiffers)
            }
        };
        if holds { Ok(()) } else { Err(rejection) }
    }

    fn put(&mut self, key: &[u8], value: Vec<u8>, expires_at_ms: Option<u64>) {
        self.revision += 1;
        self.live.insert(key.to_vec(), Entry { value, revision: self.revision, expires_at_ms });
    }
}

/// Refused for the quota, when it is.
fn check_quota(before: u64, after: u64, quota_bytes: Option<u64>) -> Result<(), Rejection> {
    match quota_bytes {
        Some(quota_bytes) if after > before && after > quota_bytes => {
            Err(Rejection::QuotaExceeded { used_bytes: before, quota_bytes })
        }
        _ => Ok(()),
    }
}

/// One group's state.
#[derive(Clone, Debug)]
pub(crate) struct Model {
    store: Store,
    pub(crate) tenants: BTreeMap<ScopeId, Tenant>,
    /// The entity keys, which the random commands name by their ids only.
    pub(crate) entities: BTreeMap<ApiKeyId, ScopeId>,
    /// The Cache's fences.
    fences: BTreeMap<ScopeId, u64>,
    pub(crate) now_ms: u64,
}

impl Model {
    pub(crate) fn new(store: Store) -> Self {
        Self { store, tenants: BTreeMap::new(), entities: BTreeMap::new(), fences: BTreeMap::new(), now_ms: 0 }
    }

    /// Whether the command's first write is to an expired key.
    pub(crate) fn is_past(&self, data: &Writes) -> bool {
        let entry = || self.tenants.get(&data.scope)?.live.get(data.writes.first()?.key().as_bytes());
        entry().is_some_and(|entry| entry.is_past(self.now_ms))
    }

    /// Applies a command, and returns the expected outcome. The model does not predict when an expiry or a purge of
    /// idempotency records is done, and takes that from the real outcome `found`.
    pub(crate) fn apply(&mut self, command: &Command, found: &Outcome) -> Outcome {
        let decided = match (command, self.store) {
            (Command::Writes(Writes { mode: Mode::Plain, control_index: 1.., .. }), Store::Values) => {
                Err(Rejection::WrongGroup)
            }
            (Command::Writes(data), _) => {
                return Outcome::Writes(match &data.mode {
                    Mode::Plain => self.plain(data),
                    Mode::Atomic(options) => self.atomic(data, options),
                    Mode::Independent(_) => self.independent(data),
                });
            }
            (Command::Accessed(Accessed { scope, keys }), Store::Cache) => {
                if let Some(tenant) = self.tenants.get_mut(scope) {
                    keys.iter().for_each(|key| tenant.count_access(key.as_bytes()));
                }
                Ok(Done::Accepted)
            }
            (Command::Evict(step), Store::Cache) => Ok(self.evict(step, Eviction::ByUse)),
            (Command::Reclaim(Reclaim { step, control_index }), Store::Cache) => {
                let is_open = self.tenants.get(&step.scope).is_none_or(|tenant| tenant.standing == Standing::Open);
                match self.fences.get(&step.scope) {
                    Some(fence) if is_open && fence > control_index => Err(Rejection::Fenced),
                    _ => Ok(self.evict(step, Eviction::ByUseAndAge)),
                }
            }
            (Command::Expire(step), _) => {
                let tenant = self.tenants.get_mut(&step.scope);
                let keys = tenant.map_or(0, |tenant| tenant.end_all_past(self.now_ms));
                let done = !matches!(found, Outcome::Done(Done::Expired { done: false, .. }));
                Ok(Done::Expired { keys, done })
            }
            (Command::Fence(fence), Store::Cache) => self.fence(*fence),
            (Command::Admin(admin), Store::Values) => self.admin(admin),
            (Command::Cleanup(Cleanup::CloseScope(scope)), Store::Cache) => self.close(*scope),
            (Command::Cleanup(Cleanup::Purge { scope, rows_max }), _) => self.purge(*scope, *rows_max, found),
            (Command::Cleanup(Cleanup::Finish(scope)), Store::Values) => self.finish(*scope),
            _ => Err(Rejection::WrongGroup),
        };
        decided.map_or_else(Outcome::Refused, Outcome::Done)
    }

    fn evict(&mut self, Evict { scope, bytes, spared }: &Evict, eviction: Eviction) -> Done {
        let tenant = self.tenants.get_mut(scope).filter(|tenant| tenant.standing == Standing::Open);
        let removed = tenant.map_or(0, |tenant| {
            let (before, spared) = (tenant.usage().bytes, spared.iter().map(|key| key.as_bytes()).collect());
            let most = if eviction == Eviction::ByUseAndAge { tenant.evictable_bytes(&spared) } else { u64::MAX };
            tenant.evict(most.min(*bytes), &spared, eviction);
            before - tenant.usage().bytes
        });
        Done::Evicted { bytes: removed }
    }

    fn fence(&mut self, Fence { scope, control_index }: Fence) -> Result<Done, Rejection> {
        let is_open = self.tenants.get(&scope).is_none_or(|tenant| tenant.standing == Standing::Open);
        if is_open {
            let fence = self.fences.entry(scope).or_default();
            *fence = (*fence).max(control_index);
        }
        Ok(Done::Accepted)
    }

    fn plain(&mut self, data: &Writes) -> WritesOutcome {
        let now_ms = self.now_ms;
        let result = self.write(data, Eviction::Off, |tenant, quota_bytes| {
            let mut sum = None;
            for write in &*data.writes {
                let before = tenant.usage().bytes;
                sum = tenant.write(write, now_ms)?;
                check_quota(before, tenant.usage().bytes, quota_bytes)?;
            }
            Ok(Accepted::plain(sum))
        });
        WritesOutcome { revision: self.revision(data.scope), result: result.map_err(Refusal::from) }
    }

    fn atomic(&mut self, data: &Writes, Atomic { once, listing, .. }: &Atomic) -> WritesOutcome {
        let (known, revision) = (self.tenants.get(&data.scope), self.revision(data.scope));
        let refused = |rejection: Rejection| WritesOutcome { revision, result: Err(rejection.into()) };
        if let Err(rejection) = self.admit(data) {
            return refused(rejection);
        }
        let first = once.and_then(|once| known?.requests.get(&once.request)).filter(|(_, at_ms, answer)| {
            at_ms + REQUEST_KEPT_MS >= self.now_ms && answer.revision + REQUEST_KEPT_WRITES >= revision
        });
        if let (Some(once), Some((fingerprint, _, answer))) = (once, first) {
            let result = answer.result.clone().map(|first| Accepted { is_replay: true, ..first });
            let is_same = *fingerprint == once.fingerprint;
            return if is_same { WritesOutcome { result, ..*answer } } else { refused(Rejection::RequestReused) };
        }
        // The random commands have no other kind of listing.
        if listing.as_deref().is_some_and(|listing| *listing != Listing::Revision(revision)) {
            return refused(Rejection::RevisionDiffers);
        }
        let key = data.writes.first().map(|write| write.key().as_bytes());
        let entry = key.and_then(|key| known?.live.get(key)).filter(|entry| !entry.is_past(self.now_ms));
        let was_absent = key.is_some() && entry.is_none();
        let result = self.write_each(data).map(|answers| Accepted { was_absent, ..Accepted::of(answers) });
        let answer = WritesOutcome { revision: self.revision(data.scope), result };
        if let (Some(once), Ok(_)) = (once, &answer.result) {
            let tenant = self.tenants.get_mut(&data.scope).unwrap();
            tenant.requests.insert(once.request, (once.fingerprint, self.now_ms, answer.clone()));
        }
        answer
    }

    /// Each write is a transaction of its own.
    fn independent(&mut self, data: &Writes) -> WritesOutcome {
        let results = data.writes.iter().map(|write| {
            let alone = Writes { writes: [write.clone()].into(), ..data.clone() };
            self.write_each(&alone).map_err(|refusal| refusal.rejection)?[0]
        });
        let result = Ok(Accepted::of(results.collect()));
        WritesOutcome { revision: self.revision(data.scope), result }
    }

    fn write_each(&mut self, data: &Writes) -> Result<Vec<Result<WriteOutcome, Rejection>>, Refusal> {
        let now_ms = self.now_ms;
        let mut refused = None;
        let eviction = if self.store == Store::Cache { data.mode.eviction() } else { Eviction::Off };
        let result = self.write(data, eviction, |tenant, quota_bytes| {
            refused = None;
            let before = tenant.usage().bytes;
            let mut answers = Vec::new();
            for (at, write) in (0..).zip(&*data.writes) {
                let before = tenant.revision;
                let was_there = tenant.live.contains_key(write.key().as_bytes());
                let sum = tenant.write(write, now_ms).inspect_err(|_| refused = Some(at))?;
                let puts = !matches!(write, Write::Touch { .. } | Write::Check { .. } | Write::DeleteUpTo { .. });
                if eviction.evicts() && puts && was_there {
                    tenant.count_access(write.key().as_bytes());
                }
                answers.push(Ok(WriteOutcome { revision: tenant.revision, sum, changed: tenant.revision != before }));
            }
            check_quota(before, tenant.usage().bytes, quota_bytes)?;
            Ok(answers)
        });
        result.map_err(|rejection| Refusal { write: refused, rejection })
    }

    fn revision(&self, scope: ScopeId) -> u64 {
        self.tenants.get(&scope).map_or(0, |tenant| tenant.revision)
    }

    /// Applies the writes to a copy of the tenant, and keeps the copy unless a write was refused.
    fn write<A>(
        &mut self,
        data: &Writes,
        eviction: Eviction,
        mut writes: impl FnMut(&mut Tenant, Option<u64>) -> Result<A, Rejection>,
    ) -> Result<A, Rejection> {
        let mut settled = self.admit(data)?;
        let is_new = !self.tenants.contains_key(&data.scope);
        let quota_bytes = match self.store {
            Store::Values => settled.quota_bytes,
            Store::Cache => data.quota_bytes,
        };
        settled.end_past(data.writes.iter().map(|write| write.key().as_bytes()), self.now_ms);
        let mut attempt = |settled: &Tenant| {
            let mut tenant = settled.clone();
            writes(&mut tenant, quota_bytes).map(|answer| (tenant, answer))
        };
        let mut written = attempt(&settled);
        if matches!(written, Err(Rejection::QuotaExceeded { .. })) && settled.end_all_past(self.now_ms) > 0 {
            written = attempt(&settled);
        }
        if let (true, Err(Rejection::QuotaExceeded { quota_bytes, .. })) = (eviction.evicts(), &written) {
            let mut tenant = settled.clone();
            writes(&mut tenant, None).ok();
            let spared = data.writes.iter().map(|write| write.key().as_bytes()).collect();
            if settled.evict(tenant.usage().bytes - quota_bytes, &spared, eviction) {
                let mut tenant = settled.clone();
                written = writes(&mut tenant, Some(*quota_bytes)).map(|answer| (tenant, answer));
            }
        }
        let used_bytes = settled.usage().bytes;
        let (tenant, answer) = match written {
            Ok((tenant, answer)) => (tenant, Ok(answer)),
            Err(Rejection::QuotaExceeded { quota_bytes, .. }) => {
                (settled, Err(Rejection::QuotaExceeded { used_bytes, quota_bytes }))
            }
            Err(rejection) => (settled, Err(rejection)),
        };
        // A refused write makes no tenant.
        if answer.is_ok() || !is_new {
            self.tenants.insert(data.scope, tenant);
        }
        answer
    }

    /// The tenant that the writes belong to, or the reason to reject them.
    fn admit(&self, data: &Writes) -> Result<Tenant, Rejection> {
        let tenant = match (self.tenants.get(&data.scope), self.store) {
            (Some(tenant), _) if tenant.standing != Standing::Open => return Err(Rejection::ScopeGone),
            (Some(tenant), _) => tenant.clone(),
            (None, Store::Values) if data.scope != ScopeId::ROOT => return Err(Rejection::ScopeGone),
            (None, _) => Tenant::new(Standing::Open, None),
        };
        let is_fenced = self.fences.get(&data.scope).is_some_and(|fence| data.control_index < *fence);
        if is_fenced { Err(Rejection::Fenced) } else { Ok(tenant) }
    }

    fn admin(&mut self, admin: &Admin) -> Result<Done, Rejection> {
        match admin {
            Admin::CreateKey(new, scope) => {
                let id = &new.id;
                if self.entities.contains_key(id) || self.tenants.contains_key(scope) || *scope == ScopeId::ROOT {
                    return Err(Rejection::IdInUse);
                }
                self.tenants.insert(*scope, Tenant::new(Standing::Open, new.limits.get(Limit::BytesOnDisk)));
                self.entities.insert(*id, *scope);
                Ok(Done::Accepted)
            }
            Admin::DeleteKey(KeyRef::Id(id)) => {
                let scope = self.entities.remove(id).ok_or(Rejection::NoSuchKey)?;
                self.tenants.get_mut(&scope).unwrap().standing = Standing::Closed;
                Ok(Done::KeyDeleted { scope })
            }
            Admin::SetLimits(KeyRef::Id(id), patch, _) => {
                let scope = self.entities.get(id).ok_or(Rejection::NoSuchKey)?;
                let tenant = self.tenants.get_mut(scope).unwrap();
                tenant.quota_bytes = patch.get(Limit::BytesOnDisk).or(tenant.quota_bytes);
                Ok(Done::Accepted)
            }
            other => unreachable!("{other:?} is not among the random commands"),
        }
    }

    fn close(&mut self, scope: ScopeId) -> Result<Done, Rejection> {
        if scope == ScopeId::ROOT {
            return Err(Rejection::NotReady);
        }
        let tenant = self.tenants.entry(scope).or_insert_with(|| Tenant::new(Standing::Closed, None));
        if tenant.standing == Standing::Open {
            tenant.standing = Standing::Closed;
        }
        Ok(Done::Accepted)
    }

    fn purge(&mut self, scope: ScopeId, rows_max: u32, found: &Outcome) -> Result<Done, Rejection> {
        let tenant = self.tenants.get_mut(&scope).filter(|tenant| tenant.standing != Standing::Open);
        let tenant = tenant.ok_or(Rejection::NotReady)?;
        let mut rows = 0;
        while rows < rows_max && tenant.live.pop_first().is_some() {
            rows += 1;
        }
        let has_requests =
            !tenant.requests.is_empty() && matches!(found, Outcome::Done(Done::Purged { done: false, .. }));
        let done = tenant.live.is_empty() && !has_requests;
        if done {
            *tenant = Tenant::new(Standing::Purged, None);
        }
        Ok(Done::Purged { rows, done })
    }

    fn finish(&mut self, scope: ScopeId) -> Result<Done, Rejection> {
        match self.tenants.get(&scope) {
            Some(tenant) if tenant.standing == Standing::Purged => {
                self.tenants.remove(&scope);
                Ok(Done::Accepted)
            }
            _ => Err(Rejection::NotReady),
        }
    }
}
