//! Gives the collections of earlier feature levels their indexes, in bounded steps: sorted sets their trees of ranks, and
//! streams the index of their pending entries.
//!
//! A new collection has the indexes of its level at once. So one pass over a store's large collections is enough for each level.
//! Each process makes that pass when it first leads the store.

use std::{sync::Arc, time::Duration};

use arc_swap::ArcSwapOption;
use consensus::Group;
use state::{
    applied::{FEATURE_LEVEL_EIGHTH, FEATURE_LEVEL_RECEIPTS},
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
    // The level of the last complete pass, and the Cache's generation.
    let (mut values_level, mut cache_level, mut generation) = (0, 0, None);
    loop {
        sleep(POLL_INTERVAL).await;
        values_level = pass("values", &values, values_level).await.unwrap_or(values_level);
        if let Some(cache) = cache.load_full() {
            if generation.replace(cache.generation) != Some(cache.generation) {
                cache_level = 0;
            }
            cache_level = pass("cache", &cache.group, cache_level).await.unwrap_or(cache_level);
        }
    }
}

/// Makes a pass if the store's level is above `done_level`. Returns that level if the pass is complete.
async fn pass<E: Engine>(store: &str, group: &Group<E>, done_level: u32) -> Option<u32> {
    let level = group.local().applied().ok()?.feature_level;
    if level <= done_level || level < FEATURE_LEVEL_RECEIPTS || !group.status().is_leader {
        return None;
    }
    let (mut last, mut sets, mut streams, rows_max) = (None, 0_u64, 0_u64, PURGE_ROWS_MAX);
    for count in 1_usize.. {
        let Some((scope, id, lacks_tree)) = group.local().collection_after(last).ok()? else { break };
        if lacks_tree {
            repeat(group, Cleanup::Rank { scope, id, rows_max }).await?;
            sets += 1;
        } else if level >= FEATURE_LEVEL_EIGHTH && group.local().lacks_pending_index(scope, id).ok()? {
            repeat(group, Cleanup::IndexPending { scope, id, rows_max }).await?;
            streams += 1;
        }
        last = Some((scope, id));
        if count.is_multiple_of(COLLECTIONS_PER_PAUSE) {
            sleep(PAUSE).await;
        }
    }
    if sets > 0 {
        tracing::info!(store, sets, "indexed the ranks of sorted sets");
    }
    if streams > 0 {
        tracing::info!(store, streams, "indexed the pending entries of streams");
    }
    Some(level)
}

/// Repeats a step until it has no more to do. Returns `None` if one fails.
async fn repeat<E: Engine>(group: &Group<E>, step: Cleanup) -> Option<()> {
    loop {
        match group.submit(Command::Cleanup(step.clone()), Instant::now() + STEP_WAIT_MAX).await {
            Ok(Outcome::Done(Done::Purged { done: false, .. })) => {}
            Ok(Outcome::Done(Done::Purged { done: true, .. })) => return Some(()),
            _ => return None,
        }
    }
}
