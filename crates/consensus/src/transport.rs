//! What the members of a group say to each other.
//!
//! 1. [`wire`] is the border. Messages are bytes, and the wire that carries them knows nothing of Raft. The node brings
//!    gRPC, a test or a simulator something of its own.
//! 2. [`message`] defines what travels: one closed enum for questions with one answer, and the frames of two streams,
//!    for entries and for snapshots.
//! 3. openraft sends through `network`. Entries flow as a stream with many appends under way; `answer_timeout` says
//!    when a peer that does not answer is given up, and `late_acks` keeps a late answer from extending the leader's
//!    lease. A snapshot goes out by `outbound_snapshot`.
//! 4. What arrives comes in through `inbound`, which refuses messages that are not for this very member. Snapshots are
//!    received by `inbound_snapshot`, and kept in a `spool` until they are whole.
//! 5. `contact` notes what the messages tell of the other members. `diverged_log` finds a leader whose log contradicts
//!    what this member has committed.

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
