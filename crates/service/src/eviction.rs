//! Evicts keys of one scope in the Cache: for a write that exceeds its quota, and for [a full node](crate::reclaim).
//!
//! 1. The state machine refuses a write that needs eviction, and tells how far the scope's usage must fall.
//! 2. The refused writes of a scope queue up. The first one evicts for all of them, and a little ahead.
//! 3. Each step [chooses](node::key_use) its victims, and commits their names.
//! 4. The executor submits the writes again.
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
    outcome::{Done, Outcome, Rejection},
};
use tokio::{
    sync::Mutex,
    time::{Instant, timeout_at},
};

use super::{Cache, Error, Service};

/// Eviction frees an extra 1/256 of the stored bytes, so that the next writes are not refused immediately.
pub(super) const HEADROOM_DIVISOR: u64 = 256;
/// At most this part of a quota is freed for the writes that wait behind the first. Their conditions may still fail.
const WAITING_DIVISOR: u64 = 8;

/// The writes of one scope on this node that wait for eviction.
#[derive(Debug, Default)]
pub(crate) struct EvictionQueue {
    turn: Mutex<()>,
    /// The bytes that they will add.
    growth_bytes: AtomicU64,
}

/// One command's part of [`EvictionQueue::growth_bytes`].
struct Waiting<'a>(&'a EvictionQueue, u64);

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.growth_bytes.fetch_sub(self.1, Relaxed);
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

    /// Evicts until the scope of `command` uses at most `usage_bytes_max`, or until its state has changed in another way.
    ///
    /// # Errors
    /// Never [`Error::OutcomeUnknown`], since the write itself was not applied.
    pub(super) async fn evict_for_quota(
        &self,
        (cache, queue): (&Cache, &EvictionQueue),
        command: &Writes,
        usage_bytes_max: u64,
        deadline: Instant,
    ) -> Result<(), Error> {
        let &Writes { scope, control_index, ref writes, .. } = command;
        let waiting = Waiting(queue, cache.group.memory_need(command)?.growth_bytes);
        queue.growth_bytes.fetch_add(waiting.1, Relaxed);
        let _turn = timeout_at(deadline, queue.turn.lock()).await.map_err(|_| Error::Overloaded)?;
        let quota_bytes = command.quota_bytes.unwrap_or(usage_bytes_max);
        let waiting_bytes = queue.growth_bytes.load(Relaxed).min(quota_bytes / WAITING_DIVISOR);
        let usage_bytes_max = usage_bytes_max.min(quota_bytes - waiting_bytes);
        let refused = if matches!(command.mode, Mode::Independent(_)) { &writes[..1] } else { &writes[..] };
        let target = Target::new(scope, control_index, refused);
        loop {
            let used_bytes = cache.group.read(deadline).await?.usage(scope)?.bytes;
            if used_bytes <= usage_bytes_max {
                return Ok(());
            }
            let bytes = used_bytes - usage_bytes_max + quota_bytes / HEADROOM_DIVISOR;
            if self.evict_step(cache, &target, bytes, deadline).await?.is_none_or(|freed_bytes| freed_bytes == 0) {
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
