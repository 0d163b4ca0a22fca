//! Whether the disks have room for more, and what goes on while they have none.
//!
//! 1. The log says for each proposal whether it has room to grow. The store finds out when a checkpoint, or the
//!    installation of a snapshot, runs into a full disk. That is repeated until there is room.
//! 2. Until then, writes are refused. They are also refused while a majority of the members has no room, since nothing
//!    could be committed.
//! 3. A few small commands are [vital](is_vital), and are always accepted.

use std::{
    future::Future,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use state::command::Command;

use crate::log::LocalLog;

/// How long to wait before what found the disk full is tried again.
const DISK_FULL_RETRY: Duration = Duration::from_secs(1);

/// Asks a log whether it has no room to grow. Called for every proposal: it must be quick.
pub type DiskFull = Arc<dyn Fn() -> bool + Send + Sync>;

/// Whether a command goes on when the disk is full. What a node needs to come up and serve reads is a few small
/// entries. The log always has room for them: its next segment is made ahead of need, so a full disk leaves it most of
/// one.
pub(crate) fn is_vital(command: &Command) -> bool {
    match command {
        Command::Registry(_) | Command::RaiseLevel(_) => true,
        Command::Writes(_)
        | Command::Admin(_)
        | Command::AdminOnce(_)
        | Command::Cleanup(_)
        | Command::Fence(_)
        | Command::Expire(_)
        | Command::Accessed(_)
        | Command::Evict(_)
        | Command::Reclaim(_)
        | Command::Flush(_)
        | Command::NoteBackup(_) => false,
    }
}

/// An error that can be a full disk below the store.
pub(crate) trait StoreError {
    /// The file that finds no room, when that is the error.
    fn full_disk(&self) -> Option<&str>;
}

impl StoreError for storage::Error {
    fn full_disk(&self) -> Option<&str> {
        match self {
            Self::DiskFull { path } => Some(path),
            Self::Io { .. } | Self::Corrupt { .. } | Self::Cancelled => None,
        }
    }
}

impl StoreError for state::snapshot::Error {
    fn full_disk(&self) -> Option<&str> {
        match self {
            Self::Storage(error) => error.full_disk(),
            Self::Source(_) | Self::Invalid { .. } => None,
        }
    }
}

/// What one member knows of the room on its own disks, and on those of the others.
pub(crate) struct DiskSpace {
    is_store_full: AtomicBool,
    is_log_full: DiskFull,
    majority_lacks_disk_space: AtomicBool,
}

impl DiskSpace {
    pub(crate) fn new(is_log_full: DiskFull) -> Self {
        Self { is_store_full: AtomicBool::new(false), is_log_full, majority_lacks_disk_space: AtomicBool::new(false) }
    }

    /// Whether the store has no room to grow.
    pub(crate) fn is_store_full(&self) -> bool {
        self.is_store_full.load(Ordering::Relaxed)
    }

    /// Whether the log or the store has no room to grow.
    pub(crate) fn is_full(&self) -> bool {
        (self.is_log_full)() || self.is_store_full()
    }

    /// Whether a proposal that needs room could not be committed, for want of room here or on a majority.
    pub(crate) fn lacks_disk_space(&self) -> bool {
        self.is_full() || self.majority_lacks_disk_space.load(Ordering::Relaxed)
    }

    /// Notes whether no majority of the voters has room; true when that is news.
    pub(crate) fn note_majority(&self, lacks_disk_space: bool) -> bool {
        self.majority_lacks_disk_space.swap(lacks_disk_space, Ordering::Relaxed) != lacks_disk_space
    }

    /// Repeats what needs room below the store for as long as the disk stays full. Meanwhile writes are refused, and
    /// the log gives back the space that it can do without. `on_full` is called when the disk is first found full.
    ///
    /// # Errors
    /// Those of an attempt, except for a full disk.
    pub(crate) async fn retry_while_full<T, E: StoreError, F: Future<Output = Result<T, E>>>(
        &self,
        what: &str,
        log: &dyn LocalLog,
        on_full: impl Fn(),
        mut attempt: impl FnMut() -> F,
    ) -> Result<T, E> {
        loop {
            let outcome = attempt().await;
            let Some(path) = outcome.as_ref().err().and_then(E::full_disk) else {
                if self.is_store_full.swap(false, Ordering::Relaxed) {
                    tracing::info!("disk has room again: writes go on");
                }
                return outcome;
            };
            if !self.is_store_full.swap(true, Ordering::Relaxed) {
                tracing::error!(path, "disk full: writes are refused until there is room for {what}");
                on_full();
            }
            log.release_spare_space();
            tokio::time::sleep(DISK_FULL_RETRY).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::counting_log::CountingLog;

    #[tokio::test(start_paused = true)]
    async fn what_finds_the_disk_full_asks_the_log_for_room_and_tries_again() {
        let (space, log) = (DiskSpace::new(Arc::new(|| false)), CountingLog::default());
        let mut attempts = 0;
        let attempt = || {
            attempts += 1;
            let full = attempts < 3;
            async move { if full { Err(storage::Error::DiskFull { path: "store".into() }) } else { Ok("done") } }
        };
        let outcome = space.retry_while_full("a checkpoint", &log, || (), attempt).await;
        assert!(matches!(outcome, Ok("done")));
        assert_eq!((attempts, log.times()), (3, 2));
        assert!(!space.is_full());
    }
}
