//! Deletes expired keys from both stores, in bounded steps.
//!
//! Reads and writes treat an expired key as absent without waiting for this task, which only frees the key's storage
//! and quota. It rests until the slot of the next deadline begins.

use std::{collections::BTreeMap, time::Duration};

use consensus::{Group, Rest};
use futures_util::future::join_all;
use state::{
    command::{Command, Expire},
    ids::{ScopeId, Slot},
    outcome::Done,
};
use storage::Engine;
use tokio::time::Instant;

use crate::stepper::{Job, submit};

/// The target deletion rate when many keys have expired: a million within eight seconds.
const KEYS_PER_S: u32 = 130_000;
/// The bounds on the keys that one round deletes, over all scopes. A large round delays other tenants' writes, and
/// every round costs a log entry.
const ROUND_KEYS_MIN: u32 = 16;
const ROUND_KEYS_MAX: u32 = 512;
/// The minimum batch size of a step, however many scopes share the round.
const KEYS_MIN: u32 = 4;
/// A step deletes so many further keys for each write of its scope since the last round, up to a bound. So it overtakes the scope's
/// writers, and delays other tenants only in proportion to those.
const KEYS_PER_WRITE: u64 = 2;
const FURTHER_KEYS_MAX: u32 = 16_384;
/// The longest rest before a deadline. Timers stop while the machine is suspended, and the group's time does not.
const REST_MAX: Duration = Duration::from_secs(10);

#[derive(Clone, Default)]
pub(crate) struct Expiry {
    /// A cursor in the expiry index: no key is left in an earlier slot.
    from: Option<Slot>,
    /// How long the last round took, or zero after a pause.
    round: Duration,
    /// The revision of each scope in the last round, with its deleted keys added. Any further change is a write.
    revisions: BTreeMap<ScopeId, u64>,
}

impl Job for Expiry {
    const POLL_INTERVAL: Duration = Duration::from_millis(250);

    /// Deletes keys that have expired, in a round of one step per scope.
    async fn step<E: Engine>(&mut self, group: &Group<E>) -> anyhow::Result<Option<Rest>> {
        let (began, now_ms, round_keys) = (Instant::now(), group.now_ms(), keys_after(std::mem::take(&mut self.round)));
        // Drop the read view before proposing. While it is open, the steps must copy the pages that they change.
        let mut former = std::mem::take(&mut self.revisions);
        let (mut due, applied) = {
            let reader = group.local();
            let due = reader.expiries_due(self.from.unwrap_or(Slot::FIRST), now_ms)?;
            for (scope, _) in &due.scopes {
                self.revisions.insert(*scope, reader.usage(scope.owner())?.revision);
            }
            (due, reader.applied()?)
        };
        // Entries that are not applied yet have later timestamps, so their keys cannot expire before this slot.
        let present = Slot::of(applied.time_unix_ms);
        self.from = Some(due.from.map_or(present, |first| first.min(present)));
        due.scopes.retain(|(scope, _)| !group.has_appointment(*scope));
        let expire = |(scope, slot), keys_max| submit(group, Command::Expire(Expire { scope, slot, keys_max }));
        let Some(share) = round_keys.checked_div(due.scopes.len().try_into()?) else {
            let time_until = |slot: Slot| Duration::from_millis(slot.first_ms().saturating_sub(now_ms)).min(REST_MAX);
            return Ok(Some(due.from.map_or(Rest::UntilEvent, |slot| Rest::Until(began + time_until(slot)))));
        };
        // Step all scopes concurrently, so that none waits for another's backlog. The steps may share a log entry.
        let steps = due.scopes.iter().map(|due @ (scope, _)| {
            let writes = former.remove(scope).map_or(0, |revision| self.revisions[scope].saturating_sub(revision));
            expire(*due, share.max(KEYS_MIN) + further_keys(writes))
        });
        for ((scope, _), done) in due.scopes.iter().zip(join_all(steps).await) {
            if let Done::Expired { keys, .. } = done? {
                self.revisions.entry(*scope).and_modify(|revision| *revision += u64::from(keys));
            }
        }
        self.round = began.elapsed();
        Ok(None)
    }
}

/// The smallest batch that sustains [`KEYS_PER_S`] if a round takes this long. A slow disk or network leads to larger
/// batches, which is acceptable because other writes are slow then too.
fn keys_after(round: Duration) -> u32 {
    let keys = u32::try_from(round.saturating_mul(KEYS_PER_S).as_secs()).unwrap_or(u32::MAX);
    keys.clamp(ROUND_KEYS_MIN, ROUND_KEYS_MAX)
}

fn further_keys(writes: u64) -> u32 {
    writes.saturating_mul(KEYS_PER_WRITE).min(FURTHER_KEYS_MAX.into()) as u32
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
