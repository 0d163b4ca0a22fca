//! The errors of admission and of the service's operations. Each protocol translates them for its clients.

use node::rate_limit::Limited;
use state::{
    ids::Store,
    moves::Absence,
    outcome::{Fault, Rejection},
};

use crate::resource::Resource;

/// Why a request failed.
#[derive(Clone, Debug)]
pub enum Error {
    /// The state machine rejected the command.
    Refused {
        /// The reason for the rejection.
        rejection: Rejection,
        /// The store that rejected the command.
        store: Store,
        /// The scope's revision (its count of accepted writes), if the command was a tenant's write.
        revision: Option<u64>,
    },
    /// The API key is unknown, deleted or expired.
    Unauthorized,
    /// The client's address is outside `permitted_ips`.
    AddressForbidden,
    /// `permitted_ips` is set, and a trusted proxy did not forward a valid client address.
    AddressUnnamed,
    /// The scope has exceeded its rate limit.
    RateLimited(Limited),
    /// The client's address has exceeded its rate limit.
    AddressRateLimited(Limited),
    /// The key that was read does not exist.
    KeyNotFound,
    /// The API key or alias does not exist.
    ApiKeyNotFound,
    /// The caller's API key, or its whole scope, was deleted while the request was in flight.
    ApiKeyGone,
    /// Nothing was done: the caller's API keys or limits changed while the request was in flight.
    Fenced,
    /// Nothing was done: the tenant is moving, or has moved to another cluster.
    Absent(Absence),
    /// Nothing was done: the caller's rights do not cover a key.
    NotPermitted,
    /// The increment of a bump is not an integer.
    NotAnInteger,
    /// Nothing was done: the node has no lease, or no leader is known.
    NoLeader,
    /// Nothing was done: the client must send the write to the leader, at this base URL.
    Redirect(String),
    /// Nothing was done: the leader cannot reach a majority.
    NoQuorum,
    /// Nothing was done: the node is overloaded.
    Overloaded,
    /// Nothing was done: the node, or the tenant's share of it, has no more of this resource.
    Exhausted(Resource),
    /// Nothing was done: the request alone needs more of a resource than it can ever get. Holds a sentence that names the limit.
    TooLarge(String),
    /// Nothing was done: the API key has as many connections to this node as its limit, which this holds.
    ConnectionLimit(u64),
    /// Nothing was done: the disk is full.
    DiskFull,
    /// Nothing was done: the Cache has reached the memory limit of its leader.
    MemoryFull,
    /// Nothing was done: the membership change is not possible. Holds the reason.
    ClusterChangeRefused(String),
    /// Nothing was done: a node may not support the requested feature yet. Holds a sentence that names the node.
    UpgradeUnfinished(String),
    /// The write may or may not have been applied.
    OutcomeUnknown,
    /// A bug or a disk failure. The text is meant for the node's log.
    Internal(String),
}

impl From<consensus::Error> for Error {
    fn from(error: consensus::Error) -> Self {
        match error {
            // A node that is shutting down no longer leads, so clients are told that there is no leader.
            consensus::Error::NoLeader | consensus::Error::NotLeader(_) | consensus::Error::Stopped => Self::NoLeader,
            consensus::Error::NoQuorum => Self::NoQuorum,
            consensus::Error::Overloaded => Self::Overloaded,
            consensus::Error::DiskFull => Self::DiskFull,
            consensus::Error::MemoryFull => Self::MemoryFull,
            consensus::Error::OutcomeUnknown => Self::OutcomeUnknown,
        }
    }
}

impl From<Fault> for Error {
    fn from(fault: Fault) -> Self {
        Self::Internal(fault.to_string())
    }
}
