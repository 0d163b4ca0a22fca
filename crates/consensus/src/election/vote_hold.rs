//! Keeps a member that has just started from voting.
//!
//! A leader serves reads under its lease, during which its followers have promised not to elect another leader.
//! openraft keeps that promise only in memory, so a restarted follower has lost it. Therefore a member that starts with
//! a vote in its log neither votes nor campaigns for one whole lease, after which any such promise has expired.
//!
//! The hold does not apply to a transfer by the leader that the member follows (`transfer.rs`).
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

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::{
        collections::{BTreeMap, BTreeSet},
        sync::Arc,
    };

    use openraft::{
        EntryPayload,
        storage::{IOFlushed, RaftLogStorage},
        vote::leader_id_std::LeaderId,
    };
    use state::{
        apply::StateMachine,
        ids::{Keyspace, Position},
    };
    use storage::memory::MemoryEngine;

    use crate::{
        Group, Options,
        env::System,
        log::memory::MemoryLog,
        transport::wire::Solitary,
        types::{Entry, MemberId, Membership, Peer, Vote, log_id},
    };

    fn membership(voters: &[u64], index: u64) -> Entry {
        let voters: BTreeSet<MemberId> = voters.iter().copied().map(MemberId::from).collect();
        let peers: BTreeMap<_, _> = voters.iter().map(|voter| (*voter, Peer::default())).collect();
        let payload = EntryPayload::Membership(Membership::new(vec![voters], peers).unwrap());
        Entry { log_id: log_id(Position { term: 1, index }), payload }
    }

    /// Whether member 1 holds its votes if its log has these memberships, in order, and this vote.
    async fn waits(memberships: &[&[u64]], voted_for: Option<u64>) -> bool {
        let mut log = MemoryLog::default();
        if let Some(voted_for) = voted_for {
            let leader_id = LeaderId { term: 1, voted_for: MemberId::from(voted_for) };
            log.save_vote(&Vote { leader_id, committed: false }).await.unwrap();
        }
        let entries = memberships.iter().zip(0..).map(|(voters, index)| membership(voters, index));
        log.append(entries.collect::<Vec<_>>(), IOFlushed::noop()).await.unwrap();
        let machine = StateMachine::open(Arc::new(MemoryEngine::new()), Keyspace::Values).unwrap();
        let group = Group::start(Options::for_tests(1), log, Solitary, machine, Arc::new(System::new())).await.unwrap();
        let waits = group.vote_hold().until().is_some();
        group.shutdown().await;
        waits
    }

    #[tokio::test]
    async fn only_a_sole_voter_with_a_vote_of_its_own_does_not_wait() {
        assert!(!waits(&[], None).await, "a member that never voted has promised nothing");
        assert!(!waits(&[&[1]], Some(1)).await);
        assert!(!waits(&[&[1, 2], &[1]], Some(1)).await, "the newest membership counts");
        assert!(waits(&[&[1]], Some(2)).await, "a vote for another may be a promise");
        assert!(waits(&[&[1], &[1, 2]], Some(1)).await);
        assert!(waits(&[&[1, 2, 3]], Some(1)).await);
        assert!(waits(&[&[2]], Some(1)).await, "the sole voter is another");
        assert!(waits(&[], Some(1)).await, "a membership that is not known may have others");
    }

    /// Repeats the start, because openraft's metrics of a new group depend on timing.
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_group_of_one_never_waits() {
        for round in 0..50 {
            assert!(!waits(&[&[1]], Some(1)).await, "round {round}");
        }
    }
}
