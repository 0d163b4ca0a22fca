//! The task that compacts a group's engine, by merging the files that checkpoints write.
//!
//! It runs in the background, and is [throttled](super::throttle) like a checkpoint. It neither delays checkpoints nor
//! waits for them. On a full disk it keeps retrying, because compaction may free the needed space.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use storage::{Engine, Error, Pause, Urgency, volume::Purpose};
use tokio::sync::watch;

use super::{
    checkpointer::CheckpointStatus,
    source::{CheckpointSource, unreadable},
    throttle::Throttle,
};
use crate::{backpressure::Backpressure, env};

/// The delay before retrying on a full disk, or to free replaced files that a reader, such as a backup, still has open.
const RETRY: Duration = Duration::from_millis(250);

/// Compacts after each checkpoint, and at each shortage of disk space, until no work is left. The task runs until it is aborted, or until a
/// fault stops the node.
pub(crate) struct Compactor<E: Engine> {
    pub(crate) source: CheckpointSource<E>,
    pub(crate) checkpoints: watch::Receiver<CheckpointStatus>,
    pub(crate) backpressure: Arc<Backpressure>,
    /// The keys and values in the checkpoint that was last measured, including those that wait for the reaper.
    pub(crate) measured_bytes: Arc<AtomicU64>,
}

impl<E: Engine> Compactor<E> {
    /// Runs until the task is aborted; returns only with a fault.
    pub(crate) async fn run(mut self) -> Error {
        loop {
            self.checkpoints.mark_unchanged();
            self.backpressure.disk_space().note_compacting(true);
            let compacted = self.compact().await;
            self.backpressure.disk_space().note_compacting(false);
            let is_unfinished = match compacted {
                Ok(is_done) => !is_done || self.source.engine.has_replaced_files(),
                Err(Error::DiskFull { path }) => {
                    tracing::debug!(path, "disk full: compaction waits for room");
                    true
                }
                Err(Error::Cancelled) => false,
                Err(fault) => return fault,
            };
            tokio::select! {
                biased;
                // After an error the group has shut down, and will abort this task.
                Ok(()) = self.checkpoints.changed() => {}
                () = self.backpressure.disk_space().garbage.notified() => {}
                () = tokio::time::sleep(RETRY), if is_unfinished => {}
            }
        }
    }

    /// Runs compaction steps until none is due. Returns false if it has stopped earlier, to wait for the reaper or for a checkpoint.
    async fn compact(&self) -> Result<bool, Error> {
        let (source, measured_bytes) = (self.source.clone(), self.measured_bytes.clone());
        let backpressure = self.backpressure.clone();
        let work = move || {
            let mut throttle = Throttle::begin(source.env.clone());
            let mut pause = |urgency| {
                throttle.pause(|| urgency == Urgency::Low);
                !source.cancellation.is_compaction_cancelled()
            };
            loop {
                let bytes = source.measure(&mut pause)?;
                measured_bytes.store(bytes, Relaxed);
                let is_in_vain = || source.is_mostly_deleted(bytes) && !backpressure.disk_space().is_full();
                // A flush cancels the running step. That may merge gigabytes, and no space would be freed until its end.
                if is_in_vain() || !source.engine.compact(&mut |urgency| pause(urgency) && !is_in_vain())? {
                    return Ok(!is_in_vain());
                }
            }
        };
        env::background(&*self.source.env, work).await
    }
}

impl<E: Engine> CheckpointSource<E> {
    /// Whether most of the checkpoint's `bytes` are deleted by now, while no command waits for disk space. Compaction would still rewrite them.
    fn is_mostly_deleted(&self, bytes: u64) -> bool {
        let Some(balance) = self.engine.volume().map(|volume| volume.balance()) else { return false };
        let is_needed = balance.wanted > 0 || balance.uncovered() > 0 || balance.available(Purpose::Write) == 0;
        bytes / 16 > balance.stored + (2 << 20) && !is_needed
    }

    /// Tells the ledger what the rows take beyond their keys and values, and returns the size of those.
    fn measure(&self, pause: Pause<'_>) -> Result<u64, Error> {
        let Some(volume) = self.engine.volume() else { return Ok(0) };
        let (view, live_bytes) = self.engine.measure(pause)?;
        let state = self.shared.reader_of(view);
        let unreaped_bytes: u64 = state.unreaped().map_err(unreadable)?.iter().map(|(_, bytes)| bytes).sum();
        let bytes = state.applied().map_err(unreadable)?.totals.bytes + unreaped_bytes;
        volume.note(|balance| (balance.overhead, balance.measured) = (live_bytes.saturating_sub(bytes), bytes));
        Ok(bytes)
    }
}
