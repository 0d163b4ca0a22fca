//! Frees memory for a write that the Cache has refused because the node is full (`cache_bytes_max`), or because its
//! scope has too many members ([`Service::reclaim_members`]). On a full node:
//!
//! 1. Expired keys are removed first. Then only scopes that allow eviction lose keys, the largest first. If it is real memory that is missing, sizes include
//!    the overhead of the rows.
//! 2. Another scope loses keys only while it holds more than the writer's. So a new tenant gets memory on a full node, and no
//!    tenant pushes out a smaller one.
//! 3. Then the writer's own scope loses keys, if it allows eviction.
//! 4. Nothing is evicted for a write that would not fit even then.
//! 5. An evicted collection or a flushed key frees its memory only when it is reaped. A write waits for that instead of evicting more.

use std::{
    cmp::Reverse,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use consensus::{Promises, Rest};
use futures_util::future::join_all;
use state::{
    api_keys::Caller,
    bounds::{EXPIRE_KEYS_MAX, PURGE_ROWS_MAX},
    command::{Cleanup, Command, Expire, Write, Writes},
    ids::{ScopeId, Slot},
    limits::{AutoQuotas, Limit},
    outcome::{Done, Outcome},
};
use tokio::{
    sync::Mutex,
    time::{Instant, sleep, timeout_at},
};

use super::{
    Cache, Error, Service,
    eviction::{HEADROOM_DIVISOR, Target},
};

/// The pause before a write that waits for reaping is tried again.
const REAP_PAUSE: Duration = Duration::from_millis(10);

/// The steps of expiry that one refused write submits together.
const EXPIRY_STEPS: usize = 8;
const QUOTAS_INTERVAL: Duration = Duration::from_millis(500);

/// Serializes eviction among the requests of this node.
#[derive(Default)]
pub(super) struct Reclaimer {
    turn: Mutex<EvictingScopes>,
    /// Counts the steps of eviction, so that a request can tell whether any were made while it waited.
    steps: AtomicU64,
}

/// The scopes that allow eviction, as of one version of the API keys and limits.
#[derive(Default)]
struct EvictingScopes {
    control_version: Option<u64>,
    scopes: Vec<ScopeId>,
}

/// A scope, its size, and the most bytes that it may lose for a write.
struct Victim {
    scope: ScopeId,
    size: u64,
    bytes_max: u64,
}

impl Service {
    /// Keeps telling the Cache the members' capacity and the quotas for which it holds memory back, and the log the size of the largest
    /// value. Never returns.
    pub async fn report_quotas(&self) {
        let (mut timer, mut summed_version, mut promises) = (self.timer(QUOTAS_INTERVAL), None, Arc::default());
        loop {
            let version = Some(self.values.control_version());
            if std::mem::replace(&mut summed_version, version) != version {
                // A state that cannot be read stops the node when it next applies an entry.
                promises = Arc::new(self.promises().unwrap_or_default());
                if let Ok(bytes @ 1..) = self.values.local().highest_value_limit() {
                    self.values.expect_commands(bytes);
                }
            }
            if let Some(capacity) = self.capacity() {
                self.command_bytes_max.store(capacity.command_bytes.unwrap_or(0), Ordering::Relaxed);
                self.callers.bound_values(capacity.value_bytes.unwrap_or(u64::MAX));
                self.cache().iter().for_each(|cache| cache.group.set_capacity(capacity));
            }
            self.cache().iter().for_each(|cache| cache.group.set_promises(Arc::clone(&promises)));
            timer.wait(Rest::UntilEvent).await;
        }
    }

    fn promises(&self) -> Result<Promises, Error> {
        let (state, [_, (_, bit)]) = (self.values.local(), AutoQuotas::BITS);
        let mut lenders = state.with_auto_quotas()?;
        lenders.retain(|tenant| tenant.limits[Limit::AutoQuotas] & bit != 0);
        let lent_bytes: u128 = lenders.iter().map(|tenant| u128::from(tenant.limits[Limit::BytesInMemory])).sum();
        let [_, all_bytes] = state.quota_sums()?;
        let bytes = all_bytes.saturating_sub(lent_bytes).try_into().unwrap_or(u64::MAX);
        Ok(Promises { bytes, lenders: lenders.iter().map(|tenant| tenant.scope).collect() })
    }

    /// Evicts keys to free memory for `command`, sparing the keys that it writes. Returns whether to retry the command.
    ///
    /// # Errors
    /// Never [`Error::OutcomeUnknown`], since the write itself was not applied.
    pub(super) async fn reclaim(
        &self,
        cache: &Cache,
        caller: &Caller,
        command: &Writes,
        deadline: Instant,
    ) -> Result<bool, Error> {
        let Reclaimer { turn, steps } = &self.reclaimer;
        let steps_before = steps.load(Ordering::Relaxed);
        // Other tenants wait for the lock too.
        fair::exempt();
        let mut evicting = timeout_at(deadline, turn.lock()).await.map_err(|_| Error::Overloaded)?;
        let need = cache.group.memory_need(command)?;
        if need.missing_bytes == 0 && steps.load(Ordering::Relaxed) != steps_before {
            return Ok(true);
        }
        if quota_in_memory(caller).is_some_and(|quota_bytes| need.growth_bytes > quota_bytes) {
            return Ok(false);
        }
        let expired_keys = expire(cache, deadline).await?;
        let need = if expired_keys > 0 { cache.group.memory_need(command)? } else { need };
        // A trickle of expiring keys must not keep a large write from evicting.
        if expired_keys >= EXPIRE_KEYS_MAX || (expired_keys > 0 && need.missing_bytes == 0) {
            steps.fetch_add(1, Ordering::Relaxed);
            return Ok(true);
        }
        let unreaped_bytes: u64 = cache.group.local().unreaped()?.iter().map(|(_, bytes)| bytes).sum();
        if unreaped_bytes >= need.missing_bytes.max(1) {
            drop(evicting);
            sleep(REAP_PAUSE).await;
            return Ok(true);
        }
        let missing_bytes = need.missing_bytes - unreaped_bytes;
        let writes = &command.writes;
        // The index is read before the scopes, so that the fence of any later change refuses the eviction.
        let control_index = self.control_index();
        let mut victims = victims(cache, caller, evicting.current(self)?, need.lacks_real_memory)?;
        victims.retain(|victim| !need.is_promised || victim.scope == command.scope);
        if victims.iter().map(|victim| victim.bytes_max).sum::<u64>() < missing_bytes {
            return Ok(expired_keys > 0);
        }
        // `missing_bytes` can be 0 despite the refusal: the leader also counts writes in flight, and may have a newer
        // state.
        let needed_bytes = if missing_bytes > 0 { missing_bytes } else { need.growth_bytes.max(1) };
        let headroom_bytes = cache.group.local().totals()?.bytes / HEADROOM_DIVISOR;
        let mut freed_bytes = 0;
        for Victim { scope, mut bytes_max, .. } in victims {
            let target = Target::new(scope, control_index, if scope == caller.entity.scope { writes } else { &[] });
            while bytes_max > 0 && freed_bytes < needed_bytes {
                let bytes = bytes_max.min(needed_bytes - freed_bytes + headroom_bytes);
                let Some(bytes) = self.evict_step(cache, &target, bytes, deadline).await? else { return Ok(true) };
                steps.fetch_add(1, Ordering::Relaxed);
                freed_bytes += bytes;
                bytes_max = if bytes == 0 { 0 } else { bytes_max.saturating_sub(bytes) };
            }
        }
        Ok(freed_bytes > 0)
    }

    /// Makes one step towards fewer members in the scope of `command`, which allows eviction. Members count until they are
    /// reaped, so this evicts only when nothing is left to reap. Returns false if no other key is left.
    ///
    /// Eviction counts bytes, not members. So each step evicts as much as the write's earlier steps, `evicted_bytes`, together.
    ///
    /// # Errors
    /// As [`Service::reclaim`].
    pub(super) async fn reclaim_members(
        &self,
        cache: &Cache,
        command: &Writes,
        evicted_bytes: &mut u64,
        deadline: Instant,
    ) -> Result<bool, Error> {
        let &Writes { scope, control_index, ref writes, .. } = command;
        // Each further attempt runs the write again, so a large one reaps about as many rows as it may add.
        let steps_max = 1 + writes.iter().map(Write::weight_bytes).sum::<usize>() / PURGE_ROWS_MAX as usize;
        if reap(cache, scope, steps_max, deadline).await? {
            return Ok(true);
        }
        let bytes = (cache.group.local().usage(scope)?.bytes / HEADROOM_DIVISOR + 1).max(*evicted_bytes);
        *evicted_bytes += bytes;
        let freed_bytes = self.evict_step(cache, &Target::new(scope, control_index, writes), bytes, deadline).await?;
        reap(cache, scope, steps_max, deadline).await?;
        Ok(freed_bytes != Some(0))
    }
}

/// Reaps the members of a scope's ended collections, in up to so many steps. Returns whether it had any.
async fn reap(cache: &Cache, owner: ScopeId, steps_max: usize, deadline: Instant) -> Result<bool, Error> {
    for steps in 0..steps_max {
        let unreaped = cache.group.read(deadline).await?.unreaped()?;
        let Some(&(scope, _)) = unreaped.iter().find(|(id, _)| id.owner() == owner) else { return Ok(steps > 0) };
        match cache.group.submit(Command::Cleanup(Cleanup::Reap { scope, rows_max: PURGE_ROWS_MAX }), deadline).await {
            Ok(_) => {}
            Err(consensus::Error::OutcomeUnknown) => break,
            Err(error) => return Err(error.into()),
        }
    }
    Ok(true)
}

/// The caller's quota in the Cache. The root key's scope has none.
pub(super) fn quota_in_memory(caller: &Caller) -> Option<u64> {
    (caller.entity.scope != ScopeId::ROOT).then_some(caller.entity.limits[Limit::BytesInMemory])
}

impl EvictingScopes {
    fn current(&mut self, service: &Service) -> Result<&[ScopeId], Error> {
        let control_version = Some(service.values.control_version());
        if self.control_version != control_version {
            *self = Self { control_version, scopes: service.values.local().evicting_scopes()? };
        }
        Ok(&self.scopes)
    }
}

/// The scopes that may lose keys for a write of `caller`, in eviction order.
fn victims(cache: &Cache, caller: &Caller, evicting: &[ScopeId], by_real_size: bool) -> Result<Vec<Victim>, Error> {
    let (state, own) = (cache.group.local(), caller.entity.scope);
    let size = |scope, bytes| if by_real_size { state.weight_bytes(scope) } else { Ok(bytes) };
    let own_bytes = state.usage(own)?.bytes;
    let own_size = size(own, own_bytes)?;
    let mut victims = Vec::new();
    for &scope in evicting {
        let bytes = state.usage(scope)?.bytes;
        let size = size(scope, bytes)?;
        if size > own_size {
            let bytes_max = (u128::from(bytes) * u128::from(size - own_size) / u128::from(size)) as u64;
            victims.push(Victim { scope, size, bytes_max });
        }
    }
    victims.sort_by_key(|victim| Reverse(victim.size));
    if evicting.contains(&own) {
        victims.push(Victim { scope: own, size: own_size, bytes_max: own_bytes });
    }
    Ok(victims)
}

/// Removes expired keys of any scope. Returns their number.
async fn expire(cache: &Cache, deadline: Instant) -> Result<u32, Error> {
    let due = cache.group.local().expiries_due(Slot::FIRST, cache.group.now_ms())?.scopes;
    let step = |(scope, slot)| {
        cache.group.submit(Command::Expire(Expire { scope, slot, keys_max: EXPIRE_KEYS_MAX }), deadline)
    };
    let outcomes = join_all(due.into_iter().cycle().take(EXPIRY_STEPS).map(step)).await;
    let keys = |outcome| if let Ok(Outcome::Done(Done::Expired { keys, .. })) = outcome { keys } else { 0 };
    Ok(outcomes.into_iter().map(keys).sum())
}
