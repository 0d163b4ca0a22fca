//! The leader's table of granted leases, and its rules for granting them. `lease.rs` explains why they are safe.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use peer::message::Condemned;
use state::ids::NodeId;

use super::NodeProcess;
use crate::timing::{NODE_LEASE, NODE_LEASE_MARGIN};

/// The leases granted in the current term, and the processes and nodes that are barred from getting one.
#[derive(Debug, Default)]
pub(crate) struct GrantedLeases {
    pub(super) term: u64,
    leads_since: Duration,
    floor: u64,
    /// The members' processes that have asked for a lease in this term, whether or not it was granted. At least one
    /// entry per node is kept, to record that the node has asked.
    pub(super) grants: BTreeMap<NodeProcess, Grant>,
    /// Nodes that get no lease because they are being removed, with the number of removals in progress. Kept across
    /// terms.
    leaving: BTreeMap<NodeId, u32>,
    /// Processes that must shut down, with the reason. Entries are never removed.
    condemned: BTreeMap<NodeProcess, Condemned>,
    /// Processes whose state differs from another's while no majority has decided which is correct.
    doubted: BTreeSet<NodeProcess>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Grant {
    ends_at: Duration,
    applied: u64,
}

/// The leader's decision on a renewal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RenewalOutcome {
    /// Whether the lease is granted.
    pub(crate) granted: bool,
    /// The applied index that a process needs to get a lease.
    pub(crate) floor: u64,
}

/// The progress of a barrier.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Barrier {
    /// The barrier has passed.
    Passed,
    /// The leader is new, and leases of earlier terms may be valid until this time.
    TooEarly(Duration),
    /// These processes have not applied the change. Each is listed with the time at which its lease expires.
    Waits(Vec<(NodeProcess, Duration)>),
}

/// Whether nodes may leave the membership.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Leave {
    /// Yes: all their leases have expired.
    Now,
    /// Not before this time.
    At(Duration),
    /// Unknown, because the lease table belongs to a different term.
    OtherTerm,
}

impl GrantedLeases {
    /// Resets the grants if `term` is new. `applied` is the leader's applied index after it confirmed its leadership.
    /// Returns false if `term` is already over, which happens when a confirmation arrives late.
    pub(crate) fn enter(&mut self, term: u64, applied: u64, now: Duration) -> bool {
        if term > self.term {
            (self.term, self.leads_since, self.floor) = (term, now, applied);
            self.grants.clear();
        }
        term == self.term
    }

    /// Grants or refuses a lease to a process that has applied the log up to `applied`. The caller must have confirmed
    /// its leadership after receiving the request.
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
            // Forget the node's earlier processes once their leases have expired.
            self.grants.retain(|other, grant| other.node != process.node || *other == process || now < grant.ends_at);
        }
        RenewalOutcome { granted, floor: self.floor }
    }

    /// From now on, refuses leases to processes that have not applied the log up to `index`.
    pub(crate) fn raise_floor(&mut self, index: u64) {
        self.floor = self.floor.max(index);
    }

    /// Records that the process has applied the log up to `index`.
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

    /// Refuses leases to the node until each call has been matched by a call of [`GrantedLeases::end_departure`].
    pub(crate) fn begin_departure(&mut self, node: NodeId) {
        *self.leaving.entry(node).or_default() += 1;
    }

    /// Ends one removal attempt, whether it succeeded or not.
    pub(crate) fn end_departure(&mut self, node: NodeId) {
        let Some(attempts) = self.leaving.get_mut(&node) else { return };
        *attempts -= 1;
        if *attempts == 0 {
            self.leaving.remove(&node);
        }
    }

    /// Whether a change proposed in `term` may remove these nodes. [`Self::begin_departure`] must have been called for
    /// each.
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

    /// Records that the process must shut down. This node never grants it a lease again, in any term.
    pub(crate) fn condemn(&mut self, process: NodeProcess, why: Condemned) {
        self.condemned.insert(process, why);
    }

    /// Why the process must shut down, if it must.
    pub(crate) fn condemned(&self, process: NodeProcess) -> Option<Condemned> {
        self.condemned.get(&process).cloned()
    }

    /// Suspends leases for a process whose state may have diverged, until [`Self::trust`] is called. Returns true if
    /// the process was not in doubt before.
    pub(crate) fn doubt(&mut self, process: NodeProcess) -> bool {
        self.doubted.insert(process)
    }

    /// Ends the doubt about a process, because a majority has the same state.
    pub(crate) fn trust(&mut self, process: NodeProcess) {
        self.doubted.remove(&process);
    }

    /// Whether the process is in doubt.
    pub(crate) fn is_doubted(&self, process: NodeProcess) -> bool {
        self.doubted.contains(&process)
    }

    /// The time by which every lease of an earlier term has expired.
    fn settled_at(&self) -> Duration {
        self.leads_since + NODE_LEASE + NODE_LEASE_MARGIN
    }

    fn grants_of(&self, node: NodeId) -> impl Iterator<Item = &Grant> {
        let of_node = NodeProcess { node, id: 0 }..=NodeProcess { node, id: u64::MAX };
        self.grants.range(of_node).map(|(_, grant)| grant)
    }
}
