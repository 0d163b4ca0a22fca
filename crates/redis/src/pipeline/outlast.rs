//! Lets the scripts of ioredis outlast a failover.
//!
//! That library has no timeout and repeats no command after an error reply. BullMQ, which is built on it, takes an error in the
//! script that completes a job for a failure of the job. So these scripts wait for the next leader, and a follower repeats those
//! that it has forwarded, under [receipts](executor::Progress). Other libraries may give up after a second and send again.

use std::sync::Arc;

use commands::{Load, Part, Step};
use executor::{Error, Progress, Retry};
use service::OUTAGE_TIME_MAX;
use tokio::time::Instant;

use super::{Pipeline, gather::Order, pop::OUTAGE_PAUSE};

impl Pipeline<'_> {
    /// Whether these gathered steps outlast a failover. A blocking pop has its own rule.
    pub(super) fn outlasts(&self, steps: &[Step], load: Load) -> bool {
        load == Load::Script
            && self.session.library.name.starts_with("ioredis")
            && !steps.iter().any(|step| matches!(step, Step::Single(Part::Pop(..))))
    }

    pub(super) async fn settle_outlasting(&mut self, steps: Arc<[Step]>, order: &mut Order) -> Result<(), Error> {
        let (until, mut retry) = (Instant::now() + OUTAGE_TIME_MAX, Retry::every(OUTAGE_PAUSE));
        let mut in_doubt = None;
        loop {
            let name = in_doubt.or_else(|| self.redis.executor.name_attempt(self.session.database));
            let name = name.map(|name| Progress { records_reads: in_doubt.is_some() || steps.len() > 1, ..name });
            let error = match self.settle_steps(steps.clone(), Load::Script, name, order).await {
                Ok(()) => return Ok(()),
                Err(error) if error.is_outcome_unknown() && name.is_some() => {
                    in_doubt = name;
                    service::Error::NoLeader.into()
                }
                Err(Error::Contended) => service::Error::Overloaded.into(),
                Err(error) => error,
            };
            let paused = retry.after(error, until).await;
            paused.map_err(|error| if in_doubt.is_some() { service::Error::OutcomeUnknown.into() } else { error })?;
            self.budget.sent();
        }
    }
}
