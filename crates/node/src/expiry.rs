//! Removes keys whose time has passed, in both stores, in bounded steps.
//!
//! Reads and writes do not wait for this: they do not see such keys any more. It gives back what they use. While keys are to
//! expire and nothing else is written, an empty step a second puts the time into the log. A leader continues from that
//! stamp if no member has a better reading of the time.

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

/// How often to look for what is due.
const LOOK: Duration = Duration::from_millis(250);
/// How fast keys go when many are due: a million within eight seconds.
const KEYS_PER_S: u32 = 130_000;
/// Keys that the steps of one round remove together. Other tenants' writes wait for a round, and each round costs an entry in
/// the log.
const ROUND_KEYS_MIN: u32 = 16;
const ROUND_KEYS_MAX: u32 = 512;
/// The least that a step removes, however many scopes there are.
const KEYS_MIN: u32 = 4;
/// How old the last entry's time may become.
const TIME_AGE_MAX_MS: u64 = 1_000;

/// Removes expired keys of the Value Store for as long as the task lives.
pub(crate) async fn of_values(values: Group<DiskEngine>) {
    let mut from = Slot::FIRST;
    loop {
        if remove_due(&values, &mut from).await {
            tell_time(&values).await;
        }
        sleep(LOOK).await;
    }
}

/// The same for each generation of the Cache.
pub(crate) async fn of_cache(cache: Arc<ArcSwapOption<Cache>>) {
    let (mut generation, mut from) = (0, Slot::FIRST);
    loop {
        if let Some(cache) = cache.load_full() {
            if generation != cache.generation {
                (generation, from) = (cache.generation, Slot::FIRST);
            }
            if remove_due(&cache.group, &mut from).await {
                tell_time(&cache.group).await;
            }
        }
        sleep(LOOK).await;
    }
}

/// Removes what is due now, a step of each scope at a time. What fails is due at the next look again. Before the slot `from`
/// nothing is left. Returns whether keys are to expire later, and the last entry's time is old.
async fn remove_due<E: Engine>(group: &Group<E>, from: &mut Slot) -> bool {
    let mut round_keys = ROUND_KEYS_MIN;
    while group.status().is_leader {
        let (began, now_ms) = (Instant::now(), group.now_ms());
        // The view ends here: what it holds would have to be copied by the steps.
        let (due, applied) = {
            let reader = group.local();
            (reader.expiries_due(*from, now_ms), reader.applied())
        };
        let (Ok(due), Ok(applied)) = (due, applied) else { return false };
        // What is not applied yet was stamped later than this state, and expires later still.
        let present = Slot::of(applied.time_unix_ms);
        *from = due.from.map_or(present, |first| first.min(present));
        if due.scopes.is_empty() {
            return due.from.is_some() && applied.time_unix_ms + TIME_AGE_MAX_MS <= now_ms;
        }
        // All scopes at once, so that none waits for another's million. Their steps may come into one entry.
        let keys_max = (round_keys / u32::try_from(due.scopes.len()).unwrap_or(u32::MAX)).max(KEYS_MIN);
        let steps = due.scopes.into_iter().map(|(scope, slot)| step(group, Expire { scope, slot, keys_max }));
        if join_all(steps).await.contains(&false) {
            return false;
        }
        round_keys = keys_after(began.elapsed());
    }
    false
}

/// The fewest keys that keep the pace when a round takes so long. Where the disk or the network is slow, rounds are larger, and
/// other writes wait longer anyway.
fn keys_after(round: Duration) -> u32 {
    let keys = u32::try_from(round.saturating_mul(KEYS_PER_S).as_secs()).unwrap_or(u32::MAX);
    keys.clamp(ROUND_KEYS_MIN, ROUND_KEYS_MAX)
}

/// A step that removes nothing.
async fn tell_time<E: Engine>(group: &Group<E>) {
    // Any scope will do, and a slot that is long over.
    step(group, Expire { scope: ScopeId::ROOT, slot: Slot::FIRST, keys_max: 0 }).await;
}

/// One step. Answers whether it was done.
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
