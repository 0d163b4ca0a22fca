//! Gives the sorted sets of feature level 6 their trees of ranks, in bounded steps.
//!
//! From level 7 on, a new sorted set has its tree at once. So one pass over a store's large collections is enough. Each process
//! makes that pass when it first leads the store.

use std::{sync::Arc, time::Duration};

use arc_swap::ArcSwapOption;
use consensus::Group;
use state::{
    applied::FEATURE_LEVEL_RECEIPTS,
    bounds::PURGE_ROWS_MAX,
    command::{Cleanup, Command},
    outcome::{Done, Outcome},
};
use storage::{Engine, disk::DiskEngine};
use tokio::time::{Instant, sleep};

use super::{cache_group::Cache, timing::STEP_WAIT_MAX};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Finding a collection may read the disk, so a pass pauses after each few.
const COLLECTIONS_PER_PAUSE: usize = 16;
const PAUSE: Duration = Duration::from_millis(1);

/// Serves both stores until the task is aborted.
pub(crate) async fn run(values: Group<DiskEngine>, cache: Arc<ArcSwapOption<Cache>>) {
    let (mut are_values_done, mut done_generation) = (false, None);
    loop {
        sleep(POLL_INTERVAL).await;
        are_values_done = are_values_done || pass("values", &values).await.is_some();
        if let Some(cache) = cache.load_full().filter(|cache| Some(cache.generation) != done_generation) {
            done_generation = pass("cache", &cache.group).await.map(|()| cache.generation);
        }
    }
}

/// Returns `None` if the pass must be made again.
async fn pass<E: Engine>(store: &str, group: &Group<E>) -> Option<()> {
    group
        .local()
        .applied()
        .ok()
        .filter(|state| state.feature_level >= FEATURE_LEVEL_RECEIPTS && group.status().is_leader)?;
    let (mut last, mut sets) = (None, 0);
    for count in 1_usize.. {
        let Some((scope, id, mut needs_step)) = group.local().collection_after(last).ok()? else { break };
        sets += u64::from(needs_step);
        while needs_step {
            let step = Command::Cleanup(Cleanup::Rank { scope, id, rows_max: PURGE_ROWS_MAX });
            let outcome = group.submit(step, Instant::now() + STEP_WAIT_MAX).await;
            let Ok(Outcome::Done(Done::Purged { done, .. })) = outcome else { return None };
            needs_step = !done;
        }
        last = Some((scope, id));
        if count.is_multiple_of(COLLECTIONS_PER_PAUSE) {
            sleep(PAUSE).await;
        }
    }
    if sets > 0 {
        tracing::info!(store, sets, "indexed the ranks of sorted sets");
    }
    Some(())
}
