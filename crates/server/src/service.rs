//! The product's verbs, free of HTTP.
//!
//! 1. A handler calls a verb with parsed types and a deadline.
//! 2. A write becomes one [`Command`](state::command::Command), goes to the group of its keyspace, and the
//!    [`Outcome`](state::outcome::Outcome) becomes the answer.
//! 3. A read asks the group for a state that holds everything acknowledged before, and reads one view of it.
//! 4. A failure becomes one [`Error`], which says whether anything can have been done.

use std::sync::Arc;

use arc_swap::{ArcSwap, ArcSwapOption};
use consensus::{Group, OnFollower};
use state::{
    ids::Keyspace,
    kv::Key,
    outcome::{Done, Fault, Rejection},
    query::{Reader, Stored},
};
use storage::disk::DiskEngine;
use tokio::time::Instant;

use crate::node::{cache_group::Cache, lease::held::HeldLease, peer_service::PeerService};

mod admin;
mod clear;
mod read;
mod reclaim;
mod sightings;
mod ttl;
mod write;

pub(crate) use read::{AnyReader, BothStores, Consistency};
pub(crate) use sightings::Sightings;
pub(crate) use ttl::Place;
pub(crate) use write::{Request, Store, Transacted, Written};

/// Why a verb was not carried out.
#[derive(Debug)]
pub(crate) enum Error {
    /// The state machine refused.
    Refused {
        /// Why.
        rejection: Rejection,
        /// In which store.
        keyspace: Keyspace,
        /// The scope's counter of accepted writes, for a tenant's write.
        revision: Option<u64>,
    },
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
    /// Nothing was done: too much is in hand.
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

/// What the service needs of the cluster.
pub(crate) struct ClusterSide {
    /// The node's lease.
    pub(crate) lease: Arc<HeldLease>,
    /// The way to the leader.
    pub(crate) peer_service: Arc<PeerService>,
    /// Where clients reach the leader; empty while that is not known.
    pub(crate) leader_url: Arc<ArcSwap<String>>,
    /// What becomes of a tenant's write on a node that does not lead.
    pub(crate) on_follower: OnFollower,
}

/// Both groups, and the product's verbs over them.
pub(crate) struct Service {
    values: Group<DiskEngine>,
    /// Empty while no generation runs; the node swaps it when a new one begins.
    cache: Arc<ArcSwapOption<Cache>>,
    cluster: ClusterSide,
    sightings: Sightings,
    reclaimer: reclaim::Reclaimer,
}

impl Service {
    /// The verbs over these groups.
    pub(crate) fn new(values: Group<DiskEngine>, cache: Arc<ArcSwapOption<Cache>>, cluster: ClusterSide) -> Self {
        Self { values, cache, cluster, sightings: Sightings::default(), reclaimer: reclaim::Reclaimer::default() }
    }

    /// Lets a request go on only under the node's lease. Without it, keys and limits here may be out of date.
    pub(crate) fn check_lease(&self) -> Result<(), Error> {
        let ClusterSide { lease, peer_service, .. } = &self.cluster;
        if lease.is_valid(peer_service.now()) { Ok(()) } else { Err(Error::NoLeader) }
    }

    /// Lets a readiness probe succeed only when this process votes in the cache group. Until then the end of another
    /// node may cost the Cache its majority, and restarting the nodes one after another relies on that probe.
    pub(crate) fn check_cache_vote(&self) -> Result<(), Error> {
        let cache = self.cache().ok_or(Error::NoLeader)?;
        let votes = cache.group.members().voters.contains(&cache.group.member());
        if votes { Ok(()) } else { Err(Error::NoLeader) }
    }

    /// Up to which index of the `values` group's log this node knows of keys and limits. A check of a caller after this
    /// call sees at least what was in force there.
    pub(crate) fn control_index(&self) -> u64 {
        self.values.status().applied_index
    }

    /// What the node asks of the cluster.
    pub(crate) fn peer_service(&self) -> &PeerService {
        &self.cluster.peer_service
    }

    /// The group of the durable store, which holds the control plane too.
    pub(crate) fn values(&self) -> &Group<DiskEngine> {
        &self.values
    }

    /// The running cache group.
    pub(crate) fn cache(&self) -> Option<Arc<Cache>> {
        self.cache.load_full()
    }

    /// Where a tenant's write goes. For the Cache that is the group of one generation, and the write succeeds there or
    /// nowhere.
    pub(crate) fn store(&self, keyspace: Keyspace) -> Result<Store<'_>, Error> {
        match keyspace {
            Keyspace::Values => Ok(Store::Values(self)),
            Keyspace::Cache => Ok(Store::Cache(self, self.cache().ok_or(Error::NoLeader)?)),
        }
    }
}

/// Refuses what the caller's rights do not allow.
pub(crate) fn permit(is_allowed: bool) -> Result<(), Error> {
    if is_allowed { Ok(()) } else { Err(Error::NotPermitted) }
}

fn unexpected(done: &Done) -> Error {
    Error::Internal(format!("a command was answered with {done:?}"))
}
