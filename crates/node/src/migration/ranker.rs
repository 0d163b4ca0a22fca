//! Gives the collections of earlier feature levels their indexes, in bounded steps: sorted sets their trees of ranks, and
//! streams the index of their pending entries.
//!
//! A new collection has its indexes at once. So one pass over a store's large collections is enough. Each process makes that pass
//! when it first leads the store.

use std::time::Duration;

use consensus::{Group, Rest};
use state::{
    bounds::PURGE_ROWS_MAX,
    command::Cleanup,
    ids::{ScopeId, Store},
};
use storage::Engine;

use crate::stepper::{Job, repeat};

/// Finding a collection may read the disk, so a pass pauses after each few.
const COLLECTIONS_PER_PAUSE: usize = 16;
const PAUSE: Duration = Duration::from_millis(1);

#[derive(Clone, Default)]
pub(crate) struct Ranker {
    is_done: bool,
    /// The last collection that the running pass has finished.
    last: Option<(ScopeId, u64)>,
    sets: u64,
    streams: u64,
}

impl Job for Ranker {
    const POLL_INTERVAL: Duration = Duration::from_secs(1);

    async fn step<E: Engine>(&mut self, group: &Group<E>) -> anyhow::Result<Option<Rest>> {
        if self.is_done {
            return Ok(Some(Rest::UntilEvent));
        }
        for _ in 0..COLLECTIONS_PER_PAUSE {
            let Some((scope, id, lacks_tree)) = group.local().collection_after(self.last)? else {
                self.end_pass(if group.local().store() == Store::Values { "values" } else { "cache" });
                return Ok(Some(Rest::UntilEvent));
            };
            if lacks_tree {
                repeat(group, Cleanup::Rank { scope, id, rows_max: PURGE_ROWS_MAX }).await?;
                self.sets += 1;
            } else if group.local().lacks_pending_index(scope, id)? {
                repeat(group, Cleanup::IndexPending { scope, id, rows_max: PURGE_ROWS_MAX }).await?;
                self.streams += 1;
            }
            self.last = Some((scope, id));
        }
        tokio::time::sleep(PAUSE).await;
        Ok(None)
    }
}

impl Ranker {
    fn end_pass(&mut self, store: &str) {
        if self.sets > 0 {
            tracing::info!(store, sets = self.sets, "indexed the ranks of sorted sets");
        }
        if self.streams > 0 {
            tracing::info!(store, streams = self.streams, "indexed the pending entries of streams");
        }
        self.is_done = true;
    }
}
