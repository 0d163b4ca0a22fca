//! Removes the rows of collections and flushed keys that have ended, in bounded steps.
//!
//! The state lists them, so the work continues after a restart or a change of leader.

use std::time::Duration;

use consensus::Group;
use futures_util::future::join_all;
use state::{
    bounds::PURGE_ROWS_MAX,
    command::{Cleanup, Command},
};
use storage::Engine;

use crate::stepper::{Job, submit};

/// The least rows of a step, however many scopes share a round.
const ROWS_MIN: u32 = 16;

#[derive(Clone)]
pub(crate) struct Reaper;

impl Job for Reaper {
    const POLL_INTERVAL: Duration = Duration::from_millis(250);

    /// Proposes a round of one step for each scope, so that none waits for another's backlog.
    async fn step<E: Engine>(&mut self, group: &Group<E>) -> anyhow::Result<bool> {
        let scopes = group.local().unreaped()?;
        let Some(share) = PURGE_ROWS_MAX.checked_div(scopes.len().try_into()?) else { return Ok(false) };
        let reap = |(scope, _)| submit(group, Command::Cleanup(Cleanup::Reap { scope, rows_max: share.max(ROWS_MIN) }));
        Ok(join_all(scopes.into_iter().map(reap)).await.iter().all(Result::is_ok))
    }
}
