//! Tracks whether the disks are full, and decides which commands are accepted while they are.
//!
//! 1. Each command gets its space from the volume's ledger before it enters the log (`admission`). That slows writes while space is being
//!    taken back, and refuses them when there is none to take back.
//! 2. The file system may refuse a write all the same. A checkpoint or the log then retries until it succeeds, and writes are refused meanwhile.
//! 3. They are also refused while a majority of the members lacks disk space, since nothing could be committed.
//! 4. Commands that [free space](Command::frees_space) go on in all these cases, as long as the log can take them. A few small ones are
//!    [vital](is_vital), and may use the rest of the log too.

mod admission;

use std::{
    future::Future,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use state::{command::Command, history::Step};
use storage::volume::{Balance, Volume};
use tokio::sync::Notify;

use crate::log::LocalLog;

/// The pause before retrying an operation that failed on a full disk.
const DISK_FULL_RETRY: Duration = Duration::from_secs(1);
/// While the live data fits the volume, the operation is first retried this often, with this pause, and no write is refused. Space that
/// the log, garbage or the history holds usually comes back within that time.
const SHORTAGE_RETRIES: u32 = 10;
const SHORTAGE_RETRY: Duration = Duration::from_millis(200);

/// Returns whether the log's disk is full. Called for every proposal, so it must be fast.
pub type DiskFull = Arc<dyn Fn() -> bool + Send + Sync>;

/// Whether a command is accepted even when the disk is full. A node needs these few small entries to start, serve
/// reads and store backups. They normally fit: the log preallocates its next segment, so most of a segment is free when the disk fills
/// up. On a copy-on-write file system, they may have to wait for disk space.
pub(crate) fn is_vital(command: &Command) -> bool {
    matches!(command, Command::Registry(_) | Command::RaiseLevel(_))
        || matches!(command, Command::History(step) if matches!(**step, Step::Branch(_)))
}

/// A storage error whose cause may be a full disk.
pub(crate) trait StoreError {
    /// The path of the file that could not be written, if the cause is a full disk.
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

/// One member's view of whether its own disks, or those of a majority, are full.
pub(crate) struct DiskSpace {
    is_store_full: AtomicBool,
    is_log_full: DiskFull,
    majority_lacks_disk_space: AtomicBool,
    /// `None` for a group without a disk.
    pub(crate) volume: Option<Arc<Volume>>,
    pace: admission::Pace,
    /// Wakes the task that takes space back.
    pub(crate) shortage: Notify,
    /// Wakes the compactor.
    pub(crate) garbage: Notify,
}

impl DiskSpace {
    pub(crate) fn new(is_log_full: DiskFull) -> Self {
        let (is_store_full, majority_lacks_disk_space, pace, shortage, garbage) = Default::default();
        Self { is_store_full, is_log_full, majority_lacks_disk_space, volume: None, pace, shortage, garbage }
    }

    pub(crate) fn balance(&self) -> Option<Balance> {
        self.volume.as_ref().map(|volume| volume.balance())
    }

    /// Whether the volume needs back what nobody uses.
    pub(crate) fn is_short(&self) -> bool {
        self.balance().is_some_and(|balance| balance.is_short())
    }

    /// Tells the ledger what waits for a checkpoint.
    pub(crate) fn note_dirty(&self, bytes: u64) {
        let mut needs_care = false;
        self.volume.iter().for_each(|volume| {
            volume.note(|balance| {
                balance.dirty = bytes;
                needs_care = balance.is_short() || balance.ballast_missing() > 0;
            });
        });
        if needs_care {
            self.shortage.notify_one();
        }
    }

    /// Whether the storage engine's disk is full.
    pub(crate) fn is_store_full(&self) -> bool {
        self.is_store_full.load(Ordering::Relaxed)
    }

    /// Whether the log or the storage engine cannot write, so that this member may fall behind.
    pub(crate) fn is_full(&self) -> bool {
        (self.is_log_full)() || self.is_store_full() || self.pace.is_blocked()
    }

    /// Whether that is so, or the live data leaves no space for more.
    pub(crate) fn refuses_growth(&self) -> bool {
        self.is_full() || self.balance().is_some_and(|balance| !balance.may_grow(0))
    }

    /// Whether writes must be refused because this member, or a majority of the voters, is out of disk space.
    pub(crate) fn lacks_disk_space(&self) -> bool {
        self.is_full() || self.majority_lacks_disk_space.load(Ordering::Relaxed)
    }

    /// Records whether too few voters have disk space to form a majority. Returns true if the value changed.
    pub(crate) fn note_majority(&self, lacks_disk_space: bool) -> bool {
        self.majority_lacks_disk_space.swap(lacks_disk_space, Ordering::Relaxed) != lacks_disk_space
    }

    /// Asks for space to be taken back, and returns false if that cannot help. The history gives way only if `is_repeat` and no
    /// compaction is running.
    fn ask_for_space(&self, is_repeat: bool) -> bool {
        let Some(volume) = self.volume.as_ref().filter(|volume| volume.balance().may_grow(0)) else { return false };
        if is_repeat && !self.pace.is_compacting() {
            volume.note(|balance| balance.is_history_wanted |= balance.can_history_give_way());
        }
        self.shortage.notify_one();
        true
    }

    /// Retries a storage operation for as long as it fails on a full disk. Meanwhile the log releases its spare disk space.
    /// Unless the shortage ends soon, writes are refused, and `on_full` is called once.
    ///
    /// # Errors
    /// Any error of `attempt` other than a full disk.
    pub(crate) async fn retry_while_full<T, E: StoreError, F: Future<Output = Result<T, E>>>(
        &self,
        what: &str,
        log: &dyn LocalLog,
        on_full: impl Fn(),
        mut attempt: impl FnMut() -> F,
    ) -> Result<T, E> {
        let mut retries_left = SHORTAGE_RETRIES;
        loop {
            let outcome = attempt().await;
            let Some(path) = outcome.as_ref().err().and_then(E::full_disk) else {
                if self.is_store_full.swap(false, Ordering::Relaxed) {
                    tracing::info!("disk has room again: writes go on");
                }
                return outcome;
            };
            log.release_spare_space();
            self.garbage.notify_one();
            if retries_left > 0 && !self.is_store_full() && self.ask_for_space(retries_left < SHORTAGE_RETRIES) {
                retries_left -= 1;
                tokio::time::sleep(SHORTAGE_RETRY).await;
                continue;
            }
            if !self.is_store_full.swap(true, Ordering::Relaxed) {
                tracing::error!(path, "disk full: writes are refused until there is room for {what}");
                on_full();
            }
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
