//! The task that makes a group's checkpoints.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use openraft::Raft;
use storage::{
    Engine,
    volume::{Purpose, Volume},
};
use tokio::{
    sync::watch,
    time::{Instant, timeout},
};

use super::source::CheckpointSource;
use crate::{
    apply::state_machine::Machine,
    backpressure::Backpressure,
    env,
    scheduler::{Rest, Scheduler},
    types::TypeConfig,
};

/// How often to check whether backpressure on proposals can be released.
const PACE: Duration = Duration::from_millis(2);

/// How often the ledger is reconciled with the file system, and the log is purged while disk space is short.
const RELIEF_PACE: Duration = Duration::from_secs(1);
/// The pause between two rounds of taking space back, while commands wait for it.
const SHORTAGE_PACE: Duration = Duration::from_millis(20);
/// So many deleted bytes are worth a checkpoint, after which compaction can free them.
const FREED_BYTES: u64 = 32 << 20;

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
    /// See [`Compactor`](super::compactor::Compactor).
    pub(crate) measured_bytes: Arc<AtomicU64>,
}

impl<E: Engine> Checkpointer<E> {
    /// Runs until the task is aborted; returns only with a fault.
    pub(crate) async fn run(self) -> storage::Error {
        tokio::select! {
            fault = self.make_all() => fault,
            fault = self.relieve_full_disk() => fault,
            never = self.relieve_shortages() => never,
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

    /// While disk space is short, repeatedly purges the log and requests a checkpoint. A checkpoint that is waiting for
    /// disk space cannot purge the log itself.
    async fn relieve_full_disk(&self) -> storage::Error {
        let (mut timer, disk_space) = (self.scheduler.timer(RELIEF_PACE), self.backpressure.disk_space());
        let mut may_grow = true;
        loop {
            if let Some(volume) = &disk_space.volume {
                self.take_space_back(volume).await;
                volume.note(|balance| balance.wanted = 0);
                let balance = volume.balance();
                match (std::mem::replace(&mut may_grow, balance.may_grow(0)), may_grow) {
                    (true, false) => {
                        tracing::error!("disk full: the volume has no room for more data, and takes only deletes")
                    }
                    (false, true) => tracing::info!("the volume has room again: writes go on"),
                    _ => {}
                }
                let freed_bytes = self.measured_bytes.load(Relaxed).saturating_sub(balance.stored);
                if freed_bytes >= FREED_BYTES.min(balance.step() / 4) && self.backpressure.applied_bytes() > 0 {
                    self.backpressure.request_checkpoint();
                }
            }
            timer.wait(Rest::Never).await;
            if !(disk_space.is_full() || disk_space.is_short()) {
                continue;
            }
            if let Err(fault) = self.source.purge(&self.raft, disk_space.is_full()).await {
                return fault;
            }
            self.backpressure.wake_checkpointer();
        }
    }

    async fn relieve_shortages(&self) -> ! {
        let disk_space = self.backpressure.disk_space();
        loop {
            disk_space.shortage.notified().await;
            if let Some(volume) = &disk_space.volume {
                self.take_space_back(volume).await;
            }
            tokio::time::sleep(SHORTAGE_PACE).await;
        }
    }

    async fn take_space_back(&self, volume: &Arc<Volume>) {
        let balance = volume.reconcile();
        self.backpressure.disk_space().note_headroom(balance.available(Purpose::Write));
        if balance.is_short() {
            self.source.log.release_spare_space();
            self.backpressure.wake_checkpointer();
            self.backpressure.disk_space().garbage.notify_one();
        }
        if balance.ballast_missing() > 0 {
            let volume = volume.clone();
            env::blocking(&*self.source.env, move || volume.fill_ballast()).await;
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
