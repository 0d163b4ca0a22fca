//! The task that compacts a group's engine, by merging the files that checkpoints write.
//!
//! It runs in the background, and is [throttled](super::throttle) like a checkpoint. It neither delays checkpoints nor
//! waits for them. On a full disk it keeps retrying, because compaction may free the needed space.

use std::time::Duration;

use storage::{Engine, Error, Urgency};
use tokio::sync::watch;

use super::{checkpointer::CheckpointStatus, source::CheckpointSource, throttle::Throttle};
use crate::env;

/// The delay before retrying on a full disk.
const DISK_FULL_RETRY: Duration = Duration::from_secs(5);
/// The delay before retrying to free replaced files that a reader, such as a backup, still has open.
const READERS_RETRY: Duration = Duration::from_millis(250);

/// Compacts after each checkpoint until no work is left. The task runs until it is aborted, or until a fault stops the
/// node.
pub(crate) struct Compactor<E: Engine> {
    pub(crate) source: CheckpointSource<E>,
    pub(crate) checkpoints: watch::Receiver<CheckpointStatus>,
}

impl<E: Engine> Compactor<E> {
    /// Runs until the task is aborted; returns only with a fault.
    pub(crate) async fn run(mut self) -> Error {
        loop {
            self.checkpoints.mark_unchanged();
            match self.source.compact().await {
                Ok(()) if self.source.engine.has_replaced_files() => tokio::time::sleep(READERS_RETRY).await,
                Ok(()) => {
                    if self.checkpoints.changed().await.is_err() {
                        // The group has shut down, and will abort this task.
                        std::future::pending::<()>().await;
                    }
                }
                Err(Error::DiskFull { path }) => {
                    tracing::debug!(path, "disk full: compaction waits for room");
                    tokio::time::sleep(DISK_FULL_RETRY).await;
                }
                Err(fault) => return fault,
            }
        }
    }
}

impl<E: Engine> CheckpointSource<E> {
    /// Runs compaction steps until none is due.
    async fn compact(&self) -> Result<(), Error> {
        let source = self.clone();
        let work = move || {
            let mut throttle = Throttle::begin(source.env.clone());
            let mut pause = |urgency| {
                throttle.pause(|| urgency == Urgency::Low);
                !source.cancellation.is_compaction_cancelled()
            };
            while source.engine.compact(&mut pause)? {}
            Ok(())
        };
        env::background(&*self.env, work).await
    }
}
