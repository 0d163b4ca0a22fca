//! Changes of the members.

use std::collections::BTreeSet;

use openraft::{
    ChangeMembers, Precondition,
    errors::{ClientWriteError, RaftError},
};
use storage::Engine;

use super::view::Basis;
use crate::{
    Error,
    group::Group,
    types::{CommittedLeaderId, MemberId, Peer},
};

/// A change of the members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MemberChange {
    /// Adds a learner, or gives a member another address.
    AddLearner(MemberId, Peer),
    /// Makes these members the voters, through joint consensus; former voters leave the group.
    SetVoters(BTreeSet<MemberId>),
    /// Takes a learner out of the group.
    RemoveLearner(MemberId),
}

/// The reason why a membership change failed, or may have failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError {
    /// This member does not lead. Nothing was proposed.
    #[error("another node leads")]
    NotLeader,
    /// An earlier change is not committed yet, or the change names an unknown member. Nothing was proposed.
    #[error("another change of the members is under way")]
    UnderWay,
    /// The leader or the membership no longer matches the [`Basis`]. Either nothing was proposed, or only the joint
    /// configuration was, which the membership then shows.
    #[error("the members or the leader have changed meanwhile")]
    Overtaken,
    /// It was proposed, and may or may not have taken effect.
    #[error("the outcome is unknown")]
    OutcomeUnknown,
}

impl<E: Engine> Group<E> {
    /// Makes a change that was decided on `basis`, and returns once it is committed. openraft checks the term and the
    /// membership atomically with appending the entry. It checks the term again before it leaves a joint configuration.
    ///
    /// # Errors
    /// See [`ChangeError`]. If the future is dropped, the change may be complete, partial or not made.
    pub async fn change_members(&self, change: MemberChange, basis: Basis) -> Result<(), ChangeError> {
        let (change, retain) = match change {
            MemberChange::AddLearner(id, peer) => (ChangeMembers::SetNodes([(id, peer)].into()), true),
            MemberChange::SetVoters(voters) => (ChangeMembers::ReplaceAllVoters(voters), false),
            MemberChange::RemoveLearner(id) => (ChangeMembers::RemoveNodes([id].into()), false),
        };
        let conditions = [
            Precondition::CommittedLeaderId { committed_leader_id: CommittedLeaderId::new(basis.term) },
            Precondition::LastMembershipLogId { last_membership_log_id: basis.membership },
        ];
        match self.raft().change_membership_if(change, retain, conditions).await {
            Ok(_) => Ok(()),
            Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_))) => Err(ChangeError::NotLeader),
            Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(_))) => Err(ChangeError::UnderWay),
            Err(RaftError::APIError(ClientWriteError::PreconditionFailed(_))) => Err(ChangeError::Overtaken),
            Err(RaftError::APIError(ClientWriteError::LogEntryDiscarded(_)) | RaftError::Fatal(_)) => {
                Err(ChangeError::OutcomeUnknown)
            }
        }
    }

    /// Adds a learner, or gives a member another address. Returns once that is committed; the learner catches up
    /// afterwards.
    ///
    /// # Errors
    /// Only [`Error::OutcomeUnknown`] leaves it open whether the change took effect.
    pub async fn add_learner(&self, id: MemberId, peer: Peer) -> Result<(), Error> {
        self.change(ChangeMembers::SetNodes([(id, peer)].into()), true).await
    }

    /// Makes these members the voters, through joint consensus; former voters leave the group. Each must be a member.
    ///
    /// # Errors
    /// As [`Group::add_learner`].
    pub async fn set_voters(&self, voters: BTreeSet<MemberId>) -> Result<(), Error> {
        self.change(ChangeMembers::ReplaceAllVoters(voters), false).await
    }

    /// Takes a learner out of the group.
    ///
    /// # Errors
    /// As [`Group::add_learner`].
    pub async fn remove_learner(&self, id: MemberId) -> Result<(), Error> {
        self.change(ChangeMembers::RemoveNodes([id].into()), false).await
    }

    async fn change(&self, change: ChangeMembers<MemberId, Peer>, retain: bool) -> Result<(), Error> {
        match self.raft().change_membership(change, retain).await {
            Ok(_) => Ok(()),
            Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_))) => Err(Error::NoLeader),
            // Another change is in progress, or the change names an unknown member. Nothing was proposed.
            Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(_))) => Err(Error::Overloaded),
            Err(_) => Err(Error::OutcomeUnknown),
        }
    }
}
