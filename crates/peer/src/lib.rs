//! Messages among the nodes: gRPC on a listener of its own, for the nodes of this cluster alone.
//!
//! 1. Every call and stream carries the cluster's token, the cluster's id, the protocol's version and the sender. The
//!    listener refuses what does not fit before it reads anything else.
//! 2. Messages of the Raft groups pass through as bytes. `Peers` is the wire of `consensus`, and [`Inbound`] hands them
//!    to the group.
//! 3. Everything else that nodes say to each other is in [`message`]: joining, leases, shares of rate limits.

mod bounds;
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
    incoming::CONNECTIONS_MAX,
    network::{Inbound, Network, PeerOptions, Sender, ServeOptions, Way},
    peers::Peers,
    tls::PeerTls,
};
