//! The registry of the cache group, stored in the `values` group. It records the running generation, its node set, and
//! which process of each node belongs to it. The rule numbers refer to "The volatile group" in `ARCHITECTURE.md`.
//!
//! # Why no quorum of a generation outlives its reset
//!
//! A node counts as out only after its member has stopped (rule 1). A stopped member never returns (rule 2), and no
//! member takes part before its process has joined (rule 3). The voters and the node set differ by at most one node
//! (rule 5). So when a majority of the set is out, the generation has no quorum left.
//!
//! The old leader may still serve reads under its lease. Its last quorum acknowledged it before the reset, and the next
//! leader starts waiting after the reset (rule 4). So the old lease expires before the next leader serves anything. A
//! process that is paused between checking its lease and replying replies late, but to a request that began while the
//! lease was valid.
//!
//! So losing a minority loses nothing, and losing a majority loses the cache visibly, under a new generation.
//!
//! # Why voters and node set stay close
//!
//! The leader's report in rule 5 is true whenever it is committed, even late, and even if that leader was replaced
//! meanwhile:
//!
//! - A quorum confirmed that leader after the change was in the registry. Any later leader reads the registry later,
//!   sees the change, and keeps the voters equal to the node set until the next change.
//! - The next change has another number, so a stale report is refused.
//! - The first entry of the confirmed leader's own term is committed, so no membership of an older leader can return.
//!
//! Waiting for a fixed time instead would not be safe. A leader that was replaced without knowing it still sees the
//! former voters, and could report a removal as settled that its successor has not carried out yet.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::{
    command::Registry,
    ids::NodeId,
    outcome::{Done, Rejection},
};

/// A node's status in the registry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Standing {
    /// The node is in the node set but has never registered. It counts towards the set's size, but not as out.
    Unregistered,
    /// The node has registered and is not a member of the running generation. Its former member has stopped.
    Out {
        /// The process's incarnation.
        incarnation: u64,
    },
    /// A member of the generation.
    In {
        /// The generation.
        generation: u64,
        /// The process's incarnation.
        incarnation: u64,
    },
}

impl Standing {
    /// Returns the node's latest incarnation, or `None` if it never registered.
    pub fn incarnation(self) -> Option<u64> {
        match self {
            Self::Unregistered => None,
            Self::Out { incarnation } | Self::In { incarnation, .. } => Some(incarnation),
        }
    }
}

/// A change of the node set that is under way.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum NodeChange {
    /// The node was added to the set.
    Added(NodeId),
    /// The node left the set.
    Removed(NodeId),
}

/// The whole registry: one row.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RegistryState {
    /// The running generation; 0 before the first.
    pub generation: u64,
    /// The last incarnation assigned. Incarnations are unique across all nodes.
    pub last_incarnation: u64,
    /// The node set, with each node's status.
    pub nodes: BTreeMap<NodeId, Standing>,
    /// The initial voters of the running generation, with their incarnations. Each of them initializes its Raft group
    /// with this list.
    pub first_voters: Vec<(NodeId, u64)>,
    /// Whether a member of an older generation may have been alive when the running one began. If so, the new leader
    /// serves nothing until one Raft lease and a margin have passed.
    pub former_may_serve: bool,
    /// The number of changes to the node set so far. A report that a change is settled identifies the change by this
    /// number.
    pub change: u64,
    /// The change to the node set that the voters of the running generation do not reflect yet. The next change must
    /// wait for it.
    pub unsettled: Option<NodeChange>,
    /// Nodes that were removed permanently. They can never be added again.
    pub removed: BTreeSet<NodeId>,
}

impl RegistryState {
    /// Applies one change. This function holds all the rules, and is pure so that the model checker runs the production
    /// code.
    ///
    /// # Errors
    /// A rejection if the change conflicts with the current registry, which is then unchanged.
    pub fn apply(&mut self, change: &Registry) -> Result<Done, Rejection> {
        match *change {
            Registry::Register { node, previous, nonce } => self.register(node, previous, nonce),
            Registry::Reset { generation } => self.reset(generation),
            Registry::Join { node, incarnation, generation } => self.join(node, incarnation, generation),
            Registry::AddNode(node) => self.add_node(node),
            Registry::RemoveNode(node) => self.remove_node(node),
            Registry::Settle { generation, change } => self.settle(generation, change),
        }
    }

    /// Returns the registry for a new cluster that starts from this cluster's data, with `node` as its only member.
    /// Generation and incarnation numbers continue, so a client that knows the old generation sees that the Cache was
    /// lost.
    pub fn successor(&self, node: NodeId) -> Self {
        let Self { generation, last_incarnation, .. } = *self;
        Self { generation, last_incarnation, nodes: [(node, Standing::Unregistered)].into(), ..Self::default() }
    }

    /// Whether a majority of the node set is out, so that the running generation can acknowledge no more writes.
    pub fn is_lost(&self) -> bool {
        2 * self.count_out() > self.nodes.len()
    }

    /// Rule 1. The first node to register creates the node set. Any other node must already be in the set, because
    /// nodes that added themselves could outvote a live quorum (rule 5).
    fn register(&mut self, node: NodeId, previous: Option<u64>, nonce: u64) -> Result<Done, Rejection> {
        let held = match self.nodes.get(&node) {
            Some(standing) => standing.incarnation(),
            None if self.nodes.is_empty() && self.generation == 0 => None,
            None => return Err(Rejection::RegistryConflict),
        };
        if held != previous {
            return Err(Rejection::RegistryConflict);
        }
        self.last_incarnation += 1;
        let incarnation = self.last_incarnation;
        self.nodes.insert(node, Standing::Out { incarnation });
        Ok(Done::Registered { node, incarnation, nonce })
    }

    /// Rule 3. After joining, the node's member may become a voter, so the node no longer counts as out.
    fn join(&mut self, node: NodeId, incarnation: u64, generation: u64) -> Result<Done, Rejection> {
        if generation != self.generation || self.nodes.get(&node) != Some(&Standing::Out { incarnation }) {
            return Err(Rejection::RegistryConflict);
        }
        self.nodes.insert(node, Standing::In { generation, incarnation });
        Ok(Done::RegistryChanged)
    }

    /// Rule 4. A generation is known to acknowledge no more writes only when a majority of the node set is out.
    ///
    /// Its leader may still serve reads under its lease, unless no member is left at all. That requires that every node
    /// of the set is out and that no node outside the set is a voter. It must also have held at every earlier reset,
    /// because a node outside the set was never told that its generation ended.
    ///
    /// The registered nodes become the new generation's node set and its initial voters, so the set is settled. A node
    /// that had not registered yet must be added again.
    fn reset(&mut self, generation: u64) -> Result<Done, Rejection> {
        if generation != self.generation + 1 || !self.is_lost() {
            return Err(Rejection::RegistryConflict);
        }
        let registered = self.nodes.iter().filter_map(|(node, standing)| Some((*node, standing.incarnation()?)));
        let voters: Vec<(NodeId, u64)> = registered.collect();
        self.former_may_serve |= self.unsettled.is_some() || self.count_out() < self.nodes.len();
        self.generation = generation;
        self.nodes = voters
            .iter()
            .map(|(node, incarnation)| (*node, Standing::In { generation, incarnation: *incarnation }))
            .collect();
        self.unsettled = None;
        self.first_voters.clone_from(&voters);
        Ok(Done::GenerationBegun { generation, voters })
    }

    /// Rule 5: one node at a time.
    fn add_node(&mut self, node: NodeId) -> Result<Done, Rejection> {
        if self.removed.contains(&node) || self.nodes.contains_key(&node) {
            return Err(Rejection::RegistryConflict);
        }
        self.change_nodes(NodeChange::Added(node))?;
        self.nodes.insert(node, Standing::Unregistered);
        Ok(Done::RegistryChanged)
    }

    /// Rule 5. A newly added node may be removed before its addition is settled, in case it is dead and never becomes a
    /// voter. The set then equals the voters again, or differs from them by only that node.
    fn remove_node(&mut self, node: NodeId) -> Result<Done, Rejection> {
        if self.nodes.len() < 2 || !self.nodes.contains_key(&node) {
            return Err(Rejection::RegistryConflict);
        }
        if self.unsettled == Some(NodeChange::Added(node)) {
            self.unsettled = None;
        }
        self.change_nodes(NodeChange::Removed(node))?;
        self.nodes.remove(&node);
        self.removed.insert(node);
        Ok(Done::RegistryChanged)
    }

    fn change_nodes(&mut self, change: NodeChange) -> Result<(), Rejection> {
        // Only one change may be unsettled. Before the first generation there are no voters, so changes settle
        // immediately.
        if self.unsettled.is_some() {
            return Err(Rejection::NotReady);
        }
        self.change += 1;
        self.unsettled = (self.generation > 0).then_some(change);
        Ok(())
    }

    fn settle(&mut self, generation: u64, change: u64) -> Result<Done, Rejection> {
        if generation != self.generation || change != self.change || self.unsettled.is_none() {
            return Err(Rejection::RegistryConflict);
        }
        self.unsettled = None;
        Ok(Done::RegistryChanged)
    }

    fn count_out(&self) -> usize {
        self.nodes.values().filter(|standing| matches!(standing, Standing::Out { .. })).count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn state(standings: &[Standing]) -> RegistryState {
        let nodes = standings.iter().enumerate().map(|(node, standing)| (NodeId(node as u64), *standing)).collect();
        RegistryState { generation: 4, last_incarnation: 9, nodes, ..RegistryState::default() }
    }

    const OUT: Standing = Standing::Out { incarnation: 8 };
    const IN: Standing = Standing::In { generation: 4, incarnation: 7 };

    #[test]
    fn a_generation_ends_only_when_a_majority_is_out() {
        for (standings, ends) in [
            (vec![OUT, IN, IN], false),
            (vec![OUT, OUT, IN], true),
            (vec![OUT, IN], false),
            (vec![OUT, OUT, IN, IN], false),
            (vec![OUT, Standing::Unregistered, Standing::Unregistered], false),
            (vec![OUT, OUT, Standing::Unregistered], true),
        ] {
            assert_eq!(state(&standings).reset(5).is_ok(), ends, "{standings:?}");
        }
    }

    #[test]
    fn the_registered_nodes_are_the_next_generations_voters() {
        let mut state = state(&[OUT, IN, OUT, Standing::Unregistered, OUT]);
        let voters = vec![(NodeId(0), 8), (NodeId(1), 7), (NodeId(2), 8), (NodeId(4), 8)];
        let nodes =
            voters.iter().map(|(node, incarnation)| (*node, Standing::In { generation: 5, incarnation: *incarnation }));
        let nodes = nodes.collect();
        assert_eq!(state.reset(5), Ok(Done::GenerationBegun { generation: 5, voters: voters.clone() }));
        let expected = RegistryState {
            generation: 5,
            last_incarnation: 9,
            nodes,
            first_voters: voters,
            former_may_serve: true,
            ..RegistryState::default()
        };
        assert_eq!(state, expected);
    }

    #[test]
    fn the_former_generation_is_known_to_be_gone_only_when_every_node_is_out_and_the_set_is_settled() {
        let mut gone = state(&[OUT, OUT, OUT]);
        assert!(gone.reset(5).is_ok() && !gone.former_may_serve);
        let mut one_left = state(&[OUT, OUT, IN]);
        assert!(one_left.reset(5).is_ok() && one_left.former_may_serve);
        let mut unsettled = state(&[OUT, OUT, OUT]);
        unsettled.unsettled = Some(NodeChange::Removed(NodeId(9)));
        assert!(unsettled.reset(5).is_ok() && unsettled.former_may_serve && unsettled.unsettled.is_none());
        // The removed node may still lead generation 4, however many generations begin meanwhile.
        for node in [0, 1, 2] {
            assert!(unsettled.register(NodeId(node), Some(8), 1).is_ok());
        }
        assert!(unsettled.reset(6).is_ok() && unsettled.former_may_serve);
    }

    #[test]
    fn a_successor_begins_the_next_generation_with_its_one_node() {
        let mut former = state(&[OUT, IN, IN]);
        former.removed.insert(NodeId(7));
        let mut successor = former.successor(NodeId(7));
        assert_eq!(successor.register(NodeId(0), Some(8), 1), Err(Rejection::RegistryConflict));
        assert!(!successor.is_lost());
        let registered = Done::Registered { node: NodeId(7), incarnation: 10, nonce: 1 };
        assert_eq!(successor.register(NodeId(7), None, 1), Ok(registered));
        let begun = Done::GenerationBegun { generation: 5, voters: vec![(NodeId(7), 10)] };
        assert_eq!(successor.reset(5), Ok(begun));
        assert!(!successor.former_may_serve);
    }

    #[test]
    fn a_node_of_the_set_registers_by_its_own_incarnation() {
        let mut state = state(&[OUT, IN, Standing::Unregistered]);
        assert_eq!(state.register(NodeId(2), Some(9), 1), Err(Rejection::RegistryConflict));
        let registered = |node, incarnation| Ok(Done::Registered { node: NodeId(node), incarnation, nonce: 1 });
        assert_eq!(state.register(NodeId(2), None, 1), registered(2, 10));
        assert_eq!(state.register(NodeId(1), Some(7), 1), registered(1, 11));
        assert_eq!(state.nodes[&NodeId(1)], Standing::Out { incarnation: 11 });
        assert_eq!(state.register(NodeId(3), None, 1), Err(Rejection::RegistryConflict));
    }

    #[test]
    fn a_process_joins_as_what_it_registered() {
        let mut state = state(&[OUT, IN, IN]);
        for (incarnation, generation) in [(7, 4), (8, 3), (8, 5)] {
            assert_eq!(state.join(NodeId(0), incarnation, generation), Err(Rejection::RegistryConflict));
        }
        assert_eq!(state.join(NodeId(1), 7, 4), Err(Rejection::RegistryConflict), "it is in already");
        assert_eq!(state.join(NodeId(0), 8, 4), Ok(Done::RegistryChanged));
        assert_eq!(state.nodes[&NodeId(0)], Standing::In { generation: 4, incarnation: 8 });
    }

    #[test]
    fn the_set_changes_by_one_node_at_a_time() {
        let mut state = state(&[IN, IN, IN]);
        let (new, other) = (NodeId(3), NodeId(4));
        assert_eq!(state.add_node(new), Ok(Done::RegistryChanged));
        assert_eq!(state.add_node(other), Err(Rejection::NotReady));
        assert_eq!(state.remove_node(NodeId(0)), Err(Rejection::NotReady));
        assert_eq!(state.settle(4, 2), Err(Rejection::RegistryConflict));
        assert_eq!(state.settle(3, 1), Err(Rejection::RegistryConflict));
        assert_eq!(state.settle(4, 1), Ok(Done::RegistryChanged));
        assert_eq!(state.add_node(other), Ok(Done::RegistryChanged));
        // The added node turns out to be dead.
        assert_eq!(state.remove_node(other), Ok(Done::RegistryChanged));
        assert_eq!(state.unsettled, Some(NodeChange::Removed(other)));
        assert_eq!(state.settle(4, 3), Ok(Done::RegistryChanged));
        assert_eq!(state.add_node(other), Err(Rejection::RegistryConflict), "removed for good");
        let mut last = RegistryState { nodes: [(new, IN)].into(), ..RegistryState::default() };
        assert_eq!(last.remove_node(new), Err(Rejection::RegistryConflict));
    }
}
