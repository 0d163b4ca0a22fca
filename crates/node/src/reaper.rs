//! Removes the rows of collections and flushed keys that have ended, in bounded steps.
//!
//! The state lists them, so the work continues after a restart or a change of leader.

use std::{sync::Arc, time::Duration};

use arc_swap::ArcSwapOption;
use consensus::Group;
use futures_util::future::join_all;
use state::{
    bounds::PURGE_ROWS_MAX,
    command::{Cleanup, Command},
};
use storage::{Engine, disk::DiskEngine};
use tokio::time::{Instant, sleep};

use super::{cache_group::Cache, timing::STEP_WAIT_MAX};

/// The interval at which the leader checks for such rows.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The least rows of a step, however many scopes share a round.
const ROWS_MIN: u32 = 16;

/// Reaps in both stores until the task is aborted.
pub(crate) async fn run(values: Group<DiskEngine>, cache: Arc<ArcSwapOption<Cache>>) {
    let of_values = async {
        loop {
            reap(&values).await;
            sleep(POLL_INTERVAL).await;
        }
    };
    let of_cache = async {
        loop {
            if let Some(cache) = cache.load_full() {
                reap(&cache.group).await;
            }
            sleep(POLL_INTERVAL).await;
        }
    };
    tokio::join!(of_values, of_cache);
}

/// Proposes rounds of one step for each scope, so that none waits for another's backlog. Returns when nothing is left, or
/// when a step fails.
async fn reap<E: Engine>(group: &Group<E>) {
    while group.status().is_leader {
        // A state that cannot be read stops the node when it next applies an entry.
        let scopes = group.local().unreaped().unwrap_or_default();
        let Some(share) = PURGE_ROWS_MAX.checked_div(scopes.len().try_into().unwrap_or(u32::MAX)) else { return };
        let steps = scopes.into_iter().map(|(scope, _)| {
            let step = Cleanup::Reap { scope, rows_max: share.max(ROWS_MIN) };
            group.submit(Command::Cleanup(step), Instant::now() + STEP_WAIT_MAX)
        });
        if join_all(steps).await.iter().any(Result::is_err) {
            return;
        }
    }
}
