//! The messages between the members of a group.
//!
//! 1. [`wire`] is the interface to the network. It carries messages as bytes, and knows nothing of Raft. The node
//!    implements it with gRPC, and tests and the simulator have their own implementations.
//! 2. [`message`] defines the messages: one closed enum of requests with a single response, and the frames of the
//!    streams for entries and snapshots.
//! 3. `peer_client` sends a single request. `snapshot_streams` chooses among incoming snapshots, and `incoming` builds one while it arrives.
//! 4. `contact` tracks what the messages reveal about the other members.
//!
//! openraft sends through `outbound.rs`, and `inbound.rs` handles what arrives.

pub(crate) mod contact;
#[cfg(any(test, feature = "testing"))]
pub(crate) mod fuzz;
pub(crate) mod incoming;
pub mod message;
pub(crate) mod peer_client;
pub(crate) mod snapshot_streams;
pub mod wire;
