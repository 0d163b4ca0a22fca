//! Log retention: the log keeps the entries after the last checkpoint, and a tail for lagging members.
//!
//! 1. A restart needs no entry that a checkpoint covers. But without them, a member that was away for a minute would
//!    need the whole state. So a tail of the newest entries is kept, bounded in bytes. A group with one member keeps no
//!    tail.
//! 2. A member that lags further gets a snapshot, and then needs the entries that follow it. These are pinned
//!    (`log/pins.rs`) up to a larger bound, beyond which disk space matters more than one member's catching up. On a
//!    full disk, everything that a checkpoint covers is purged.
//! 3. openraft never purges entries that it is sending to a member, or that no checkpoint covers. It purges by itself
//!    after installing a snapshot. If a member falls behind the larger bound, its replication stream is cut
//!    (`slow_follower.rs`).
//! 4. Every member keeps the entries that are not archived yet, up to a bound that the archiver sets, because any may have to
//!    archive them.
//! 5. The volume's ledger lowers each of these bounds on a small volume.

use std::time::Duration;

use openraft::{Raft, async_runtime::watch::WatchReceiver as _};
use storage::{Engine, volume::Balance};
use tokio::time::Instant;

use super::{
    slow_follower::laggards,
    source::{CheckpointSource, unreadable},
};
use crate::{apply::state_machine::Machine, log::LocalLog, types::TypeConfig};

/// While a snapshot is being sent, the log keeps at most this many times the normal tail.
const TAILS_MAX: u64 = 16;
/// A member may always lag by this many bytes, after a snapshot or in its replication stream, however short the tail is.
const LAG_BYTES_MIN: u64 = 16 << 20;
/// How long to wait for openraft to register a checkpoint. It does so between two entries.
const REGISTER_WAIT_MAX: Duration = Duration::from_secs(2);

impl<E: Engine> CheckpointSource<E> {
    /// Purges the log up to the newest checkpoint, except for its tail. On a full disk the tail is purged too. Returns
    /// the index up to which the purge was requested, or `None` if none was. openraft purges asynchronously.
    pub(crate) async fn purge(
        &self,
        raft: &Raft<TypeConfig, Machine<E>>,
        is_disk_full: bool,
    ) -> Result<Option<u64>, storage::Error> {
        let durable = self.shared.reader_of(self.engine.checkpointed());
        let archived = match (self.pins.unarchived_bytes_max(), self.shared.reader().history().map_err(unreadable)?) {
            (0, _) | (_, None) => u64::MAX,
            (bytes_max, Some(history)) => {
                let bytes_max = bytes_max.min(self.fitting(Balance::kept_log));
                history.archived().max(self.log.tail_start(bytes_max).saturating_sub(1))
            }
        };
        match durable.applied().map_err(unreadable)?.position {
            Some(position) => Ok(purge(raft, self, position.index, (is_disk_full, archived)).await),
            None => Ok(None),
        }
    }

    /// One of the volume's bounds.
    fn fitting(&self, bound: fn(&Balance) -> u64) -> u64 {
        self.engine.volume().map_or(u64::MAX, |volume| bound(&volume.balance()))
    }

    /// Asks openraft to purge the log up to `index`, which a checkpoint must cover. It keeps no tail.
    pub(crate) async fn purge_up_to(&self, raft: &Raft<TypeConfig, Machine<E>>, index: u64) {
        if register(raft, index).await.is_some() {
            // This fails only if the group is stopping.
            drop(raft.trigger().purge_log(index).await);
        }
    }
}

/// Tells openraft of the checkpoint at index `checkpointed`.
async fn register<E: Engine>(raft: &Raft<TypeConfig, Machine<E>>, checkpointed: u64) -> Option<()> {
    // This fails only if the group is stopping, when purging no longer matters.
    raft.trigger().snapshot().await.ok()?;
    let known = |metrics: &openraft::RaftMetrics<TypeConfig>| {
        metrics.snapshot.as_ref().is_some_and(|last| last.index >= checkpointed)
    };
    // After a timeout, the next checkpoint purges these entries.
    raft.wait(Some(REGISTER_WAIT_MAX)).metrics(known, "openraft to know of the checkpoint").await.ok().map(drop)
}

/// Purges the log up to the checkpoint at index `checkpointed`, except for the entries after `archived` and, unless the disk is full,
/// the tail and the pinned entries. Then cuts the replication streams of members that lag too far.
async fn purge<E: Engine>(
    raft: &Raft<TypeConfig, Machine<E>>,
    source: &CheckpointSource<E>,
    checkpointed: u64,
    (is_disk_full, archived): (bool, u64),
) -> Option<u64> {
    let log = &*source.log;
    let tail_bytes = if is_disk_full { 0 } else { log.tail_bytes().min(source.fitting(|it| 2 * it.step())) };
    let lag_bytes =
        lag_bytes(tail_bytes, source.lag_bytes_max).min(source.fitting(|it| 2 * it.kept_log()).max(tail_bytes));
    register(raft, checkpointed).await?;
    let is_alone = raft.metrics().borrow_watched().membership_config.membership().nodes().count() <= 1;
    let upto = if is_alone {
        checkpointed
    } else {
        let pinned = source.pins.lowest(Instant::now()).filter(|_| !is_disk_full);
        purgeable(log, (tail_bytes, lag_bytes), pinned, checkpointed)?
    };
    let upto = upto.min(archived);
    raft.trigger().purge_log(upto).await.ok()?;
    let bound = log.tail_start(lag_bytes).min(checkpointed);
    let laggards = laggards(&raft.metrics().borrow_watched(), bound);
    for member in laggards {
        tracing::warn!(%member, "too far behind: it takes a snapshot instead of the log");
        source.stream_cutter.cut(member);
    }
    Some(upto)
}

/// How much of the log is kept for a member that is catching up.
fn lag_bytes(tail_bytes: u64, bytes_max: u64) -> u64 {
    tail_bytes.saturating_mul(TAILS_MAX).max(LAG_BYTES_MIN).min(bytes_max)
}

/// The last index that may be purged when a checkpoint holds all entries up to `checkpointed`.
fn purgeable(
    log: &dyn LocalLog,
    (tail_bytes, lag_bytes): (u64, u64),
    pinned: Option<u64>,
    checkpointed: u64,
) -> Option<u64> {
    let before = |bytes: u64| log.tail_start(bytes).checked_sub(1).map(|upto| upto.min(checkpointed));
    let tail = before(tail_bytes)?;
    match pinned {
        Some(pinned) if pinned < tail => Some(before(lag_bytes).map_or(pinned, |wider| wider.max(pinned))),
        Some(_) | None => Some(tail),
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use state::ids::Position;
    use tokio::sync::oneshot;

    use super::*;

    /// A log of entries of one byte, 0 to 999, with a tail of ten.
    struct Bytes;

    impl LocalLog for Bytes {
        fn has_space_for(&self, _: u64, _: bool) -> bool {
            unreachable!("nobody asks here")
        }

        fn release_spare_space(&self) {
            unreachable!("a purge asks for no room")
        }

        fn stalled_for(&self) -> Duration {
            Duration::ZERO
        }

        fn tail_bytes(&self) -> u64 {
            10
        }

        fn tail_start(&self, bytes: u64) -> u64 {
            1_000_u64.saturating_sub(bytes)
        }

        fn note_committed(&self, _: Position) -> oneshot::Receiver<io::Result<()>> {
            unreachable!("a purge notes nothing")
        }
    }

    #[test]
    fn a_tail_stays_and_what_no_checkpoint_holds() {
        assert_eq!(purgeable(&Bytes, (10, u64::MAX), None, 995), Some(989));
        assert_eq!(purgeable(&Bytes, (10, u64::MAX), None, 500), Some(500));
        assert_eq!(purgeable(&Bytes, (0, u64::MAX), None, 995), Some(995));
    }

    #[test]
    fn what_follows_a_snapshot_on_its_way_stays_within_the_wider_bound() {
        assert_eq!(purgeable(&Bytes, (10, u64::MAX), Some(900), 995), Some(900));
        assert_eq!(purgeable(&Bytes, (10, u64::MAX), Some(995), 995), Some(989));
        assert_eq!(purgeable(&Bytes, (10, 160), Some(100), 995), Some(839));
        assert_eq!(purgeable(&Bytes, (10, 160), Some(100), 500), Some(500));
    }

    #[test]
    fn a_log_without_a_tail_keeps_what_follows_a_snapshot() {
        assert_eq!(purgeable(&Bytes, (0, lag_bytes(0, u64::MAX)), Some(100), 995), Some(100));
    }
}
