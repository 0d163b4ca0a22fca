//! Finds a store's leader, for work that runs there instead of on the node that received it.

use consensus::{Group, HoldFor, HoldOffer, OnFollower};
use state::ids::{ScopeId, Store};
use storage::Engine;
use timing::LEADER_SILENCE_MAX;
use tokio::time::Instant;

use super::{Error, Service};

impl Service {
    /// Whether this node considers itself the store's leader. That is no proof that it still leads.
    pub fn leads(&self, store: Store) -> bool {
        match store {
            Store::Values => self.values.status().is_leader,
            Store::Cache => self.cache.load().as_ref().is_some_and(|cache| cache.group.status().is_leader),
        }
    }

    /// The term of the store's leader, if one is known.
    pub fn leader_term(&self, store: Store) -> Option<u64> {
        let status = match store {
            Store::Values => self.values.status(),
            Store::Cache => self.cache()?.group.status(),
        };
        status.leader.map(|_| status.term)
    }

    /// The peer address of the store's leader, if that is another node.
    pub fn executing_leader(&self, store: Store) -> Option<String> {
        match store {
            Store::Values => self.address_of_leader(&self.values),
            Store::Cache => self.address_of_leader(&self.cache()?.group),
        }
    }

    fn address_of_leader<E: Engine>(&self, group: &Group<E>) -> Option<String> {
        let (leader, peer) = group.other_leader()?;
        let is_responsive = group.staleness().is_some_and(|silence| silence < LEADER_SILENCE_MAX);
        is_responsive.then(|| self.peer_service().peers().address_of(leader.node, &peer.address))
    }

    /// Sends a client that can follow a redirect to the store's leader, if this node is set to do so.
    ///
    /// # Errors
    /// [`Error::Redirect`], or [`Error::NoLeader`] while the leader's URL is unknown.
    pub fn check_redirect(&self, store: Store) -> Result<(), Error> {
        if self.cluster.on_follower == OnFollower::Forward || self.leads(store) {
            return Ok(());
        }
        let url = self.cluster.leader_url.load();
        let is_known = self.leader_term(store).is_some() && !url.is_empty();
        Err(if is_known { Error::Redirect((**url).clone()) } else { Error::NoLeader })
    }

    /// As [`Group::useful_commits`].
    pub fn useful_commits(&self, store: Store) -> usize {
        match store {
            Store::Values => self.values.useful_commits(),
            Store::Cache => self.cache().map_or(1, |cache| cache.group.useful_commits()),
        }
    }

    /// As [`Group::commits_quickly`].
    pub fn commits_quickly(&self, store: Store) -> bool {
        match store {
            Store::Values => self.values.commits_quickly(),
            Store::Cache => self.cache().is_some_and(|cache| cache.group.commits_quickly()),
        }
    }

    /// As [`Group::extend`].
    pub fn extend(&self, store: Store, deadline: Instant) -> Instant {
        match store {
            Store::Values => self.values.extend(deadline),
            Store::Cache => self.cache().map_or(deadline, |cache| cache.group.extend(deadline)),
        }
    }

    /// Holds back the scope's writes to a store, if this node leads that store.
    pub fn hold_writes(&self, store: Store, scope: ScopeId, reason: HoldFor) -> Option<HoldOffer> {
        match store {
            Store::Values => self.values.hold_writes(scope, reason),
            Store::Cache => self.cache()?.group.hold_writes(scope, reason),
        }
    }
}
