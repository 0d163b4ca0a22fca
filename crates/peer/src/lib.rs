//! Communication among the nodes of a cluster, over gRPC with mutual TLS on a separate listener.
//!
//! 1. Every call and stream carries the cluster's token, the cluster's id, the protocol version and the sender. The
//!    listener checks them before it reads the body.
//! 2. Raft messages pass through as opaque bytes. [`Peers`] sends them for `consensus`, and [`Inbound`] delivers them
//!    to their group.
//! 3. [`message`] defines all other requests: joining, leases, and shares of rate limits.

mod bounds;
mod chunks;
mod client;
mod connector;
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
pub mod turned_away;

pub use self::{
    grpc::Grpc,
    incoming::CONNECTIONS_MAX,
    network::{Inbound, Network, PeerOptions, Sender, ServeOptions, Way},
    peers::Peers,
    tls::{DerivedTls, OTHER_SECRET, PeerTls, Plaintext, SENDS_PLAINTEXT},
};
