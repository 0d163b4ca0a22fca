//! What a member knows of its group's members.

use std::{collections::BTreeSet, time::Duration};

use openraft::{
    ReadPolicy,
    async_runtime::watch::WatchReceiver as _,
    errors::{LinearizableReadError, RaftError},
};
use storage::Engine;
use tokio::time::{Instant, timeout_at};

use crate::{
    Error,
    group::Group,
    types::{LogId, MemberId, Peer},
};

/// A group's members, as far as this member knows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Members {
    /// Every member, voters and learners, by id.
    pub members: Vec<Member>,
    /// The voters. During joint consensus, this is the new set.
    pub voters: BTreeSet<MemberId>,
    /// Whether the newest membership is committed and is not a joint configuration.
    pub is_settled: bool,
}

/// One member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// Its id.
    pub id: MemberId,
    /// Its address.
    pub peer: Peer,
    /// Whether it is a voter, in either set of a joint configuration.
    pub is_voter: bool,
    /// The index up to which its log is known to match the leader's. Only the leader knows this.
    pub matched_index: Option<u64>,
    /// How long ago it last responded to the leader. Only the leader knows this.
    pub last_contact: Option<Duration>,
}

/// The term and the membership on which a membership change was decided. The change is proposed only if both still
/// hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Basis {
    pub(super) term: u64,
    pub(super) membership: Option<LogId>,
}

impl Basis {
    /// The index of the membership's entry.
    pub fn index(&self) -> u64 {
        self.membership.map_or(0, |entry| entry.index)
    }

    /// The term.
    pub fn term(&self) -> u64 {
        self.term
    }
}

impl<E: Engine> Group<E> {
    /// The group's members.
    pub fn members(&self) -> Members {
        self.membership().0
    }

    /// Returns the group's members, and the [`Basis`] for a change that is decided on them.
    pub fn membership(&self) -> (Members, Basis) {
        let metrics = self.raft().metrics();
        let metrics = metrics.borrow_watched();
        let basis = Basis { term: metrics.current_term, membership: *metrics.membership_config.log_id() };
        let membership = metrics.membership_config.membership();
        let voters: BTreeSet<MemberId> = membership.voter_ids().collect();
        let members = membership
            .nodes()
            .map(|(id, peer)| Member {
                id: *id,
                peer: peer.clone(),
                is_voter: voters.contains(id),
                matched_index: metrics
                    .replication
                    .as_ref()
                    .and_then(|matched| matched.get(id)?.as_ref())
                    .map(|log_id| log_id.index()),
                last_contact: metrics
                    .heartbeat
                    .as_ref()
                    .and_then(|heard| heard.get(id)?.as_ref())
                    .map(|heard| self.clock().age_of(**heard)),
            })
            .collect();
        let target = membership.get_joint_config().last().cloned().unwrap_or_default();
        let is_settled = membership.get_joint_config().len() == 1
            && metrics.membership_config.log_id() == metrics.committed_membership_config.log_id();
        (Members { members, voters: target, is_settled }, basis)
    }

    /// Returns the voters, confirmed by a quorum. [`Group::members`] may be stale, because a leader can be deposed
    /// without knowing it.
    ///
    /// First a quorum confirms this member's leadership, in a round that begins after the call. The first entry of its
    /// own term must also be committed, so that no entry of an older leader can still take effect. Then the member
    /// reads the membership from its log. Returns `None` if it no longer leads, or a change is in progress.
    ///
    /// # Errors
    /// [`Error::NoLeader`] if this member does not lead, [`Error::NoQuorum`] if no quorum confirms it by the deadline,
    /// and [`Error::Stopped`].
    pub async fn confirmed_voters(&self, deadline: Instant) -> Result<Option<BTreeSet<MemberId>>, Error> {
        let raft = self.raft();
        let confirmed = async {
            let confirmed = raft.get_read_linearizer(ReadPolicy::ReadIndex).await.map_err(|error| match error {
                RaftError::APIError(LinearizableReadError::ForwardToLeader(_)) => Error::NoLeader,
                RaftError::APIError(LinearizableReadError::QuorumNotEnough(_)) => Error::NoQuorum,
                RaftError::Fatal(_) => Error::Stopped,
            })?;
            let own_entry = Some(*confirmed.read_log_id().log_id());
            let wait = raft.wait(None);
            let applied = wait.metrics(|metrics| metrics.last_applied >= own_entry, "its term's first entry");
            applied.await.map(drop).map_err(|_| Error::Stopped)
        };
        timeout_at(deadline, confirmed).await.unwrap_or(Err(Error::NoQuorum))?;
        // Ask openraft's core instead of the metrics, so that the result reflects every change requested earlier.
        let voters = raft.with_raft_state(|state| {
            let (effective, committed) = (state.membership_state.effective(), state.membership_state.committed());
            let is_settled =
                effective.log_id() == committed.log_id() && effective.membership().get_joint_config().len() == 1;
            (state.server_state.is_leader() && is_settled).then(|| effective.membership().voter_ids().collect())
        });
        voters.await.map_err(|_| Error::Stopped)
    }
}
