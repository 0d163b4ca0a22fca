//! The messages between the members of a group.
//!
//! 1. [`wire`] is the interface to the network. It carries messages as bytes, and knows nothing of Raft. The node
//!    implements it with gRPC, and tests and the simulator have their own implementations.
//! 2. [`message`] defines the messages: one closed enum of requests with a single response, and the frames of the
//!    streams for entries and snapshots.
//! 3. openraft sends through `network`. Entries are pipelined over a stream. `answer_timeout` decides when an
//!    unresponsive stream is abandoned, and `late_acks` keeps a late acknowledgement from extending the leader's lease.
//!    `outbound_snapshot` sends snapshots.
//! 4. `inbound` handles incoming messages, and refuses those addressed to another member. `inbound_snapshot` receives
//!    snapshots into a `spool`.
//! 5. `contact` tracks what the messages reveal about the other members. `diverged_log` detects a leader whose log
//!    contradicts this member's committed entries.

mod answer_timeout;
mod append_answers;
pub(crate) mod contact;
mod diverged_log;
#[cfg(any(test, feature = "testing"))]
pub(crate) mod fuzz;
mod inbound;
mod inbound_snapshot;
pub(crate) mod late_acks;
#[cfg(any(test, feature = "testing"))]
pub mod loopback;
pub mod message;
pub(crate) mod network;
mod outbound_snapshot;
pub(crate) mod peer_client;
mod rpc_error;
pub(crate) mod snapshot_streams;
pub(crate) mod spool;
pub mod wire;
