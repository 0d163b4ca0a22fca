//! Fencing: accepts messages from only one process of each node.
//!
//! A copied data directory has the identity of its original and the cluster's token. Two processes must never act as
//! one Raft member, since that member could then vote twice. So:
//!
//! 1. A process introduces itself to its peers, and each peer accepts or refuses it (`members/handshake.rs` in `node`).
//! 2. Messages from a process that was not accepted are refused, except handshakes, queries for identity, status or
//!    release, and the join request of a non-member.
//! 3. No Raft message goes to or comes from a peer that has not accepted this process, since this process may be the copy. That also
//!    keeps out the nodes of older releases, to which no process introduces itself.
//! 4. An accepted process announces its address, which takes precedence over the address in the Raft membership. Only a
//!    leader can update the membership, and there is no leader after all nodes have moved.

use std::collections::{BTreeMap, BTreeSet};

use consensus::transport::wire::Refusal;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use state::ids::NodeId;
use tokio::sync::Notify;

use super::{network::Sender, starts::Start};

/// The refusal that asks the sender to introduce itself.
const UNKNOWN: &str = "this process of the node has not been accepted here: it has to introduce itself first";
const UNACCEPTED: &str = "this node has not been accepted by the other yet";

/// A process that was accepted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AcceptedProcess {
    /// The process id, chosen at random when the process started.
    pub id: u64,
    /// The start of the node's data directory that this process recorded.
    pub start: Start,
    /// Where its peers reach it, as `host:port`.
    pub address: String,
}

/// The accepted process of each node.
pub type Accepted = BTreeMap<NodeId, AcceptedProcess>;

/// Records which peer processes this node has accepted, and which peers have accepted this process.
#[derive(Debug, Default)]
pub struct Fence {
    state: Mutex<State>,
    /// Wakes the task that sends handshakes.
    changed: Notify,
}

#[derive(Debug, Default)]
struct State {
    accepted: Accepted,
    accepted_by: BTreeSet<NodeId>,
    /// The last known addresses of peers that have not accepted this process.
    heard_of: BTreeMap<NodeId, String>,
}

impl Fence {
    /// Creates the fence with the accepted processes that were saved before this start.
    pub fn new(accepted: Accepted) -> Self {
        Self { state: Mutex::new(State { accepted, ..State::default() }), changed: Notify::new() }
    }

    /// Refuses a request unless it comes from the accepted process of its node.
    pub fn check(&self, sender: Sender) -> Result<(), Refusal> {
        let is_accepted = self.state.lock().accepted.get(&sender.node).is_some_and(|it| Some(it.id) == sender.process);
        if is_accepted { Ok(()) } else { Err(Refusal(UNKNOWN.to_owned())) }
    }

    /// Refuses a Raft message unless the sender and this process have accepted each other.
    pub fn check_member(&self, sender: Sender) -> Result<(), Refusal> {
        self.check(sender).and_then(|()| self.check_acceptance(sender.node))
    }

    /// Refuses a Raft message unless the peer has accepted this process.
    pub(super) fn check_acceptance(&self, peer: NodeId) -> Result<(), Refusal> {
        if self.is_accepted_by(peer) {
            return Ok(());
        }
        self.changed.notify_one();
        Err(Refusal(UNACCEPTED.to_owned()))
    }

    /// The accepted process of a node.
    pub fn accepted(&self, node: NodeId) -> Option<AcceptedProcess> {
        self.state.lock().accepted.get(&node).cloned()
    }

    /// All accepted processes.
    pub fn all_accepted(&self) -> Accepted {
        self.state.lock().accepted.clone()
    }

    /// Accepts this process as the only valid one of its node.
    pub fn accept(&self, node: NodeId, process: AcceptedProcess) {
        self.state.lock().accepted.insert(node, process);
    }

    /// The address that the node's accepted process has announced.
    pub fn address(&self, node: NodeId) -> Option<String> {
        self.state.lock().accepted.get(&node).map(|process| process.address.clone())
    }

    /// Whether a peer has accepted this process.
    pub fn is_accepted_by(&self, node: NodeId) -> bool {
        self.state.lock().accepted_by.contains(&node)
    }

    /// Records that a peer has accepted this process.
    pub fn note_acceptance(&self, node: NodeId) {
        let mut state = self.state.lock();
        state.accepted_by.insert(node);
        state.heard_of.remove(&node);
    }

    /// Handles a peer's refusal. If the peer no longer knows this process, triggers a new handshake.
    pub(super) fn note_refusal(&self, node: NodeId, reason: &str) {
        if reason == UNKNOWN {
            self.state.lock().accepted_by.remove(&node);
            self.changed.notify_one();
        }
    }

    /// Records an address for a peer, and triggers a handshake, unless that peer has already accepted this process.
    pub fn hear_of(&self, node: NodeId, address: String) {
        let mut state = self.state.lock();
        if !state.accepted_by.contains(&node) && state.heard_of.insert(node, address.clone()) != Some(address) {
            self.changed.notify_one();
        }
    }

    /// The addresses recorded by [`Self::hear_of`] that still need a handshake.
    pub fn heard_of(&self) -> Vec<String> {
        self.state.lock().heard_of.values().cloned().collect()
    }

    /// Forgets a heard-of address that does not answer. A live peer will introduce itself again, and members' addresses
    /// are still tried.
    pub fn note_silence(&self, address: &str) {
        self.state.lock().heard_of.retain(|_, known| known != address);
    }

    /// Waits until a new handshake may be needed.
    pub async fn changed(&self) {
        self.changed.notified().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEER: NodeId = NodeId(2);

    fn sender(process: u64) -> Sender {
        Sender { node: PEER, process: Some(process) }
    }

    fn process(id: u64) -> AcceptedProcess {
        AcceptedProcess { id, start: Start { count: 1, tag: id }, address: format!("node{id}:8082") }
    }

    #[test]
    fn one_process_of_a_node_is_heard() {
        let fence = Fence::default();
        assert!(fence.check(sender(7)).is_err(), "nobody knows it");
        fence.accept(PEER, process(7));
        assert!(fence.check(sender(7)).is_ok());
        assert!(fence.check(sender(8)).is_err());
        fence.accept(PEER, process(8));
        assert!(fence.check(sender(7)).is_err(), "another one speaks for the node now");
        assert_eq!(fence.address(PEER).as_deref(), Some("node8:8082"));
    }

    #[test]
    fn raft_messages_need_both_ends_consent() {
        let fence = Fence::new([(PEER, process(7))].into());
        assert!(fence.check_member(sender(7)).is_err(), "the peer may know a later process of this node");
        fence.note_acceptance(PEER);
        assert!(fence.check_member(sender(7)).is_ok());
        fence.note_refusal(PEER, "for another reason");
        assert!(fence.is_accepted_by(PEER));
        fence.note_refusal(PEER, UNKNOWN);
        assert!(fence.check_member(sender(7)).is_err());
    }

    #[test]
    fn a_release_without_handshakes_is_refused() {
        let fence = Fence::new([(PEER, process(7))].into());
        fence.note_acceptance(PEER);
        assert!(fence.check_member(Sender { node: PEER, process: None }).is_err());
    }
}
