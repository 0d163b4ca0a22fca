//! The task that makes a group's checkpoints.

use std::{sync::Arc, time::Duration};

use openraft::Raft;
use storage::Engine;
use tokio::{
    sync::watch,
    time::{Instant, timeout},
};

use super::source::CheckpointSource;
use crate::{
    apply::state_machine::Machine,
    backpressure::Backpressure,
    scheduler::{Rest, Scheduler},
    types::TypeConfig,
};

/// How often to check whether backpressure on proposals can be released.
const PACE: Duration = Duration::from_millis(2);

/// How often the log is purged while the disk is full.
const RELIEF_PACE: Duration = Duration::from_secs(1);

/// Statistics of the checkpointer, for metrics and status output.
#[derive(Clone, Copy, Debug)]
pub struct CheckpointStatus {
    /// When the last checkpoint ended.
    pub at: Instant,
    /// How long the last checkpoint took.
    pub took: Duration,
    /// The number of checkpoints since startup.
    pub count: u64,
}

/// The task that makes checkpoints when they are due. It runs until it is aborted, or until a fault stops the node.
pub(crate) struct Checkpointer<E: Engine> {
    pub(crate) raft: Raft<TypeConfig, Machine<E>>,
    pub(crate) source: CheckpointSource<E>,
    pub(crate) backpressure: Arc<Backpressure>,
    pub(crate) status: watch::Sender<CheckpointStatus>,
    pub(crate) scheduler: Scheduler,
}

impl<E: Engine> Checkpointer<E> {
    /// Runs until the task is aborted; returns only with a fault.
    pub(crate) async fn run(self) -> storage::Error {
        tokio::select! {
            fault = self.make_all() => fault,
            fault = self.relieve_full_disk() => fault,
            never = self.pace() => never,
        }
    }

    async fn make_all(&self) -> storage::Error {
        loop {
            let interval_passed = timeout(self.backpressure.policy().interval, self.backpressure.due()).await.is_err();
            let changed = self.backpressure.applied_bytes() > 0;
            // Check again, because the wake-up may date from before the last checkpoint.
            let due = self.backpressure.is_due(&self.source.engine.backlog())
                || changed && (interval_passed || self.backpressure.disk_space().is_full());
            if due && let Err(fault) = self.checkpoint().await {
                return fault;
            }
        }
    }

    /// Makes one checkpoint, retrying while the disk is full, and then purges the log up to it.
    async fn checkpoint(&self) -> Result<(), storage::Error> {
        let began = Instant::now();
        let attempt = || async {
            let covered = self.backpressure.applied_bytes();
            let backpressure = self.backpressure.clone();
            self.source.checkpoint(move |backlog| backpressure.has_time(covered, backlog)).await?;
            self.backpressure.covered(covered);
            Ok(())
        };
        self.backpressure.retry_while_disk_full("a checkpoint", &*self.source.log, attempt).await?;
        self.backpressure.update_capacity(&self.source.engine.backlog());
        self.status.send_modify(|status| {
            *status = CheckpointStatus { at: Instant::now(), took: began.elapsed(), count: status.count + 1 };
        });
        self.source.purge(&self.raft, self.backpressure.disk_space().is_full()).await.map(drop)
    }

    /// While the disk is full, repeatedly purges the log and requests a checkpoint. A checkpoint that is waiting for
    /// disk space cannot purge the log itself.
    async fn relieve_full_disk(&self) -> storage::Error {
        let mut timer = self.scheduler.timer(RELIEF_PACE);
        loop {
            timer.wait(Rest::Never).await;
            if !self.backpressure.disk_space().is_full() {
                continue;
            }
            if let Err(fault) = self.source.purge(&self.raft, true).await {
                return fault;
            }
            self.backpressure.wake_checkpointer();
        }
    }

    /// Releases backpressure as a checkpoint progresses. It also polls between checkpoints: a concurrent apply can turn
    /// backpressure on just after a checkpoint released it, and nothing else would release it then.
    async fn pace(&self) -> ! {
        loop {
            self.backpressure.await_scarcity().await;
            tokio::time::sleep(PACE).await;
            self.backpressure.update_capacity(&self.source.engine.backlog());
        }
    }
}
