//! The one loop for background work on a store. Any node could propose its bounded steps. Only the store's leader does,
//! to avoid duplicate work.

use std::time::Duration;

use anyhow::{Result, bail};
use consensus::{Group, Rest, Timer};
use state::{
    command::{Cleanup, Command},
    outcome::{Done, Outcome},
};
use storage::Engine;
use tokio::time::Instant;

use crate::timing::STEP_WAIT_MAX;

/// Background work, with its progress in one store.
pub(crate) trait Job: Clone + Send + 'static {
    /// The job's interval, at which it also repeats a step that has failed.
    const POLL_INTERVAL: Duration;

    /// Finds and makes the next step. Returns how long the job may rest, or `None` if another step follows at once.
    fn step<E: Engine>(&mut self, group: &Group<E>) -> impl Future<Output = Result<Option<Rest>>> + Send;
}

/// Runs a job until the task is aborted. `store` returns the running generation and its group. Each generation begins
/// with a copy of `fresh`.
pub(crate) async fn run<J: Job, E: Engine>(fresh: J, mut timer: Timer, store: impl Fn() -> Option<(u64, Group<E>)>) {
    let (mut job, mut generation) = (fresh.clone(), 0);
    loop {
        let mut rest = None;
        if let Some((running, group)) = store() {
            if running != generation {
                (job, generation) = (fresh.clone(), running);
            }
            // The next poll retries a failed step. A state that cannot be read stops the node when it next applies an entry.
            while rest.is_none() && group.status().is_leader && group.has_base_level() {
                rest = job.step(&group).await.unwrap_or(Some(Rest::Never));
            }
        }
        timer.wait(rest.unwrap_or(Rest::UntilEvent)).await;
    }
}

/// Proposes a step, and waits until it is applied.
pub(crate) async fn submit<E: Engine>(group: &Group<E>, step: Command) -> Result<Done> {
    match group.submit(step, Instant::now() + STEP_WAIT_MAX).await? {
        Outcome::Done(done) => Ok(done),
        Outcome::Refused(rejection) => bail!("a step was refused: {rejection}"),
        Outcome::Writes(_) => bail!("a step was answered as a write"),
    }
}

/// Repeats a step until it has no more to do.
pub(crate) async fn repeat<E: Engine>(group: &Group<E>, step: Cleanup) -> Result<()> {
    loop {
        match submit(group, Command::Cleanup(step.clone())).await? {
            Done::Purged { done: true, .. } => return Ok(()),
            Done::Purged { done: false, .. } => tokio::task::yield_now().await,
            other => bail!("a step was answered with {other:?}"),
        }
    }
}
