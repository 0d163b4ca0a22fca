//! Lets the scripts of ioredis and the transactions of redis-py outlast a failover.
//!
//! These libraries wait long for a reply, and repeat no command after an error reply. BullMQ takes an error in the script that
//! completes a job for a failure of the job, and a Celery worker exits at an error in the transaction that acknowledges one. Other
//! libraries may give up after a second and send again.
//!
//! 1. These commands wait for the next leader. The node repeats those of unknown outcome, under [receipts](executor::Progress).
//! 2. If the client can find another node, a node that stops or is cut off closes the connection in place of an error reply. It does
//!    the same for the blocking pops of all clients.

use std::sync::Arc;

use commands::{Load, Part, Step};
use executor::{Error, Progress, Retry};
use service::OUTAGE_TIME_MAX;
use tokio::time::{Instant, sleep};

use super::{Pipeline, gather::Order, pop::OUTAGE_PAUSE};
use crate::link::Link;

impl Pipeline<'_> {
    /// Whether these gathered steps outlast a failover. A blocking pop has its own rule.
    pub(super) fn outlasts(&self, steps: &[Step], load: Load) -> bool {
        if self.is_patient_redis_py() {
            return matches!(steps, [Step::Exec { watched, .. }] if watched.is_empty());
        }
        load == Load::Script
            && self.session.library.name.starts_with("ioredis")
            && !steps.iter().any(|step| matches!(step, Step::Single(Part::Pop(..))))
    }

    /// Without Sentinel, redis-py keeps its reply within a second, because a program may resend after a short timeout.
    pub(super) fn is_patient_redis_py(&self) -> bool {
        self.session.library.name.starts_with("redis-py") && self.can_fail_over()
    }

    pub(super) async fn settle_outlasting(
        &mut self,
        steps: Arc<[Step]>,
        load: Load,
        order: &mut Order,
    ) -> Result<(), Error> {
        let Err(error) = self.repeat(steps, load, order).await else { return Ok(()) };
        Err(self.hang_up_if_leaving(error).await)
    }

    async fn repeat(&mut self, steps: Arc<[Step]>, load: Load, order: &mut Order) -> Result<(), Error> {
        let (until, mut retry) = (Instant::now() + OUTAGE_TIME_MAX, Retry::every(OUTAGE_PAUSE));
        let mut in_doubt = None;
        loop {
            let name = in_doubt.or_else(|| self.redis.executor.name_attempt(self.session.database));
            let name = name.map(|name| Progress { records_reads: in_doubt.is_some() || steps.len() > 1, ..name });
            let error = match self.settle_steps(steps.clone(), load, name, order).await {
                Ok(()) => return Ok(()),
                Err(error) if error.is_outcome_unknown() && name.is_some() => {
                    in_doubt = name;
                    service::Error::NoLeader.into()
                }
                Err(Error::Contended) => service::Error::Overloaded.into(),
                Err(error) => error,
            };
            let paused = retry.after(error, self.unless_leaving(until)).await;
            paused.map_err(|error| if in_doubt.is_some() { service::Error::OutcomeUnknown.into() } else { error })?;
            self.budget.sent();
        }
    }

    fn can_fail_over(&self) -> bool {
        matches!(self.link, Link::Socket { .. }) && self.redis.can_fail_over(self.session.relayed.is_some())
    }

    /// Whether the connection is [dismissed](crate::dismissal), so that its client goes to another node.
    fn is_leaving(&self) -> bool {
        let service = &self.redis.service;
        self.can_fail_over() && (*service.stream_signal().borrow() || service.sends_clients_away(self.session.database))
    }

    /// The end of the attempts in an outage. A client that is leaving need not wait.
    pub(super) fn unless_leaving(&self, until: Instant) -> Instant {
        if self.is_leaving() { Instant::now() } else { until }
    }

    /// Keeps the error of an outage from a client that is leaving. To know that, it waits until the node has been in touch with the
    /// Value Store once more, or counts as out of touch.
    pub(super) async fn hang_up_if_leaving(&mut self, error: Error) -> Error {
        let since = Instant::now();
        while error.ends_pipeline() && self.can_fail_over() {
            if self.is_leaving() {
                self.hang_up();
                break;
            }
            if self.redis.service.values().touch_age().is_some_and(|age| age < since.elapsed()) {
                break;
            }
            sleep(OUTAGE_PAUSE).await;
        }
        error
    }
}
