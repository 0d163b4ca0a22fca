//! A log for tests that holds no entries, and counts the requests to free disk space.

use std::{
    io,
    sync::atomic::{AtomicUsize, Ordering},
    time::Duration,
};

use state::ids::Position;
use tokio::sync::oneshot;

use super::LocalLog;

/// Counts the calls of [`LocalLog::release_spare_space`].
#[derive(Default)]
pub(crate) struct CountingLog(AtomicUsize);

impl CountingLog {
    pub(crate) fn times(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }
}

impl LocalLog for CountingLog {
    fn stalled_for(&self) -> Duration {
        Duration::ZERO
    }

    fn has_space_for(&self, _: u64, _: bool) -> bool {
        true
    }

    fn release_spare_space(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }

    fn tail_bytes(&self) -> u64 {
        0
    }

    fn tail_start(&self, _: u64) -> u64 {
        0
    }

    fn note_committed(&self, _: Position) -> oneshot::Receiver<io::Result<()>> {
        unreachable!("nobody notes here")
    }
}
