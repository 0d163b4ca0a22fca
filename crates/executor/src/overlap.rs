//! Decides how many batches of one queue commit at once.
//!
//! 1. While a commit waits for a slow disk or for other nodes, its worker hands the queue over, and the next batch need not wait for it.
//!    A [blind](crate::blind) batch always does so.
//! 2. The next batch does not see the writes that are in flight. If it has read one of their keys, its conditions fail, and its jobs
//!    return to the queue.
//! 3. The tenant's next batches are then *serial*: each begins when no other is in flight, or runs [ahead](crate::ahead) on the one before it.

use std::sync::atomic::Ordering::Relaxed;

use service::{Service, admission::callers::KnownCaller};
use state::ids::Store;

use crate::job::Job;

/// So many batches are serial after a conflict. A busy key then loses one commit in as many.
const SERIAL_BATCHES: u32 = 64;
/// With two blind batches, one is read and answered while the other is in the log.
const BLIND_COMMITS_MIN: usize = 2;

/// A batch of these jobs begins only while fewer commits of its queue are in flight.
pub(crate) fn commits_max(service: &Service, jobs: &[Job]) -> usize {
    let (caller, store) = (&jobs[0].caller, jobs[0].request.store);
    match () {
        () if jobs.iter().all(Job::is_blind) => service.useful_commits(store).max(BLIND_COMMITS_MIN),
        () if caller.meter.redis.serial_batches.load(Relaxed) > 0 => 1,
        () => service.useful_commits(store),
    }
}

/// Whether the next batch may begin while this one commits. A serial batch is counted.
pub(crate) fn lets_next_begin(service: &Service, caller: &KnownCaller, store: Store) -> bool {
    let serial = &caller.meter.redis.serial_batches;
    serial.fetch_update(Relaxed, Relaxed, |left| left.checked_sub(1)).is_err() && service.useful_commits(store) > 1
}

/// Makes the tenant's next batches serial.
pub(crate) fn pause(caller: &KnownCaller) {
    caller.meter.redis.serial_batches.store(SERIAL_BATCHES, Relaxed);
}
