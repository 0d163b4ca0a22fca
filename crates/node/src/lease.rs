//! The node lease: which nodes may serve, and when a change of API keys or limits is in force everywhere.
//!
//! Every node checks API keys and limits against its own copy of the `values` state. When the deletion of a key is
//! acknowledged, the key must be dead on every node. These rules see to it:
//!
//! 1. A node serves only under a lease from the leader of `values`. The lease lasts [`NODE_LEASE`], counted from the
//!    moment at which the node *asked* for it.
//! 2. The leader grants a lease only to members, and only after it has confirmed that it still leads. The process must
//!    also have applied the *floor*, which covers every change that was ever acknowledged. A new leader starts the
//!    floor at what it has applied when it begins, which holds all that its predecessors acknowledged.
//! 3. A change is acknowledged behind a *barrier*. The floor rises to the leader's applied index. The barrier passes
//!    when every process that holds a lease has applied that much, or its lease has expired by the leader's clock. The
//!    leader counts from the grant, which is later than the node's count, and adds a margin.
//! 4. A new leader knows no grants but its own. It passes no barrier before a process of every member has asked it for
//!    a lease, or one lease and the margin have passed since it began.
//! 5. What is known of a process counts for that process alone. One that dies and comes back has applied less than its
//!    predecessor, until it has applied its log again. So processes have random ids, and grants are kept by them.
//! 6. Only members hold leases. So a node leaves the membership only when none of its leases can still run, and the
//!    leader must know that in the very term in which it proposes the change. It grants the node nothing while the node
//!    leaves, waits for the last grant to expire, and proposes the change in the same term or not at all
//!    (`members/change.rs`).
//! 7. A process whose state was seen to differ is granted nothing again. A process that has given up its lease takes no
//!    other.
//!
//! # Why it holds
//!
//! Once a leader has confirmed its leadership, none of its predecessors can confirm theirs any more. So every lease of
//! an earlier term was asked for before a leader's first confirmation, and has ended one lease and the margin after it.
//! That bounds the waits of rules 4 and 6.
//!
//! Rule 4 may end its wait sooner, once every member has asked. A node asks one question at a time and drops an answer
//! that comes late. So the leases that a process has from earlier leaders were asked for before it asked this one. It
//! also reports what it has applied, so its older leases are as good as what it says. An older process of the same node
//! no longer serves, since it held the data directory's lock for as long as it lived. The leader waits for that
//! process's last grant all the same, so that no rule needs the lock. This costs a barrier one lease after a crash.
//!
//! A dead process's report may arrive late, and makes its node count as having asked. But what it reports was applied
//! before it was sent, which is less than any barrier of this term needs. So the barrier waits until the leases of all
//! earlier terms have ended.
//!
//! A change by which a node leaves is appended, in some term, by a leader that has waited. If it is in the log of a
//! later leader, the node is no member for that leader. If it is not, it is never committed once that later leader has
//! confirmed itself, since that leader's own first entry is. A later leader may find only the first half of the change:
//! a joint configuration, in which the node is still a member. It waits in its own term before it makes the second
//! half.
//!
//! # Where it is
//!
//! - [`granted`] has the leader's rules and [`held`] the node's. Both take the time as a parameter. `lease/model.rs`
//!   runs them under random schedules, and each rule that is left out breaks it.
//! - [`leader`] answers renewals and barriers, [`holder`] renews this node's lease, and [`leadership`] confirms that
//!   this node leads.
//!
//! [`NODE_LEASE`]: super::timing::NODE_LEASE

pub(crate) mod barrier;
pub(crate) mod granted;
pub mod held;
pub(crate) mod leadership;
#[cfg(test)]
mod model;
#[cfg(test)]
mod tests;

use state::ids::NodeId;

/// One process of a node: a node that starts again is another one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct NodeProcess {
    /// The node.
    pub node: NodeId,
    /// Drawn at random when the process started.
    pub id: u64,
}
