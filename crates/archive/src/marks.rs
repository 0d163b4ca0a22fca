//! Begins the history, notes each step of the leader's wall clock in the log, and bounds the log that waits for the archive.

use std::{sync::Arc, time::Duration};

use consensus::Rest;
use state::history::Step;
use tokio::time::Instant;

use crate::keeper::{Keeper, POLL_INTERVAL};

/// A smaller difference between the wall clock and the last mark gets no mark.
const STEP_MS_MIN: u64 = 20;
/// On a full disk, the archiver has this long for the entries that the log is about to drop.
const FULL_DISK_GRACE: Duration = Duration::from_secs(5);

pub(crate) async fn run(keeper: Arc<Keeper>) {
    tokio::join!(mark_steps(&keeper), bound_log(&keeper));
}

async fn mark_steps(keeper: &Keeper) {
    let (mut timer, mut seen_ms, mut is_marked) = (keeper.timer(), 0, false);
    loop {
        timer.wait(Rest::Second.only_if(is_marked)).await;
        // The next poll tries again.
        is_marked = mark(keeper, &mut seen_ms).await.unwrap_or(false);
    }
}

/// Returns whether no mark was due.
async fn mark(keeper: &Keeper, seen_ms: &mut i64) -> anyhow::Result<bool> {
    let values = &keeper.values;
    if !keeper.is_leader() {
        return Ok(true);
    }
    let (history, offset_ms) = (values.read(keeper.deadline()).await?.history()?, values.unix_offset_ms());
    let window_ms = keeper.retention()?.window_ms.unwrap_or(0);
    // The two clocks are read one after the other, so a single reading may be off.
    let is_steady = std::mem::replace(seen_ms, offset_ms).abs_diff(offset_ms) < STEP_MS_MIN;
    let is_marked = history.is_some_and(|history| {
        history.window_ms == window_ms && history.clock.offset_ms().abs_diff(offset_ms) < STEP_MS_MIN
    });
    if is_steady && !is_marked {
        keeper.note(Step::Mark { offset_ms, window_ms }).await??;
    }
    Ok(is_marked)
}

async fn bound_log(keeper: &Keeper) {
    let (mut timer, mut full_since) = (keeper.values.scheduler().timer(4 * POLL_INTERVAL), None);
    loop {
        full_since = keeper.values.is_disk_full().then(|| full_since.unwrap_or_else(Instant::now));
        let must_go = full_since.is_some_and(|since: Instant| since.elapsed() > FULL_DISK_GRACE);
        keeper.values.keep_unarchived(if must_go { 0 } else { keeper.settings.unarchived_bytes_max });
        timer.wait(Rest::Never).await;
    }
}
