//! Keeps a member that has just started from voting.
//!
//! A leader serves reads under its lease, during which its followers have promised not to elect another leader.
//! openraft keeps that promise only in memory, so a restarted follower has lost it. Therefore a member that starts with
//! a vote in its log neither votes nor campaigns for one whole lease, after which any such promise has expired.
//!
//! The hold does not apply to a transfer by the leader that the member follows (`membership/transfer.rs`).
//!
//! A sole voter whose last vote was for itself need not wait, because its earlier promises had expired when it cast
//! that vote. A sole voter that voted for another member must wait: that leader's membership change, which made it the
//! sole voter, may not be committed yet.

use std::time::Duration;

use openraft::{Raft, errors::Fatal};
use storage::Engine;
use tokio::time::Instant;

use crate::{apply::state_machine::Machine, transport::wire::Refusal, types::TypeConfig};

/// Whether a member that has started with a vote in its log must hold its votes. This asks openraft's internal state,
/// because its metrics may lag.
///
/// # Errors
/// If the group has stopped.
pub(crate) async fn is_needed<E: Engine>(raft: &Raft<TypeConfig, Machine<E>>) -> Result<bool, Fatal<TypeConfig>> {
    let member = *raft.node_id();
    raft.with_raft_state(move |state| {
        let mut voters = state.membership_state.effective().voter_ids().peekable();
        let is_alone = voters.peek().is_some() && voters.all(|voter| voter == member);
        !(is_alone && state.vote_ref().leader_id.voted_for == member)
    })
    .await
}

/// The period after startup during which a member does not vote.
#[derive(Clone, Copy, Debug)]
pub(crate) struct VoteHold {
    until: Option<Instant>,
}

impl VoteHold {
    /// Holds votes for `lease` from now, or not at all for `None`.
    pub(crate) fn new(lease: Option<Duration>) -> Self {
        Self { until: lease.map(|lease| Instant::now() + lease) }
    }

    /// Returns the end of the hold, or `None` if there is no hold.
    pub(crate) fn until(&self) -> Option<Instant> {
        self.until
    }

    /// Checks that the member may answer a vote request.
    ///
    /// # Errors
    /// A refusal while votes are held. The request is refused as a message, because a negative vote response must carry
    /// this member's own vote, and openraft is not consulted during the hold.
    pub(crate) fn check(&self) -> Result<(), Refusal> {
        match self.until {
            Some(until) if Instant::now() < until => {
                Err(Refusal("this member has just started, and may have promised its vote".to_owned()))
            }
            Some(_) | None => Ok(()),
        }
    }
}
