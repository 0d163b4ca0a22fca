//! Which process of each node this node talks to.
//!
//! A copied data directory has its original's identity and the cluster's token. Two processes must never act as one
//! member, since they could vote twice. So:
//!
//! 1. A process introduces itself to its peers, and each of them accepts it or not (`node/members/handshake.rs`).
//! 2. A message of a process that was not accepted is refused. Messages that name no process come from releases before
//!    this rule, and are taken as they always were.
//! 3. A Raft message of a peer that has not accepted this process is refused too, since this process may be the copy.
//! 4. An accepted process says where it is reached. That wins over the membership, which learns new addresses only from
//!    a leader. When all nodes have moved, there is none.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Mutex, MutexGuard, PoisonError},
};

use consensus::transport::wire::Refusal;
use serde::{Deserialize, Serialize};
use state::ids::NodeId;
use tokio::sync::Notify;

use super::{network::Sender, starts::Start};

/// The refusal that asks the sender to introduce itself.
const UNKNOWN: &str = "this process of the node has not been accepted here: it has to introduce itself first";
const UNACCEPTED: &str = "this node has not been accepted by the sender yet";

/// A process that was accepted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AcceptedProcess {
    /// The random number that it drew when it started.
    pub id: u64,
    /// Its start of the node's data directory.
    pub start: Start,
    /// Where its peers reach it, as `host:port`.
    pub address: String,
}

/// The accepted process of each node.
pub type Accepted = BTreeMap<NodeId, AcceptedProcess>;

/// See the module.
#[derive(Debug, Default)]
pub struct Fence {
    state: Mutex<State>,
    /// Somebody has to be introduced to.
    changed: Notify,
}

#[derive(Debug, Default)]
struct State {
    accepted: Accepted,
    accepted_by: BTreeSet<NodeId>,
    /// Where peers were heard of that have not accepted this process.
    heard_of: BTreeMap<NodeId, String>,
}

impl Fence {
    /// With the processes that were accepted before this node started.
    pub fn new(accepted: Accepted) -> Self {
        Self { state: Mutex::new(State { accepted, ..State::default() }), changed: Notify::new() }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether a question of this sender may be answered.
    pub fn check(&self, sender: Sender) -> Result<(), Refusal> {
        let Some(process) = sender.process else { return Ok(()) };
        let is_accepted = self.state().accepted.get(&sender.node).is_some_and(|accepted| accepted.id == process);
        if is_accepted { Ok(()) } else { Err(Refusal(UNKNOWN.to_owned())) }
    }

    /// Whether a Raft message of this sender may be taken.
    pub fn check_member(&self, sender: Sender) -> Result<(), Refusal> {
        self.check(sender)?;
        if sender.process.is_none() || self.state().accepted_by.contains(&sender.node) {
            return Ok(());
        }
        self.changed.notify_one();
        Err(Refusal(UNACCEPTED.to_owned()))
    }

    /// The accepted process of a node.
    pub fn accepted(&self, node: NodeId) -> Option<AcceptedProcess> {
        self.state().accepted.get(&node).cloned()
    }

    /// All accepted processes.
    pub fn all_accepted(&self) -> Accepted {
        self.state().accepted.clone()
    }

    /// From here on this process speaks for the node.
    pub fn accept(&self, node: NodeId, process: AcceptedProcess) {
        self.state().accepted.insert(node, process);
    }

    /// Forgets where a node's process is: a release without handshakes runs there now.
    pub fn forget(&self, node: NodeId) {
        self.state().accepted.remove(&node);
    }

    /// Where a node is reached, if it has said so itself.
    pub fn address(&self, node: NodeId) -> Option<String> {
        self.state().accepted.get(&node).map(|process| process.address.clone())
    }

    /// Whether a peer has accepted this process.
    pub fn is_accepted_by(&self, node: NodeId) -> bool {
        self.state().accepted_by.contains(&node)
    }

    /// A peer has accepted this process.
    pub fn note_acceptance(&self, node: NodeId) {
        let mut state = self.state();
        state.accepted_by.insert(node);
        state.heard_of.remove(&node);
    }

    /// A peer answered `reason`: it may have forgotten this process.
    pub(super) fn note_refusal(&self, node: NodeId, reason: &str) {
        if reason == UNKNOWN {
            self.state().accepted_by.remove(&node);
            self.changed.notify_one();
        }
    }

    /// A peer that has not accepted this process may be reached there.
    pub fn hear_of(&self, node: NodeId, address: String) {
        let mut state = self.state();
        if !state.accepted_by.contains(&node) && state.heard_of.insert(node, address.clone()) != Some(address) {
            self.changed.notify_one();
        }
    }

    /// Where peers may be reached that have not accepted this process, beside the members.
    pub fn heard_of(&self) -> Vec<String> {
        self.state().heard_of.values().cloned().collect()
    }

    /// Nobody answers there. A peer that runs introduces itself again.
    pub fn note_silence(&self, address: &str) {
        self.state().heard_of.retain(|_, known| known != address);
    }

    /// Returns when this process may have to introduce itself to somebody.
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
    fn releases_without_handshakes_are_heard() {
        let fence = Fence::new([(PEER, process(7))].into());
        assert!(fence.check_member(Sender { node: PEER, process: None }).is_ok());
    }
}
