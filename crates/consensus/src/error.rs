//! The errors of proposals and reads. Each variant says whether the proposal can have taken effect.

use serde::{Deserialize, Serialize};

use crate::types::MemberId;

/// The reason why a group did not complete a proposal or a read.
///
/// The order of the variants is part of the peer protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum Error {
    /// No leader is known. Nothing was proposed.
    #[error("no leader is known; try again shortly")]
    NoLeader,
    /// This member is not the leader, and the request was not to be forwarded. Nothing was proposed.
    #[error("another node leads")]
    NotLeader(Option<MemberId>),
    /// The leader has not heard from a majority. Nothing was proposed.
    #[error("the leader cannot reach a majority; try again shortly")]
    NoQuorum,
    /// A queue is full, the member has not applied a read's index by the deadline, or a membership change cannot be
    /// made now. Nothing was proposed.
    #[error("too much is waiting; try again shortly")]
    Overloaded,
    /// The log or the store has no disk space to grow, on this member, on the leader or on a majority. Nothing was
    /// proposed.
    #[error("the disk is full; make room, writes then go on by themselves")]
    DiskFull,
    /// The group is stopping or has stopped on a fault. Nothing was proposed.
    #[error("the node is stopping")]
    Stopped,
    /// The proposal was made, and its outcome did not arrive: it may or may not have taken effect.
    #[error("the outcome is unknown; read before writing again")]
    OutcomeUnknown,
    /// The state has reached its memory limit. Nothing was proposed.
    #[error("the memory is full; reads and deletes go on")]
    MemoryFull,
}
