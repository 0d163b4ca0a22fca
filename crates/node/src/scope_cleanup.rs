//! Deletes the data of deleted API keys from both stores, in bounded steps.
//!
//! 1. The log entry that deletes an API key also marks its scope as deleted in the `values` group. The mark survives
//!    restarts and leader changes. From then on the Value Store refuses writes to the scope.
//! 2. The cache group closes the scope, so that writes still in flight are refused there too.
//! 3. Both stores delete the scope's rows, a bounded number per log entry. Other tenants' writes run between those
//!    entries.
//! 4. When neither store holds a row, the mark is removed.
//!
//! Every step is idempotent, so after a crash the cleanup simply starts again.

use std::{sync::Arc, time::Duration};

use arc_swap::ArcSwapOption;
use consensus::{Group, Rest};
use state::{
    bounds::PURGE_ROWS_MAX,
    command::{Cleanup, Command},
};
use storage::Engine;

use crate::{
    cache_group::Cache,
    stepper::{Job, repeat, submit},
};

/// A job of the Value Store's leader, which also proposes the steps of the Cache.
#[derive(Clone)]
pub(crate) struct ScopeCleanup {
    pub(crate) cache: Arc<ArcSwapOption<Cache>>,
    pub(crate) is_failing: bool,
}

impl Job for ScopeCleanup {
    const POLL_INTERVAL: Duration = Duration::from_secs(1);

    async fn step<E: Engine>(&mut self, values: &Group<E>) -> anyhow::Result<Option<Rest>> {
        let result = remove_page(values, &self.cache).await;
        if let (false, Err(error)) = (std::mem::replace(&mut self.is_failing, result.is_err()), &result) {
            tracing::warn!(error = format!("{error:#}"), "cannot remove deleted scopes yet; trying again");
        }
        result.map(|()| Some(Rest::UntilEvent))
    }
}

async fn remove_page<E: Engine>(values: &Group<E>, cache: &ArcSwapOption<Cache>) -> anyhow::Result<()> {
    for scope in values.local().deletions()? {
        let Some(cache) = cache.load_full() else { return Ok(()) };
        submit(&cache.group, Command::Cleanup(Cleanup::CloseScope(scope))).await?;
        repeat(&cache.group, Cleanup::Purge { scope, rows_max: PURGE_ROWS_MAX }).await?;
        repeat(values, Cleanup::Purge { scope, rows_max: PURGE_ROWS_MAX }).await?;
        submit(values, Command::Cleanup(Cleanup::Finish(scope))).await?;
        tracing::info!(%scope, "removed a deleted scope");
    }
    Ok(())
}
