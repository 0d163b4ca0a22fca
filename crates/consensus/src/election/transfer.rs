//! Hands the leadership over to another voter.
//!
//! 1. The leader gives up its lease, and tells the target to campaign.
//! 2. The target campaigns once, in the next term, and marks its requests for votes as a transfer's.
//! 3. A voter grants such a request despite its promise to the leader, but only if it follows the leader that hands
//!    over. Any other voter treats the request as an ordinary one.
//!
//! The request does not name that leader. A term has one leader, so it is the leader of the term before the
//! candidate's. For the same reason a delayed request cannot depose a later leader: that leader's term is at least the
//! candidate's, and its committed vote is the greater one. Both arguments hold for the requests of every release.

use std::{cmp::Reverse, time::Duration};

use openraft::RaftMetrics;
use storage::Engine;

use crate::{
    Error,
    group::Group,
    types::{MemberId, TypeConfig, Vote},
};

impl<E: Engine> Group<E> {
    /// Hands the leadership to another voter, and waits until it has taken it.
    ///
    /// # Errors
    /// [`Error::NotLeader`] when this member does not lead; [`Error::NoQuorum`] when the other has not taken it in
    /// time.
    pub async fn transfer(&self, to: MemberId, wait_max: Duration) -> Result<(), Error> {
        let status = self.status();
        if !status.is_leader {
            return Err(Error::NotLeader(status.leader));
        }
        self.raft().trigger().transfer_leader(to).await.map_err(|_| Error::Stopped)?;
        let taken = |metrics: &RaftMetrics<TypeConfig>| metrics.current_leader.is_some_and(|leader| leader == to);
        let wait = self.raft().wait(Some(wait_max)).metrics(taken, "the leadership to be taken over").await;
        wait.map(drop).map_err(|_| Error::NoQuorum)
    }

    /// Hands the leadership to the voter whose log has come furthest, if this member leads and there is one. Then waits
    /// until this member's proposals are answered: the next leader commits them. This is for an orderly stop, and a
    /// failure here does no more harm than a crash.
    pub async fn hand_over(&self, wait_max: Duration) {
        let members = self.members();
        let others = members.members.iter().filter(|member| member.is_voter && member.id != self.member());
        // Of two that have come as far, the one that answers.
        let furthest = others.max_by_key(|member| (member.matched_index, member.last_contact.map(Reverse)));
        if let Some(other) = furthest
            && let Err(error) = self.transfer(other.id, wait_max).await
            && !matches!(error, Error::NotLeader(_))
        {
            // Where a whole cluster is stopped, the last node finds nobody.
            tracing::info!(%error, "the leadership was not handed over");
        }
        self.proposals().drain(wait_max).await;
    }

    /// Whether this member follows, or is, the leader that has told `candidate` to campaign. If the member's vote
    /// changes after this check, it is of the candidate's term or a later one, and openraft compares the two.
    pub(crate) async fn follows_leader_before(&self, candidate: Vote) -> bool {
        let own = self.raft().with_raft_state(|state| *state.vote_ref()).await;
        own.is_ok_and(|own| own.committed && candidate.leader_id.term.checked_sub(1) == Some(own.leader_id.term))
    }
}
