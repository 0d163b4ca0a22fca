//! Deletes expired keys from both stores, in bounded steps.
//!
//! Reads and writes treat an expired key as absent without waiting for this task, which only frees the key's storage
//! and quota. While keys have pending expiries and nothing else is written, the task proposes an empty step every
//! second to record the time in the log. A new leader continues from that timestamp if no member has a better reading
//! of the time.

use std::{sync::Arc, time::Duration};

use arc_swap::ArcSwapOption;
use consensus::Group;
use futures_util::future::join_all;
use state::{
    command::{Command, Expire},
    ids::{ScopeId, Slot},
    outcome::Outcome,
};
use storage::{Engine, disk::DiskEngine};
use tokio::time::{Instant, sleep};

use super::{cache_group::Cache, timing::STEP_WAIT_MAX};

/// The interval at which the leader checks for expired keys.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The target deletion rate when many keys have expired: a million within eight seconds.
const KEYS_PER_S: u32 = 130_000;
/// The bounds on the keys that one round deletes, over all scopes. A large round delays other tenants' writes, and
/// every round costs a log entry.
const ROUND_KEYS_MIN: u32 = 16;
const ROUND_KEYS_MAX: u32 = 512;
/// The minimum batch size of a step, however many scopes share the round.
const KEYS_MIN: u32 = 4;
/// The age of the newest log timestamp at which an empty step is proposed.
const TIME_AGE_MAX_MS: u64 = 1_000;

/// Deletes expired keys from the Value Store until the task is aborted.
pub(crate) async fn of_values(values: Group<DiskEngine>) {
    let mut from = Slot::FIRST;
    loop {
        if remove_due(&values, &mut from).await {
            record_time(&values).await;
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Deletes expired keys from the current generation of the Cache until the task is aborted.
pub(crate) async fn of_cache(cache: Arc<ArcSwapOption<Cache>>) {
    let (mut generation, mut from) = (0, Slot::FIRST);
    loop {
        if let Some(cache) = cache.load_full() {
            if generation != cache.generation {
                (generation, from) = (cache.generation, Slot::FIRST);
            }
            if remove_due(&cache.group, &mut from).await {
                record_time(&cache.group).await;
            }
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Deletes the keys that have expired, in rounds of one step per scope. A failed step is retried by the next call.
///
/// `from` is a cursor in the expiry index: no key is left in an earlier slot. Returns whether the time should be
/// recorded, because expiries are pending and the newest log timestamp is old.
async fn remove_due<E: Engine>(group: &Group<E>, from: &mut Slot) -> bool {
    let mut round_keys = ROUND_KEYS_MIN;
    while group.status().is_leader {
        let (began, now_ms) = (Instant::now(), group.now_ms());
        // Drop the read view before proposing. While it is open, the steps must copy the pages that they change.
        let (due, applied) = {
            let reader = group.local();
            (reader.expiries_due(*from, now_ms), reader.applied())
        };
        let (Ok(due), Ok(applied)) = (due, applied) else { return false };
        // Entries that are not applied yet have later timestamps, so their keys cannot expire before this slot.
        let present = Slot::of(applied.time_unix_ms);
        *from = due.from.map_or(present, |first| first.min(present));
        if due.scopes.is_empty() {
            return due.from.is_some() && applied.time_unix_ms + TIME_AGE_MAX_MS <= now_ms;
        }
        // Step all scopes concurrently, so that none waits for another's backlog. The steps may share a log entry.
        let keys_max = (round_keys / u32::try_from(due.scopes.len()).unwrap_or(u32::MAX)).max(KEYS_MIN);
        let steps = due.scopes.into_iter().map(|(scope, slot)| step(group, Expire { scope, slot, keys_max }));
        if join_all(steps).await.contains(&false) {
            return false;
        }
        round_keys = keys_after(began.elapsed());
    }
    false
}

/// The smallest batch that sustains [`KEYS_PER_S`] if a round takes this long. A slow disk or network leads to larger
/// batches, which is acceptable because other writes are slow then too.
fn keys_after(round: Duration) -> u32 {
    let keys = u32::try_from(round.saturating_mul(KEYS_PER_S).as_secs()).unwrap_or(u32::MAX);
    keys.clamp(ROUND_KEYS_MIN, ROUND_KEYS_MAX)
}

/// Records the current time in the log by proposing a step that deletes nothing.
async fn record_time<E: Engine>(group: &Group<E>) {
    // The scope does not matter, and the first slot is long past.
    step(group, Expire { scope: ScopeId::ROOT, slot: Slot::FIRST, keys_max: 0 }).await;
}

/// Proposes one step, and returns whether it was applied.
async fn step<E: Engine>(group: &Group<E>, step: Expire) -> bool {
    let done = group.submit(Command::Expire(step), Instant::now() + STEP_WAIT_MAX).await;
    matches!(done, Ok(Outcome::Done(_)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_million_keys_go_within_ten_seconds_in_rounds_that_take_at_most_twice_as_long_as_a_write() {
        let each_key = Duration::from_micros(3);
        for write in [50, 300, 1_000, 3_000].map(Duration::from_micros) {
            let (mut keys, mut removed, mut elapsed) = (ROUND_KEYS_MIN, 0, Duration::ZERO);
            while removed < 1_000_000 {
                let round = write + each_key * keys;
                assert!(round <= 2 * write, "{keys} keys beside writes of {write:?}");
                (keys, removed, elapsed) = (keys_after(round), removed + keys, elapsed + round);
            }
            assert!(elapsed < Duration::from_secs(10), "{elapsed:?} beside writes of {write:?}");
        }
    }

    #[test]
    fn a_round_stays_bounded_after_a_stall() {
        assert_eq!(keys_after(Duration::MAX), ROUND_KEYS_MAX);
    }
}
