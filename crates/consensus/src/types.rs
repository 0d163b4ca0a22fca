//! The types that openraft is built with here.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::Arc,
};

use openraft::{EntryPayload, impls::leader_id_std};
use serde::{Deserialize, Serialize};
use state::{
    command::Batch,
    ids::{NodeId, Position},
    outcome::Outcome,
};

mod member_change;

pub use member_change::MemberChange;

openraft::declare_raft_types!(
    /// openraft's type parameters for both groups. A term has one leader, as in the Raft paper. The rule for a transfer's votes
    /// relies on that (`membership/transfer.rs`).
    pub TypeConfig:
        D = Proposal,
        R = Reply,
        NodeId = MemberId,
        Node = Peer,
        LeaderId = leader_id_std::LeaderId<u64, MemberId>,
        MembershipEdit = MemberChange,
        Responder<T> = Callback<T>,
);

/// Delivers a proposal's result. It is called once, or dropped if the group stops first.
pub struct Callback<T>(Box<dyn FnOnce(T) + Send>);

impl<T> Callback<T> {
    /// A responder that hands the result to `call`, on the state machine's task: it must be quick.
    pub fn new(call: impl FnOnce(T) + Send + 'static) -> Self {
        Self(Box::new(call))
    }
}

impl<T: Send + 'static> openraft::raft::responder::Responder<TypeConfig, T> for Callback<T> {
    fn on_complete(self, result: T) {
        (self.0)(result);
    }
}

/// Identifies a member of a Raft group. In the `values` group the incarnation is 0. In the `cache` group, a node takes
/// a new one at every process start and whenever it drops a generation, so that a member that has lost its vote never
/// returns under the same id.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct MemberId {
    /// The node.
    pub node: NodeId,
    /// The process's incarnation.
    pub incarnation: u64,
}

impl From<u64> for MemberId {
    fn from(node: u64) -> Self {
        Self { node: NodeId(node), incarnation: 0 }
    }
}

impl fmt::Display for MemberId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.node, self.incarnation)
    }
}

/// A member's address.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Peer {
    /// The member's peer listener, as `host:port`. It is empty for a single node, which has no listener.
    pub address: String,
}

impl fmt::Display for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.address)
    }
}

/// The commands of one normal log entry. The log, the state machine and every replication stream share them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Proposal(pub Arc<Batch>);

impl fmt::Display for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} commands", self.0.commands.len())
    }
}

/// The result of applying one entry: one outcome for each command, in order. Blank and membership entries have none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reply(pub Vec<Outcome>);

impl fmt::Display for Reply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} outcomes", self.0.len())
    }
}

/// An entry of the log.
pub type Entry = openraft::alias::EntryOf<TypeConfig>;
/// The id of an entry.
pub type LogId = openraft::alias::LogIdOf<TypeConfig>;
/// A vote.
pub type Vote = openraft::alias::VoteOf<TypeConfig>;
/// A membership with the id of the entry that set it.
pub type StoredMembership = openraft::alias::StoredMembershipOf<TypeConfig>;
/// A membership.
pub type Membership = openraft::Membership<MemberId, Peer>;
/// A snapshot's last entry and membership.
pub type SnapshotMeta = openraft::alias::SnapshotMetaOf<TypeConfig>;
/// The leader's part of an entry's id: its term.
pub type CommittedLeaderId = openraft::alias::CommittedLeaderIdOf<TypeConfig>;

/// The commands of an entry that has any.
pub(crate) fn batch(entry: &Entry) -> Option<&Batch> {
    let EntryPayload::Normal(proposal) = &entry.payload else { return None };
    Some(&proposal.0)
}

/// openraft's id of an entry as a position in the log. Its leader id is only the term.
pub(crate) fn position(log_id: &LogId) -> Position {
    Position { term: log_id.leader_id.term, index: log_id.index }
}

/// The reverse of [`position`].
pub(crate) fn log_id(position: Position) -> LogId {
    LogId::new(CommittedLeaderId::new(position.term), position.index)
}

/// Builds a decoded membership. Returns `None` for an empty set of voters, or a voter without an address.
pub(crate) fn membership(voters: Vec<BTreeSet<MemberId>>, peers: BTreeMap<MemberId, Peer>) -> Option<Membership> {
    Membership::new(voters, peers).ok().filter(|it| !it.get_joint_config().iter().any(BTreeSet::is_empty))
}

/// Whether `members` include a majority of the voters, in both sets of a joint configuration.
pub(crate) fn is_quorum(membership: &Membership, members: &BTreeSet<MemberId>) -> bool {
    membership.get_joint_config().iter().all(|voters| 2 * voters.intersection(members).count() > voters.len())
}
