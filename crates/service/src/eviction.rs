//! Evicts keys of one scope in the Cache: for a write that exceeds its quota, and for [a full node](crate::reclaim).
//!
//! 1. The state machine refuses a write that needs eviction, and tells how far the scope's usage must fall.
//! 2. The refused writes of a scope queue up. The first one evicts for all of them, and a little ahead.
//! 3. Each step [chooses](node::key_use) its victims, and commits their names.
//! 4. The write is submitted again. If other writes have taken the room meanwhile, it keeps its turn, and evicts further ahead each time.
//!
//! A scope that is far above a lowered quota [shrinks](interim_quota) with each write, so that none waits for all of that eviction.
//!
//! Below feature level 11 the state machine chooses the victims, from the [access counts](crate::access_counts) in the log.

use std::{
    collections::BTreeSet,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
};

use peer::message::Access;
use state::{
    command::{Command, Evict, EvictKeys, Mode, Reclaim, Write, Writes},
    feature::Feature,
    ids::ScopeId,
    kv::{Fingerprint, Key},
    outcome::{Done, Outcome, Rejection, WritesOutcome},
    usage::Usage,
};
use timing::COMMIT_RESERVE;
use tokio::{
    sync::{Mutex, MutexGuard},
    time::{Instant, timeout_at},
};

use super::{Cache, Error, Service};

/// Eviction frees an extra 1/256 of the stored bytes, so that the next writes are not refused immediately.
pub(super) const HEADROOM_DIVISOR: u64 = 256;
/// At most this part of a quota is freed for the writes that wait behind the first. Their conditions may still fail.
const WAITING_DIVISOR: u64 = 8;
/// A command that adds more keeps its turn from the start, because each refusal takes its bytes through the log.
const LARGE_BYTES: u64 = 64 << 10;
/// So many keys of average size are evicted for one write after a quota was lowered.
const SHRINK_KEYS: u64 = 2_048;

/// The writes of one scope on this node that wait for eviction.
#[derive(Debug, Default)]
pub(crate) struct EvictionQueue {
    turn: Mutex<()>,
    /// The bytes that they will add.
    growth_bytes: AtomicU64,
}

/// One command in an [`EvictionQueue`].
struct Waiting<'a> {
    queue: &'a EvictionQueue,
    growth_bytes: u64,
    turn: Option<MutexGuard<'a, ()>>,
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.queue.growth_bytes.fetch_sub(self.growth_bytes, Relaxed);
    }
}

/// The scope that loses keys, and the keys that stay.
pub(super) struct Target<'a> {
    scope: ScopeId,
    /// As in [`Reclaim`].
    control_index: u64,
    spared: &'a [Write],
    fingerprints: BTreeSet<Fingerprint>,
}

impl<'a> Target<'a> {
    pub(super) fn new(scope: ScopeId, control_index: u64, spared: &'a [Write]) -> Self {
        let fingerprints = fair::paced(spared).flat_map(Write::keys).map(Key::fingerprint).collect();
        Self { scope, control_index, spared, fingerprints }
    }
}

impl Service {
    /// Records a read of a key in the Cache. Call it only for scopes that allow eviction.
    pub fn record_access(&self, scope: ScopeId, key: &Key) {
        self.peer_service().key_use.record(scope, Access::Read, [key]);
        if !self.peer_service().has(Feature::Victims) {
            self.accessed.add(scope, key);
        }
    }

    /// Records the writes of a scope that allows eviction.
    pub(super) fn record_writes(&self, Writes { scope, writes, .. }: &Writes) {
        let stored = writes.iter().filter(|write| write.always_changes() || matches!(write, Write::Rename { .. }));
        self.peer_service().key_use.record(*scope, Access::Write, stored.map(Write::key));
    }

    /// Evicts for a command that was refused, and submits it again until it needs no eviction or its time is short. Returns its last outcome.
    ///
    /// # Errors
    /// [`Error::OutcomeUnknown`] only from `submit`.
    pub(super) async fn evict_for_quota<F: Future<Output = Result<Outcome, Error>>>(
        &self,
        (cache, queue): (&Cache, &EvictionQueue),
        (command, mut outcome): (&Writes, Outcome),
        submit: impl Fn(Writes) -> F,
        deadline: Instant,
    ) -> Result<Outcome, Error> {
        let (growth_bytes, own_bytes) =
            (cache.group.memory_need(command)?.growth_bytes, command.quota_bytes.unwrap_or(0));
        let quota_bytes = interim_quota(own_bytes, cache.group.local().usage(command.scope)?, growth_bytes);
        let mut needed_bytes = needed_usage(&outcome).map(|bytes| bytes + (quota_bytes - own_bytes));
        let mut waiting = Waiting { queue, growth_bytes, turn: None };
        queue.growth_bytes.fetch_add(growth_bytes, Relaxed);
        let refused =
            if matches!(command.mode, Mode::Independent(_)) { &command.writes[..1] } else { &command.writes[..] };
        let (target, mut margin_bytes) = (Target::new(command.scope, command.control_index, refused), 0);
        while let Some(usage_bytes_max) = needed_bytes {
            if waiting.turn.is_none() {
                waiting.turn = Some(timeout_at(deadline, queue.turn.lock()).await.map_err(|_| Error::Overloaded)?);
            }
            let waiting_bytes = queue.growth_bytes.load(Relaxed).min(quota_bytes / WAITING_DIVISOR);
            let usage_bytes_max = usage_bytes_max.saturating_sub(margin_bytes).min(quota_bytes - waiting_bytes);
            self.evict_down_to(cache, &target, (usage_bytes_max, quota_bytes / HEADROOM_DIVISOR), deadline).await?;
            if Instant::now() + COMMIT_RESERVE >= deadline {
                break;
            } else if margin_bytes == 0 && growth_bytes < LARGE_BYTES {
                waiting.turn = None;
            }
            margin_bytes =
                (2 * margin_bytes).max(growth_bytes / 4 + 1).min(quota_bytes / WAITING_DIVISOR + growth_bytes);
            outcome = submit(Writes { quota_bytes: Some(quota_bytes), ..command.clone() }).await?;
            needed_bytes = needed_usage(&outcome);
        }
        Ok(outcome)
    }

    /// Evicts until the scope uses at most `usage_bytes_max`, or until its state has changed in another way.
    async fn evict_down_to(
        &self,
        cache: &Cache,
        target: &Target<'_>,
        (usage_bytes_max, headroom_bytes): (u64, u64),
        deadline: Instant,
    ) -> Result<(), Error> {
        loop {
            let used_bytes = cache.group.read(deadline).await?.usage(target.scope)?.bytes;
            if used_bytes <= usage_bytes_max {
                return Ok(());
            }
            let bytes = used_bytes - usage_bytes_max + headroom_bytes;
            if self.evict_step(cache, target, bytes, deadline).await?.is_none_or(|freed_bytes| freed_bytes == 0) {
                return Ok(());
            }
        }
    }

    /// Commits one step towards freeing `bytes`. Returns the bytes that it freed, which are 0 if the scope has no other key. Returns none if
    /// the scope's limits or the victims have changed meanwhile.
    pub(super) async fn evict_step(
        &self,
        cache: &Cache,
        target: &Target<'_>,
        bytes: u64,
        deadline: Instant,
    ) -> Result<Option<u64>, Error> {
        let (&Target { scope, control_index, spared, ref fingerprints }, key_use) =
            (target, &self.peer_service().key_use);
        let names_victims = self.peer_service().has(Feature::Victims);
        let command = if names_victims {
            timeout_at(deadline, key_use.await_start()).await.map_err(|_| Error::Overloaded)?;
            let state = cache.group.local();
            let victims = key_use.choose(&*self.env, &state, (scope, bytes), fingerprints).await?;
            if victims.is_empty() {
                return Ok(Some(0));
            }
            let usage_bytes_max = state.usage(scope)?.bytes.saturating_sub(bytes);
            Command::EvictKeys(EvictKeys { scope, control_index, usage_bytes_max, victims })
        } else {
            let spared = spared.iter().flat_map(Write::keys).cloned().collect();
            Command::Reclaim(Reclaim { step: Evict { scope, bytes, spared }, control_index })
        };
        match cache.group.submit(command, deadline).await {
            Ok(Outcome::Done(Done::Evicted { bytes })) => Ok(Some(bytes).filter(|bytes| *bytes > 0 || !names_victims)),
            Ok(Outcome::Refused(Rejection::Fenced)) => Ok(None),
            Ok(other) => Err(Error::Internal(format!("an eviction was answered with {other:?}"))),
            Err(consensus::Error::OutcomeUnknown) => Err(Error::Overloaded),
            Err(error) => Err(error.into()),
        }
    }
}

/// The quota that a refused command must meet. It is the scope's own, unless more than [`SHRINK_KEYS`] keys exceed that. A command that could
/// never meet the scope's own quota gets no other.
fn interim_quota(quota_bytes: u64, usage: Usage, growth_bytes: u64) -> u64 {
    let shrunk_bytes = usage.bytes.saturating_sub(SHRINK_KEYS.saturating_mul(usage.bytes.div_ceil(usage.keys.max(1))));
    if growth_bytes <= quota_bytes { quota_bytes.max(shrunk_bytes) } else { quota_bytes }
}

/// The refusal of the first write, if no write was applied because more keys must be removed first.
pub(super) fn unfinished(outcome: &WritesOutcome) -> Option<Rejection> {
    let first = match &outcome.result {
        Ok(accepted) => accepted.results.first()?.err()?,
        Err(refusal) => refusal.rejection,
    };
    let is_unfinished = |result: &Result<_, Rejection>| result.is_err_and(Rejection::is_unfinished);
    (first.is_unfinished() && outcome.result.iter().flat_map(|it| &it.results).all(is_unfinished)).then_some(first)
}

/// The usage to which a scope must fall, if its writes were refused for that.
pub(super) fn needed_usage(outcome: &Outcome) -> Option<u64> {
    let Outcome::Writes(outcome) = outcome else { return None };
    let Rejection::NeedsEviction { usage_bytes_max } = unfinished(outcome)? else { return None };
    Some(usage_bytes_max)
}
