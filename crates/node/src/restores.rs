//! Finishes the restores that are decided. It needs no archive, so any leader can. [`state::restore`] has the steps.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use anyhow::{Context, Result};
use arc_swap::ArcSwapOption;
use consensus::{Group, Rest};
use state::{
    command::Command,
    ids::ScopeId,
    restore::{self, Action, Stage, Work},
};
use storage::Engine;
use tokio::time::Instant;

use crate::{
    cache_group::Cache,
    stepper::{Job, submit},
    timing::STEP_WAIT_MAX,
};

const NO_HISTORY: &str = "the leader has no `backup_history`. Give every node the same table [backup]";

/// A job of the Value Store's leader, which also proposes the steps of the Cache.
#[derive(Clone)]
pub(crate) struct Restores {
    pub(crate) cache: Arc<ArcSwapOption<Cache>>,
    /// Whether this node archives its log, and so runs the restores that are not decided.
    pub(crate) is_archived: bool,
    /// The jobs whose pause this node has ended.
    pub(crate) opened: BTreeSet<(ScopeId, u64)>,
}

impl Job for Restores {
    const POLL_INTERVAL: Duration = Duration::from_millis(250);

    async fn step<E: Engine>(&mut self, values: &Group<E>) -> Result<Option<Rest>> {
        let mut jobs = values.local().jobs()?;
        jobs.retain(|job| !job.has_ended());
        self.opened.retain(|id| jobs.iter().any(|job| (job.scope, job.id()) == *id));
        for job in &jobs {
            // The next poll tries again. A tenant that waits for its Cache must not hold up another.
            drop(self.advance(values, job).await);
        }
        Ok(Some(Rest::UntilEvent.only_if(jobs.is_empty())))
    }
}

impl Restores {
    async fn advance<E: Engine>(&mut self, values: &Group<E>, job: &restore::Job) -> Result<()> {
        let step = |action| Command::Restore(restore::Step { scope: job.scope, job: job.id(), action }.into());
        if job.is_open() {
            if !self.is_archived {
                submit(values, step(Action::Claim(0))).await?;
                submit(values, step(Action::Work(0, Work::Fail(NO_HISTORY.to_owned())))).await?;
            }
            return Ok(());
        }
        if !self.opened.contains(&(job.scope, job.id())) {
            // The generation is bound before the stage is read. So a deposed leader's step reaches no generation that began
            // after the job had ended.
            let cache = self.cache.load_full().context("no generation of the Cache is running")?;
            let now = values.read(Instant::now() + STEP_WAIT_MAX).await?.job(job.scope)?;
            match now.filter(|now| now.id() == job.id()).map(|now| now.stage) {
                Some(Stage::Switching) if job.is_stuck() => {
                    if cache.group.read(Instant::now() + STEP_WAIT_MAX).await?.is_paused_by(job)? {
                        submit(&cache.group, step(Action::OpenCache)).await?;
                    }
                    submit(values, step(Action::GiveUp)).await?;
                    tracing::warn!(job = job.id(), key_uuid = %job.order.key, "cancelled a stuck restore; the tenant was not restored");
                    return Ok(());
                }
                Some(Stage::Switching) => {
                    submit(&cache.group, step(Action::EmptyCache)).await?;
                    submit(values, step(Action::Switch)).await?;
                }
                Some(Stage::Switched) => {}
                Some(_) | None => return Ok(()),
            }
            submit(&cache.group, step(Action::OpenCache)).await?;
            self.opened.insert((job.scope, job.id()));
            tracing::info!(job = job.id(), key_uuid = %job.order.key, "a tenant has its restored state");
        }
        let archived = values.local().history()?.filter(|_| self.is_archived).map_or(u64::MAX, |it| it.archived());
        if job.switched_at.is_some_and(|index| index <= archived) {
            submit(values, step(Action::Finish)).await?;
        }
        Ok(())
    }
}
