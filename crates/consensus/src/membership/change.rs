//! Changes of the members.

use std::collections::BTreeSet;

use openraft::{
    Precondition,
    errors::{ClientWriteError, RaftError},
};
use storage::Engine;

use super::view::Basis;
use crate::{
    Error,
    group::Group,
    types::{CommittedLeaderId, MemberChange, MemberId, Peer},
};

/// The reason why a membership change failed, or may have failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError {
    /// This member does not lead. Nothing was proposed.
    #[error("another node leads")]
    NotLeader,
    /// An earlier change or the leader's first entry is not committed yet, or the change names an unknown member. Nothing was proposed.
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
        self.take_steps(change, Some(basis)).await
    }

    /// Adds a learner, or gives a member another address. Returns once that is committed; the learner catches up
    /// afterwards.
    ///
    /// # Errors
    /// Only [`Error::OutcomeUnknown`] leaves it open whether the change took effect.
    pub async fn add_learner(&self, id: MemberId, peer: Peer) -> Result<(), Error> {
        self.change(MemberChange::AddLearner(id, peer)).await
    }

    /// Makes these members the voters, through joint consensus; former voters leave the group. Each must be a member.
    ///
    /// # Errors
    /// As [`Group::add_learner`].
    pub async fn set_voters(&self, voters: BTreeSet<MemberId>) -> Result<(), Error> {
        self.change(MemberChange::SetVoters(voters)).await
    }

    /// Takes a learner out of the group.
    ///
    /// # Errors
    /// As [`Group::add_learner`].
    pub async fn remove_learner(&self, id: MemberId) -> Result<(), Error> {
        self.change(MemberChange::RemoveLearner(id)).await
    }

    async fn change(&self, change: MemberChange) -> Result<(), Error> {
        self.take_steps(change, None).await.map_err(|error| match error {
            ChangeError::NotLeader => Error::NoLeader,
            ChangeError::UnderWay => Error::Overloaded,
            ChangeError::Overtaken | ChangeError::OutcomeUnknown => Error::OutcomeUnknown,
        })
    }

    /// Commits the change. If that gives a joint configuration, it is the basis of a second step.
    async fn take_steps(&self, change: MemberChange, mut basis: Option<Basis>) -> Result<(), ChangeError> {
        let retain = matches!(change, MemberChange::AddLearner(..) | MemberChange::Demote(_));
        loop {
            let conditions = basis.map_or_else(Vec::new, |basis| {
                vec![
                    Precondition::CommittedLeaderId { committed_leader_id: CommittedLeaderId::new(basis.term) },
                    Precondition::LastMembershipLogId { last_membership_log_id: basis.membership },
                ]
            });
            let step = self.raft().change_membership_if(change.clone(), retain, conditions).await;
            let step = step.map_err(|error| match error {
                RaftError::APIError(ClientWriteError::ForwardToLeader(_)) => ChangeError::NotLeader,
                RaftError::APIError(ClientWriteError::ChangeMembershipError(_)) => ChangeError::UnderWay,
                RaftError::APIError(ClientWriteError::PreconditionFailed(_)) => ChangeError::Overtaken,
                RaftError::APIError(ClientWriteError::LogEntryDiscarded(_)) | RaftError::Fatal(_) => {
                    ChangeError::OutcomeUnknown
                }
            })?;
            if step.membership.is_none_or(|membership| membership.get_joint_config().len() == 1) {
                return Ok(());
            }
            basis = Some(Basis { term: step.log_id.leader_id.term, membership: Some(step.log_id) });
        }
    }
}
