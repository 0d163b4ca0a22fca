//! The client for requests to other nodes. It sends each Raft message to the address that the receiver has announced.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use consensus::transport::wire::{Frames, Refusal, Route, Wire, WireError};
use futures_util::stream::BoxStream;
use state::ids::NodeId;

use super::{
    fence::Fence,
    message::{Ask, Told},
    network::Way,
};

/// The client for requests to other nodes. Clones share its connections.
#[derive(Clone, Debug)]
pub struct Peers {
    way: Arc<dyn Way>,
    fence: Arc<Fence>,
}

impl Peers {
    /// Creates a client that sends through `way`, to the addresses of the processes that `fence` has accepted.
    pub fn new(way: Arc<dyn Way>, fence: Arc<Fence>) -> Self {
        Self { way, fence }
    }

    /// See [`Way::ask`].
    pub async fn ask(&self, address: &str, ask: &Ask, wait_max: Duration) -> Result<Told, WireError> {
        self.way.ask(address, ask, wait_max).await
    }

    /// The address that the node announced in its handshake, or else `known`, its address in the Raft membership.
    pub fn address_of(&self, node: NodeId, known: &str) -> String {
        self.fence.address(node).unwrap_or_else(|| known.to_owned())
    }

    /// The address for a Raft message, if its receiver has accepted this process.
    fn member_address(&self, route: &Route, known: &str) -> Result<String, WireError> {
        self.fence.check_acceptance(route.to.node).map_err(|Refusal(reason)| WireError::Unreachable(reason))?;
        Ok(self.address_of(route.to.node, known))
    }

    /// Passes a member's refusal to the fence, which may trigger a new handshake. Returns `outcome` unchanged.
    fn note_refusal<T>(&self, route: &Route, outcome: Result<T, WireError>) -> Result<T, WireError> {
        if let Err(WireError::Refused(reason)) = &outcome {
            self.fence.note_refusal(route.to.node, reason);
        }
        outcome
    }

    /// The transport itself, for [`Way::doubt`] and for a Raft message that goes to another address than its receiver's.
    pub fn way(&self) -> &dyn Way {
        &*self.way
    }
}

impl Wire for Peers {
    async fn call(&self, address: &str, route: Route, message: Bytes, wait_max: Duration) -> Result<Bytes, WireError> {
        let address = &self.member_address(&route, address)?;
        self.note_refusal(&route, self.way.call(address, route.clone(), message, wait_max).await)
    }

    async fn stream(
        &self,
        address: &str,
        route: Route,
        frames: BoxStream<'static, Bytes>,
    ) -> Result<Frames, WireError> {
        let address = &self.member_address(&route, address)?;
        self.note_refusal(&route, self.way.stream(address, route.clone(), frames).await)
    }
}
