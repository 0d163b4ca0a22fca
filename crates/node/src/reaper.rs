//! Removes the rows of collections, flushed keys and spares that have ended, in bounded steps.
//!
//! The state lists them, so the work continues after a restart or a change of leader.

use std::time::Duration;

use consensus::Group;
use futures_util::future::join_all;
use state::{
    bounds::PURGE_ROWS_MAX,
    command::{Cleanup, Command},
    restore::{Action, Step},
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
        let (unreaped, spares) = (group.local().unreaped()?, group.local().stale_spares()?);
        let Some(share) = PURGE_ROWS_MAX.checked_div((unreaped.len() + spares.len()).try_into()?) else {
            return Ok(false);
        };
        let rows_max = share.max(ROWS_MIN);
        let reaps = unreaped.into_iter().map(|(scope, _)| Command::Cleanup(Cleanup::Reap { scope, rows_max }));
        let discard = |scope| Command::Restore(Step { scope, job: 0, action: Action::Discard(rows_max) }.into());
        let steps = reaps.chain(spares.into_iter().map(discard));
        Ok(join_all(steps.map(|step| submit(group, step))).await.iter().all(Result::is_ok))
    }
}
