//! The errors of admission and of the verbs. Each protocol translates them for its clients.

use node::rate_limit::Limited;
use state::{
    ids::Keyspace,
    outcome::{Fault, Rejection},
};

/// Why a request failed.
#[derive(Debug)]
pub enum Error {
    /// The state machine refused.
    Refused {
        /// Why.
        rejection: Rejection,
        /// In which store.
        keyspace: Keyspace,
        /// The scope's counter of accepted writes, for a tenant's write.
        revision: Option<u64>,
    },
    /// The API key is unknown, deleted or expired.
    Unauthorized,
    /// The client's address is outside `permitted_ips`.
    AddressForbidden,
    /// `permitted_ips` is set, and a trusted proxy does not name the client's address.
    AddressUnnamed,
    /// The scope has exceeded its rate limit.
    RateLimited(Limited),
    /// The client's address has exceeded its rate limit.
    AddressRateLimited(Limited),
    /// get: the key is absent.
    KeyNotFound,
    /// The API key or alias does not exist.
    ApiKeyNotFound,
    /// The caller's key, or its scope with it, was deleted while the request was on its way.
    ApiKeyGone,
    /// Nothing was done: the caller's keys or limits were changed while the request was on its way.
    Fenced,
    /// Nothing was done: the caller's rights do not cover a key.
    NotPermitted,
    /// bump: the increment is not an integer.
    NotAnInteger,
    /// Nothing was done: the node has no lease, or no leader is known.
    NoLeader,
    /// Nothing was done: the leader takes the write, at this base URL.
    Redirect(String),
    /// Nothing was done: the leader cannot reach a majority.
    NoQuorum,
    /// Nothing was done: the node is overloaded.
    Overloaded,
    /// Nothing was done: the disk is full.
    DiskFull,
    /// Nothing was done: the cache holds as much as its leader gives it.
    MemoryFull,
    /// Nothing was done: a change of the cluster's members that cannot be made, with the reason.
    ClusterChangeRefused(String),
    /// Nothing was done: a node may not know what the request asks for. Which one, in a sentence.
    UpgradeUnfinished(String),
    /// The write may or may not have been done.
    OutcomeUnknown,
    /// A bug or a failed disk, for the log.
    Internal(String),
}

impl From<consensus::Error> for Error {
    fn from(error: consensus::Error) -> Self {
        match error {
            // A stopping node leads nothing any more.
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
