//! Transfers leadership to another voter.
//!
//! 1. The leader waits for the target to sync the log, and serves meanwhile. After the next step, openraft allows the target
//!    only one election timeout for that, and then starts an ordinary election.
//! 2. The leader gives up its lease, and tells the target to campaign.
//! 3. The target campaigns once, in the next term, and flags its vote requests as a transfer.
//! 4. A voter that follows the transferring leader grants such a request despite its lease promise. Any other voter
//!    treats it as an ordinary request.
//!
//! The request does not name the transferring leader. A term has only one leader, so it must be the leader of the term
//! before the candidate's. For the same reason a delayed request cannot depose a later leader: that leader's term is at
//! least the candidate's, and its committed vote is greater. Both arguments hold for the requests of every release.

use std::{cmp::Reverse, time::Duration};

use openraft::{LogIdOptionExt as _, RaftMetrics, async_runtime::watch::WatchReceiver as _};
use storage::Engine;
use tokio::time::Instant;

use crate::{
    Error,
    group::Group,
    types::{MemberId, TypeConfig, Vote},
};

impl<E: Engine> Group<E> {
    /// Transfers leadership to the voter `to`, and waits until it leads.
    ///
    /// # Errors
    /// [`Error::NotLeader`] if this member does not lead, [`Error::NoQuorum`] if `to` has not taken over within
    /// `wait_max`, and [`Error::Stopped`].
    pub async fn transfer(&self, to: MemberId, wait_max: Duration) -> Result<(), Error> {
        let status = self.status();
        if !status.is_leader {
            return Err(Error::NotLeader(status.leader));
        }
        let began = Instant::now();
        self.await_log_at(to, wait_max / 2).await;
        self.raft().trigger().transfer_leader(to).await.map_err(|_| Error::Stopped)?;
        let taken = |metrics: &RaftMetrics<TypeConfig>| metrics.current_leader.is_some_and(|leader| leader == to);
        let wait = self.raft().wait(Some(wait_max.saturating_sub(began.elapsed())));
        wait.metrics(taken, "the leadership to be taken over").await.map(drop).map_err(|_| Error::NoQuorum)
    }

    /// Waits until `member` has synced the entries that the log has now, or this member replicates to it no more.
    async fn await_log_at(&self, member: MemberId, wait_max: Duration) {
        let last = self.raft().metrics().borrow_watched().last_log_index;
        let has_log = |metrics: &RaftMetrics<TypeConfig>| {
            let matched = metrics.replication.as_ref().and_then(|all| all.get(&member));
            matched.is_none_or(|matched| matched.index() >= last)
        };
        // A timeout is no failure: the member may have the entries, with only its acknowledgement missing.
        drop(self.raft().wait(Some(wait_max)).metrics(has_log, "the successor to catch up").await);
    }

    /// Prepares a graceful shutdown. A leader transfers leadership to the voter with the longest log, if there is one.
    /// The member then waits for the outcomes of its proposals, which the next leader commits. A failure here is no
    /// worse than a crash.
    pub async fn hand_over(&self, wait_max: Duration) {
        let members = self.members();
        let others = members.members.iter().filter(|member| member.is_voter && member.id != self.member());
        // Among voters with equal logs, prefer the one that responded most recently.
        let furthest = others.max_by_key(|member| (member.matched_index, member.last_contact.map(Reverse)));
        if let Some(other) = furthest
            && let Err(error) = self.transfer(other.id, wait_max).await
            && !matches!(error, Error::NotLeader(_))
        {
            // This is expected on the last node when a whole cluster is stopped.
            tracing::info!(%error, "the leadership was not handed over");
        }
        self.proposals().drain(wait_max).await;
    }

    /// Returns the vote of the leader that has told `candidate` to campaign, if this member follows, or is, that leader.
    /// openraft checks that it is still this member's vote.
    pub(crate) async fn leader_before(&self, candidate: Vote) -> Option<Vote> {
        let own = self.raft().with_raft_state(|state| *state.vote_ref()).await.ok()?;
        (own.committed && candidate.leader_id.term.checked_sub(1) == Some(own.leader_id.term)).then_some(own)
    }
}
