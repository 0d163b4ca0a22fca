//! The node lease. It decides which nodes may serve clients, and when a change of API keys or limits is in force on all
//! of them.
//!
//! Every node checks API keys and limits against its own copy of the `values` state. Once the deletion of a key is
//! acknowledged, no node may accept that key. These rules guarantee it:
//!
//! 1. A node serves only while it holds a lease from the leader of `values`. The lease lasts `NODE_LEASE`, counted from
//!    the moment at which the node *sent* its request.
//! 2. The leader grants leases only to members, and only after confirming that it is still the leader. The process must
//!    also have applied the log up to the *floor*, an index that covers every acknowledged change. A new leader sets
//!    the floor to its own applied index, which includes everything that its predecessors acknowledged.
//! 3. A change is acknowledged only after a *barrier*, which raises the floor to the leader's applied index. The
//!    barrier passes when every process with a lease has applied that index, or its lease has expired by the leader's
//!    clock. The leader counts from the grant, which is later than the node's request, and adds a margin.
//! 4. A new leader does not know its predecessors' grants. It passes no barrier until every member has asked it for a
//!    lease, or one lease period plus the margin has elapsed since it became the leader.
//! 5. An applied index is valid only for the process that reported it. A restarted process has applied less than its
//!    predecessor until it has replayed its log. So each process has a random id, and grants are tracked by that id.
//! 6. Only members hold leases. So a node leaves the membership only after all its leases have expired, and the leader
//!    must establish that in the term in which it proposes the change. It stops granting leases to the node, waits for
//!    the last grant to expire, and proposes the change in the same term or not at all (`members/change.rs`).
//! 7. A process whose state has diverged is never granted a lease again by the node that detected it, and is told to
//!    shut down. A process that has given up its lease accepts no new one.
//!
//! # Why it holds
//!
//! Once a leader has confirmed its leadership, no earlier leader can confirm its own. So every lease of an earlier term
//! was requested before the new leader's first confirmation, and expires within one lease period plus the margin. This
//! bounds the waits of rules 4 and 6.
//!
//! Rule 4 may stop waiting sooner, once every member has asked. A node has one request open at a time and discards late
//! replies. So a process requested all its older leases before it asked this leader, and the applied index that it
//! reports now is valid for those leases too. An older process of the same node cannot be serving, because it held the
//! data directory's lock until it exited. The leader still waits for that process's last grant, so that no rule depends
//! on the lock. After a crash this delays a barrier by one lease period.
//!
//! A request of a dead process may arrive late, and its node then counts as having asked. But the index that it reports
//! is lower than any barrier of this term requires. So the barrier waits until the leases of all earlier terms have
//! expired.
//!
//! A change that removes a node is appended by a leader that has waited for the node's leases. If a later leader has
//! that change in its log, the node is not a member for it. If not, the change can never be committed once the later
//! leader has confirmed its leadership, because that leader's own first entry is committed by then. A later leader may
//! find only the first half of the change: a joint configuration, in which the node is still a member. It then waits in
//! its own term before it proposes the second half.
//!
//! # Modules
//!
//! - `granted` has the leader's rules and [`held`] the node's. Both take the time as a parameter. `lease/model.rs` runs
//!   them under random schedules, and shows that omitting any rule breaks the guarantee.
//! - `leadership` confirms that this node is the leader, and `barrier` waits for a barrier to pass.
//! - The crate's `renewal` module sends and answers the lease requests.

pub(crate) mod barrier;
pub(crate) mod granted;
pub mod held;
pub(crate) mod leadership;
#[cfg(test)]
mod model;
#[cfg(test)]
mod tests;

use state::ids::NodeId;

/// Identifies one process of a node. A restarted node has a new process id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct NodeProcess {
    /// The node.
    pub(crate) node: NodeId,
    /// Drawn at random when the process started.
    pub(crate) id: u64,
}
