//! Removes the rows of collections, flushed keys and spares that have ended, in bounded steps.
//!
//! The state lists them, so the work continues after a restart or a change of leader.

use std::time::Duration;

use consensus::{Group, Rest};
use futures_util::future::join_all;
use state::{
    bounds::{PURGE_BYTES_MAX, PURGE_ROWS_MAX},
    command::{Cleanup, Command},
    ids::ScopeId,
    restore::{Action, Step},
};
use storage::Engine;

use crate::stepper::{Job, submit};

/// The least rows of a step, however many scopes share a round.
const ROWS_MIN: u32 = 16;
/// The rows of a round with a large backlog, while nobody else writes, or while writes wait for the space.
const URGENT_ROWS_MAX: u32 = 16 * PURGE_ROWS_MAX;

#[derive(Clone, Default)]
pub(crate) struct Reaper {
    /// The applied index when the last round began.
    began_at: u64,
}

impl Job for Reaper {
    const POLL_INTERVAL: Duration = Duration::from_millis(250);

    /// Proposes a round of one step for each scope, so that none waits for another's backlog.
    async fn step<E: Engine>(&mut self, group: &Group<E>) -> anyhow::Result<Option<Rest>> {
        let (unreaped, mut spares) = (group.local().unreaped()?, group.local().stale_spares()?);
        if unreaped.is_empty() && spares.is_empty() {
            return Ok(Some(Rest::UntilEvent));
        }
        let index = group.local().applied()?.point().index;
        let is_alone = index == std::mem::replace(&mut self.began_at, index) + 1;
        let is_large = unreaped.iter().any(|(_, bytes)| *bytes > PURGE_BYTES_MAX as u64 / 4);
        let is_short = group.engine().volume().is_some_and(|volume| volume.balance().is_short());
        let round_rows_max = if is_large && (is_alone || is_short) { URGENT_ROWS_MAX } else { PURGE_ROWS_MAX };
        let (mut rest, mut goes_on) = (&unreaped[..], true);
        while !(rest.is_empty() && spares.is_empty()) {
            let together;
            (together, rest) = rest.split_at(count_together(rest));
            let rows_max = ROWS_MIN.max(round_rows_max / u32::try_from(together.len() + spares.len())?);
            let reaps = together.iter().map(|&(scope, _)| Command::Cleanup(Cleanup::Reap { scope, rows_max }));
            let discard = |scope| Command::Restore(Step { scope, job: 0, action: Action::Discard(rows_max) }.into());
            let steps = reaps.chain(std::mem::take(&mut spares).into_iter().map(discard));
            goes_on &= join_all(steps.map(|step| submit(group, step))).await.iter().all(Result::is_ok);
        }
        Ok((!goes_on).then_some(Rest::Never))
    }
}

/// How many of the first scopes may share a log entry. Each step may hold [`PURGE_BYTES_MAX`] of memory, however few its rows are.
fn count_together(unreaped: &[(ScopeId, u64)]) -> usize {
    let mut sum = 0;
    let together = unreaped.iter().take_while(|(_, bytes)| {
        sum += (*bytes).min(PURGE_BYTES_MAX as u64);
        sum <= PURGE_BYTES_MAX as u64
    });
    together.count()
}
