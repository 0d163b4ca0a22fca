//! Bounds the memory that a group without a disk keeps while it sends a snapshot: the rows that were replaced since, and the log after it.
//!
//! 1. Writes may use that memory as the transfer progresses. Beyond that they are rationed, so a member catches up however fast they come.
//! 2. A transfer that makes no progress slows nobody down. It is abandoned when the memory is used up, and starts over later.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use parking_lot::Mutex;
use storage::Snapshot;
use tokio::time::Instant;

/// A transfer has stalled after this long without a further byte.
const STALLED_AFTER: Duration = Duration::from_millis(500);

/// The snapshots that are being sent.
pub(crate) struct Transfers {
    all: Mutex<Vec<Weak<Transfer>>>,
    bytes_max: u64,
}

/// A snapshot that is being sent.
pub(crate) struct Transfer {
    pub(crate) rows: Arc<dyn Snapshot>,
    state_bytes: u64,
    progress: Mutex<Progress>,
}

#[derive(Default)]
struct Progress {
    sent_bytes: u64,
    /// The same at the last check that has found more, and the time of that check.
    checked_bytes: u64,
    moved_at: Option<Instant>,
    logged_bytes: u64,
    is_abandoned: bool,
}

impl Transfers {
    /// `u64::MAX` means no bound.
    pub(crate) fn new(bytes_max: u64) -> Self {
        Self { all: Mutex::default(), bytes_max }
    }

    pub(crate) fn begin(&self, rows: Arc<dyn Snapshot>, state_bytes: u64) -> Arc<Transfer> {
        let transfer = Transfer::new(rows, state_bytes);
        self.all.lock().push(Arc::downgrade(&transfer));
        transfer
    }

    /// Counts the memory of further entries.
    pub(crate) fn note_logged(&self, bytes: impl Fn() -> u64) {
        self.each(|transfer| transfer.progress.lock().logged_bytes += bytes());
    }

    /// Whether writes must wait for a transfer. Abandons those that keep too much.
    pub(super) fn is_any_behind(&self) -> bool {
        let mut is_behind = false;
        self.each(|transfer| is_behind |= transfer.is_behind(self.bytes_max));
        is_behind
    }

    fn each(&self, mut visit: impl FnMut(&Transfer)) {
        self.all.lock().retain(|transfer| transfer.upgrade().inspect(|transfer| visit(transfer)).is_some());
    }
}

impl Transfer {
    pub(crate) fn new(rows: Arc<dyn Snapshot>, state_bytes: u64) -> Arc<Self> {
        Arc::new(Self { rows, state_bytes, progress: Mutex::default() })
    }

    /// Notes how far the export has come. A resumed export begins at zero.
    pub(crate) fn note_sent(&self, bytes: u64) {
        let sent_bytes = &mut self.progress.lock().sent_bytes;
        *sent_bytes = bytes.max(*sent_bytes);
    }

    pub(crate) fn is_abandoned(&self) -> bool {
        self.progress.lock().is_abandoned
    }

    fn is_behind(&self, bytes_max: u64) -> bool {
        let Progress { sent_bytes, checked_bytes, moved_at, logged_bytes, is_abandoned } = &mut *self.progress.lock();
        if std::mem::replace(checked_bytes, *sent_bytes) < *sent_bytes {
            *moved_at = Some(Instant::now());
        }
        let is_moving = moved_at.is_some_and(|at| at.elapsed() < STALLED_AFTER);
        let used = (*logged_bytes + self.rows.retained_bytes()) as f64 / bytes_max as f64;
        // A ration admits one command of any size, so a transfer that moves needs a margin.
        if used > if is_moving { 1.5 } else { 1.0 } {
            *is_abandoned = true;
            self.rows.abandon();
        }
        // The snapshot's size is unknown, so this only approaches 1.
        let progress = *sent_bytes as f64 / (*sent_bytes + self.state_bytes + 1) as f64;
        is_moving && !*is_abandoned && used > 0.125 + 0.875 * progress
    }
}

#[cfg(test)]
mod tests {
    use storage::{Engine, memory::MemoryEngine};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn writes_wait_only_for_a_transfer_that_moves() {
        let transfers = Transfers::new(1_000);
        let transfer = transfers.begin(MemoryEngine::new().snapshot(), 10_000);
        transfers.note_logged(|| 400);
        assert!(!transfers.is_any_behind(), "the member may be down");
        transfer.note_sent(1_000);
        assert!(transfers.is_any_behind());
        transfer.note_sent(9_000);
        assert!(!transfers.is_any_behind());
        transfers.note_logged(|| 400);
        assert!(transfers.is_any_behind());

        tokio::time::advance(STALLED_AFTER).await;
        assert!(!transfers.is_any_behind() && !transfer.is_abandoned());
        transfers.note_logged(|| 400);
        assert!(!transfers.is_any_behind() && transfer.is_abandoned());
    }
}
