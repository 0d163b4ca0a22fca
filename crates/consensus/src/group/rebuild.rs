//! The group's side of a [rebuild](crate::rebuild).

use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver as _;
use storage::Engine;
use tokio::time::{Instant, sleep};

use super::Group;
use crate::{
    rebuild::Stage,
    types::{Entry, LogId, MemberId, SnapshotMeta},
};

/// How long a failed snapshot waits for the node to stop serving. After that, the next one does.
const STOP_WAIT_MAX: Duration = Duration::from_secs(2);

impl<E: Engine> Group<E> {
    /// Returns how far this member's rebuild has come. If its node must not [serve](Stage::serves), `stop_serving` is called
    /// first, and that holds until a later call says otherwise. The store is discarded only if `stop_serving` has returned true.
    pub fn poll_rebuild(&self, stop_serving: impl FnOnce() -> bool) -> Stage {
        self.inner.rebuild.poll(stop_serving)
    }

    /// Makes a leader send a snapshot to a member whose log ends at `last_index`, by purging the entry after that.
    pub async fn force_snapshot(&self, member: MemberId, last_index: u64) {
        if self.raft().metrics().borrow_watched().purged.is_some_and(|purged| purged.index > last_index) {
            return;
        }
        let source = &self.inner.source;
        let checkpointed =
            self.shared().reader_of(source.engine.checkpointed()).applied().map_or(0, |it| it.point().index);
        if checkpointed > last_index {
            source.purge_up_to(self.raft(), last_index + 1).await;
            source.stream_cutter.cut(member);
        } else {
            self.request_checkpoint();
        }
    }

    /// Whether this member lacks the disk space for further entries.
    pub fn is_log_blocked(&self) -> bool {
        self.disk_space().is_full()
    }

    /// Whether an append must not reach this member's log.
    pub(crate) fn refuses(&self, previous: Option<LogId>, entries: &[Entry]) -> bool {
        let last = || self.raft().metrics().borrow_watched().last_log_index;
        !entries.is_empty() && self.inner.rebuild.refuses(previous.map(|previous| previous.index), last)
    }

    /// Acts on a snapshot that has not fitted.
    pub(crate) async fn make_space_for(&self, meta: &SnapshotMeta) {
        self.disk_space().shortage.notify_one();
        let membership = meta.last_membership.membership();
        let is_learner = membership.non_write_voter_ids().any(|id| id == self.member());
        // A newcomer has nothing to discard.
        let is_demoted = is_learner && self.disk_space().balance().is_some_and(|balance| balance.stored > 0);
        let (rebuild, until) = (&self.inner.rebuild, Instant::now() + STOP_WAIT_MAX);
        rebuild.note_outgrown(is_demoted);
        while !rebuild.may_discard() {
            if !is_demoted || Instant::now() > until {
                return;
            }
            sleep(STOP_WAIT_MAX / 40).await;
        }
        match self.raft().with_state_machine(|machine| Box::pin(machine.discard())).await {
            Ok(Ok(())) => tracing::warn!("this node has discarded its store, to make space for the leader's snapshot"),
            Ok(Err(error)) => tracing::error!(%error, "the store cannot be discarded"),
            Err(_) => {}
        }
    }
}
