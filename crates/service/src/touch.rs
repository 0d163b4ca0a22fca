//! The one rule for when a node has lost touch with a store.
//!
//! A node is *in touch* with a store while it holds its lease, and its member of the store's Raft group
//! [is in touch](consensus::Group::touch_age) with the group. Otherwise the node is not ready.
//!
//! Watchers, subscribers and blocked clients wait for this node's replica, so they cannot tell an idle store from a node
//! that gets no log. They outlast a short outage such as an election. After [`OUTAGE_TIME_MAX`] the node has *lost touch*,
//! and they end, so that their clients can go to another node.

use std::{
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use consensus::{Rest, Timer};
use state::ids::Store;
use timing::{OUTAGE_TIME_MAX, QUORUM_AGE_MAX, TOUCH_AGE_MAX};
use tokio::time::Instant;

use super::{Error, Service};

const STORES: [(Store, &str); 2] = [(Store::Values, "Value Store"), (Store::Cache, "Cache")];

/// For each of [`STORES`], whether the node has lost touch with it.
#[derive(Default)]
pub(super) struct LostTouch([AtomicBool; 2]);

/// For each of [`STORES`], when its outage began.
#[derive(Default)]
pub(super) struct Outages([Option<Instant>; 2]);

impl Service {
    /// Fails unless this node is in touch with both stores now.
    pub fn check_in_touch(&self) -> Result<(), Error> {
        if STORES.iter().all(|(store, _)| self.is_in_touch(*store)) { Ok(()) } else { Err(Error::NoLeader) }
    }

    /// Fails if clients must not wait for this store on this node. The [`StreamSignal`](crate::StreamSignal) changes when
    /// that begins.
    pub fn check_may_wait(&self, store: Store) -> Result<(), Error> {
        let is_lost = self.lost_touch.0[usize::from(store == Store::Cache)].load(Ordering::Relaxed);
        // The flag lags by one poll, which must not refuse the clients of a node that has just become ready.
        if is_lost && !self.is_in_touch(store) { Err(Error::NoLeader) } else { Ok(()) }
    }

    /// Updates and returns, for each store, whether the node has lost touch with it.
    pub(super) fn poll_touch(&self, outages: &mut Outages) -> [bool; 2] {
        [0, 1].map(|at| {
            let ((store, name), since) = (STORES[at], &mut outages.0[at]);
            *since = (!self.is_in_touch(store)).then(|| since.unwrap_or_else(Instant::now));
            let is_lost = since.is_some_and(|since| since.elapsed() >= OUTAGE_TIME_MAX);
            match (self.lost_touch.0[at].swap(is_lost, Ordering::Relaxed), is_lost) {
                (false, true) => tracing::warn!(store = name, "this node is out of touch with the store's leader"),
                (true, false) => tracing::info!(store = name, "this node is in touch with the store's leader"),
                (false, false) | (true, true) => {}
            }
            is_lost
        })
    }

    /// How long a job that watches this node's contact with the others may rest. A solitary node loses touch only if it is paused.
    pub fn rest_from_peers(&self) -> Rest {
        Rest::Second.only_if(self.values.is_solitary() && self.check_in_touch().is_ok())
    }

    /// The timer of a background job with this interval.
    pub fn timer(&self, interval: Duration) -> Timer {
        self.values.scheduler().timer(interval)
    }

    /// Whether this node is in touch with a store now.
    pub fn is_in_touch(&self, store: Store) -> bool {
        self.touch_age(store).is_some_and(|age| age < TOUCH_AGE_MAX) && self.callers.check_lease().is_ok()
    }

    /// Whether the clients of a store are better off at another node. For the Cache that takes a master that serves it: when the whole
    /// Cache has no leader, clients stay.
    pub fn sends_clients_away(&self, store: Store) -> bool {
        let is_master_elsewhere = || self.findings().is_some_and(|findings| findings.is_master_elsewhere);
        !self.is_in_touch(Store::Values) || (!self.is_in_touch(store) && is_master_elsewhere())
    }

    /// Whether this node leads a store and has just had a quorum. A commit that times out then was only slow.
    pub fn has_quorum(&self, store: Store) -> bool {
        self.leads(store) && self.touch_age(store).is_some_and(|age| age < QUORUM_AGE_MAX)
    }

    /// How many nodes have each acknowledged write of a store at least.
    pub fn quorum(&self, store: Store) -> usize {
        match store {
            Store::Values => self.values.quorum(),
            Store::Cache => self.cache.load().as_ref().map_or(1, |cache| cache.group.quorum()),
        }
    }

    fn touch_age(&self, store: Store) -> Option<Duration> {
        match store {
            Store::Values => self.values.touch_age(),
            Store::Cache => self.cache.load().as_ref().and_then(|cache| cache.group.touch_age()),
        }
    }
}
