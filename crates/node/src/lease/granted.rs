//! The rules by which a leader grants leases, and the leases that it has granted. `lease.rs` has the argument.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use peer::message::Condemned;
use state::ids::NodeId;

use super::NodeProcess;
use crate::timing::{NODE_LEASE, NODE_LEASE_MARGIN};

/// The leases that one leader has granted in one term, and what it knows of processes beyond that.
#[derive(Debug, Default)]
pub(crate) struct GrantedLeases {
    pub(super) term: u64,
    leads_since: Duration,
    floor: u64,
    /// Every process that has asked in this term. At least one of each node stays, as the sign that the node has asked.
    pub(super) grants: BTreeMap<NodeProcess, Grant>,
    /// Nodes that are granted nothing since they are being removed, with the number of attempts under way. Outlasts the
    /// term.
    leaving: BTreeMap<NodeId, u32>,
    /// Processes that must end, and why. For good.
    condemned: BTreeMap<NodeProcess, Condemned>,
    /// Processes of which two differ, and it is not known who is right.
    doubted: BTreeSet<NodeProcess>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Grant {
    ends_at: Duration,
    applied: u64,
}

/// What became of a renewal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RenewalOutcome {
    /// Whether the lease is granted.
    pub(crate) granted: bool,
    /// What a process must have applied for that.
    pub(crate) floor: u64,
}

/// Whom a barrier waits for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Barrier {
    /// Nobody: it has passed.
    Passed,
    /// A new leader, for old leases to end: until this moment at the latest.
    TooEarly(Duration),
    /// These processes, each until this moment at the latest.
    Waits(Vec<(NodeProcess, Duration)>),
}

/// Whether nodes may leave the membership.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Leave {
    /// Now: no lease of theirs can run.
    Now,
    /// Not before this moment.
    At(Duration),
    /// That is not known of this term.
    OtherTerm,
}

impl GrantedLeases {
    /// Begins anew when `term` is a later one. `applied` is what the leader had applied after it was confirmed. Answers
    /// false when the term is over: a confirmation that took too long counts for nothing.
    pub(crate) fn enter(&mut self, term: u64, applied: u64, now: Duration) -> bool {
        if term > self.term {
            (self.term, self.leads_since, self.floor) = (term, now, applied);
            self.grants.clear();
        }
        term == self.term
    }

    /// Grants or refuses a lease to a process that has applied up to `applied`. The leader has confirmed its leadership
    /// since it was asked.
    pub(crate) fn renew(
        &mut self,
        process: NodeProcess,
        applied: u64,
        is_member: bool,
        now: Duration,
    ) -> RenewalOutcome {
        let granted = is_member
            && applied >= self.floor
            && !self.leaving.contains_key(&process.node)
            && !self.condemned.contains_key(&process)
            && !self.doubted.contains(&process);
        if is_member {
            let old_leases_end_at = self.settled_at();
            let grant = self.grants.entry(process).or_insert(Grant { ends_at: old_leases_end_at, applied });
            grant.applied = grant.applied.max(applied);
            if granted {
                grant.ends_at = grant.ends_at.max(now + NODE_LEASE + NODE_LEASE_MARGIN);
            }
            // Former processes of the node, once nothing of theirs can run.
            self.grants.retain(|other, grant| other.node != process.node || *other == process || now < grant.ends_at);
        }
        RenewalOutcome { granted, floor: self.floor }
    }

    /// A change up to `index` waits to be in force. From here on no process that has applied less is granted a lease.
    pub(crate) fn raise_floor(&mut self, index: u64) {
        self.floor = self.floor.max(index);
    }

    /// The process has said that it has applied up to `index`.
    pub(crate) fn applied(&mut self, process: NodeProcess, index: u64) {
        if let Some(grant) = self.grants.get_mut(&process) {
            grant.applied = grant.applied.max(index);
        }
    }

    /// Whether everything up to `index` is in force on every node that may serve.
    pub(crate) fn barrier(&self, index: u64, members: &BTreeSet<NodeId>, now: Duration) -> Barrier {
        let settled_at = self.settled_at();
        if now < settled_at && !members.iter().all(|member| self.grants_of(*member).next().is_some()) {
            return Barrier::TooEarly(settled_at);
        }
        let behind = self.grants.iter().filter(|(_, grant)| grant.applied < index && now < grant.ends_at);
        let behind: Vec<(NodeProcess, Duration)> = behind.map(|(process, grant)| (*process, grant.ends_at)).collect();
        if behind.is_empty() { Barrier::Passed } else { Barrier::Waits(behind) }
    }

    /// From here on the node is granted nothing, until [`GrantedLeases::end_departure`] has been called as often.
    pub(crate) fn begin_departure(&mut self, node: NodeId) {
        *self.leaving.entry(node).or_default() += 1;
    }

    /// The node has left, or its removal has not come about.
    pub(crate) fn end_departure(&mut self, node: NodeId) {
        let Some(attempts) = self.leaving.get_mut(&node) else { return };
        *attempts -= 1;
        if *attempts == 0 {
            self.leaving.remove(&node);
        }
    }

    /// Whether these nodes, whose departure has begun, may leave by a change that is proposed in `term`.
    pub(crate) fn may_leave(&self, term: u64, nodes: &BTreeSet<NodeId>, now: Duration) -> Leave {
        if term != self.term {
            return Leave::OtherTerm;
        }
        let ends_at = |node: &NodeId| {
            let of_this_term = self.grants_of(*node).map(|grant| grant.ends_at).max();
            of_this_term.unwrap_or_default().max(self.settled_at())
        };
        match nodes.iter().map(ends_at).max() {
            Some(at) if now < at => Leave::At(at),
            Some(_) | None => Leave::Now,
        }
    }

    /// The process must end: it is granted nothing any more.
    pub(crate) fn condemn(&mut self, process: NodeProcess, why: Condemned) {
        self.condemned.insert(process, why);
    }

    /// Why the process is condemned, if it is.
    pub(crate) fn condemned(&self, process: NodeProcess) -> Option<Condemned> {
        self.condemned.get(&process).cloned()
    }

    /// The process's state differs from another's, and it is not known whose is right. It is granted nothing until that
    /// is known. True when it was not in doubt before.
    pub(crate) fn doubt(&mut self, process: NodeProcess) -> bool {
        self.doubted.insert(process)
    }

    /// The process's state is a majority's.
    pub(crate) fn trust(&mut self, process: NodeProcess) {
        self.doubted.remove(&process);
    }

    /// Whether the process is in doubt.
    pub(crate) fn is_doubted(&self, process: NodeProcess) -> bool {
        self.doubted.contains(&process)
    }

    /// When every lease of an earlier term has ended.
    fn settled_at(&self) -> Duration {
        self.leads_since + NODE_LEASE + NODE_LEASE_MARGIN
    }

    fn grants_of(&self, node: NodeId) -> impl Iterator<Item = &Grant> {
        let of_node = NodeProcess { node, id: 0 }..=NodeProcess { node, id: u64::MAX };
        self.grants.range(of_node).map(|(_, grant)| grant)
    }
}
