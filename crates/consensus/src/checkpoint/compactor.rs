//! The task that compacts a group's engine: each checkpoint adds rows to what is durable, and compaction merges them.
//!
//! It works in the background, and [pauses](super::throttle) like a checkpoint. It neither delays checkpoints nor waits
//! for them. On a full disk it tries again after a while, since it may be what frees room.

use std::time::Duration;

use storage::{Engine, Error, Urgency};
use tokio::sync::watch;

use super::{checkpointer::CheckpointStatus, source::CheckpointSource, throttle::Throttle};
use crate::env;

/// How long to wait after the disk was full.
const DISK_FULL_RETRY: Duration = Duration::from_secs(5);
/// How long to wait for readers of replaced files, such as a backup.
const READERS_RETRY: Duration = Duration::from_millis(250);

/// Compacts after each checkpoint for as long as there is something to do. The task ends when it is aborted, or with the
/// fault that ends the node.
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
                        // The group has ended, and this task ends with it.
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
    /// Does all that is due.
    async fn compact(&self) -> Result<(), Error> {
        let source = self.clone();
        let work = move || {
            let mut throttle = Throttle::begin(source.env.clone());
            let mut pause = |urgency| {
                throttle.pause(|| urgency == Urgency::Low);
                !source.stop.ends_compaction()
            };
            while source.engine.compact(&mut pause)? {}
            Ok(())
        };
        env::background(&*self.env, work).await
    }
}
