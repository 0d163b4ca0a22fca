//! Messages among the nodes: gRPC on a listener of its own, for the nodes of this cluster alone.
//!
//! 1. Every call and stream carries the cluster's token, the cluster's id, the protocol's version and the sender. The
//!    listener refuses what does not fit before it reads anything else.
//! 2. Messages of the Raft groups pass through as bytes. `Peers` is the wire of `consensus`, and [`Inbound`] hands them
//!    to the group.
//! 3. Everything else that nodes say to each other is in [`message`]: joining, leases, shares of rate limits.

mod client;
pub mod fence;
mod grpc;
#[rustfmt::skip]
#[allow(missing_docs, unreachable_pub, clippy::all, reason = "generated from proto/peer.proto; a test holds it current")]
mod generated;
pub mod head;
mod incoming;
pub mod message;
pub mod names;
mod network;
mod peers;
mod server;
pub mod share;
pub mod starts;
#[cfg(test)]
mod tests;
mod tls;

pub use self::{
    grpc::Grpc,
    network::{Inbound, Network, PeerOptions, Sender, ServeOptions, Way},
    tls::PeerTls,
};
pub use self::{incoming::CONNECTIONS_MAX, peers::Peers};

/// The longest message, in bytes: an entry with one command of two of the greatest values, and room.
const MESSAGE_BYTES_MAX: usize = 128 << 20;
/// How much of one stream may be on its way unread, in bytes; sixteen times as much of a whole connection.
const WINDOW_BYTES: u32 = 1 << 20;
/// The metadata key of a refusal: nothing was done.
const REFUSED: &str = "insidb-refused";
