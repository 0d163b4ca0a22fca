//! This node's view of the cluster: its identity, its two Raft groups, and its connections to the other nodes.
//!
//! Leases, membership, health checks and rate shares all build on this view and keep their own state. They do not know
//! the dispatcher that calls them. A task that may have to ask its own node, as the leader, uses [`Dispatch`].

use std::{
    collections::BTreeSet,
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};

use arc_swap::ArcSwapOption;
use consensus::{Group, Member, Timer, env::Env, transport::wire::WireError, types::MemberId};
use futures_util::future::{BoxFuture, join_all};
use peer::{
    Peers,
    fence::Fence,
    message::{Ask, Follower, GroupStatus, Leader, Status, Told},
};
use state::{hash::StateHash, ids::NodeId, settings::Declaration};
use storage::disk::DiskEngine;
use tokio::time::{Instant, timeout};
use uuid::Uuid;

use crate::{
    cache_group::Cache,
    timing::{CONTACT_AGE_MAX, NODE_LEASE},
};

/// Answers a peer request on this node, without going through the network.
///
/// Only tasks hold a `Dispatch`. The dispatcher owns the [`Cluster`] and the request handlers, so a reference from one
/// of those would form an `Arc` cycle and keep a stopped node's files and threads alive.
pub(crate) trait Dispatch: Send + Sync {
    /// The future is boxed so that it does not enlarge the future of every caller.
    fn answer(&self, ask: Ask) -> BoxFuture<'_, Told>;
}

/// The cluster as this node sees it.
pub(crate) struct Cluster {
    pub(crate) id: Uuid,
    /// This node's id.
    pub(crate) node: NodeId,
    /// This process's id, chosen at random when it starts.
    pub(crate) process: u64,
    /// This node's peer address as `host:port`. Empty on a node without peers.
    pub(crate) address: String,
    /// Whether a cluster's only voter has yet to look for its original at its registered address. It needs no peer's vote to lead.
    pub(crate) may_be_copy: AtomicBool,
    /// The durable Raft group.
    pub(crate) values: Group<DiskEngine>,
    /// This node's member of the cache group, if it has one.
    pub(crate) cache: Arc<ArcSwapOption<Cache>>,
    pub(crate) peers: Peers,
    pub(crate) fence: Arc<Fence>,
    pub(crate) env: Arc<dyn Env>,
    /// This node's settings.
    pub(crate) declaration: Declaration,
    /// The highest feature level that they allow.
    pub(crate) level_max: u32,
    pub(crate) volume: Arc<storage::volume::Volume>,
}

impl Cluster {
    /// Reads the boot clock, by which leases are measured.
    pub(crate) fn now(&self) -> Duration {
        self.env.boottime()
    }

    /// The timer of a background job with this interval.
    pub(crate) fn timer(&self, interval: Duration) -> Timer {
        self.values.scheduler().timer(interval)
    }

    /// The address that the member announced in its handshake, or else its address in the Raft membership.
    pub(crate) fn address_of(&self, member: &Member) -> String {
        self.peers.address_of(member.id.node, &member.peer.address)
    }

    /// The voters and learners of the `values` group.
    pub(crate) fn member_nodes(&self) -> BTreeSet<NodeId> {
        self.values.members().members.iter().map(|member| member.id.node).collect()
    }

    /// Whether the node's removal is complete in both groups, so that its process may exit.
    pub(crate) fn has_removed(&self, node: NodeId) -> bool {
        let registry = self.values.local().registry().unwrap_or_default();
        registry.removed.contains(&node) && registry.unsettled.is_none() && !self.member_nodes().contains(&node)
    }

    /// The leader of the `values` group, if it is known to have had a quorum within the last lease period. Raft's own
    /// status is not enough: a learner starts no elections, so it keeps naming a leader that is long gone.
    pub(crate) fn live_leader(&self) -> Option<MemberId> {
        let is_responsive = self.values.quorum_age().is_some_and(|age| age <= NODE_LEASE);
        self.values.status().leader.filter(|_| is_responsive)
    }

    /// The reply of a node that is not the leader. It names the leader if this node knows it.
    pub(crate) fn not_leader(&self) -> Told {
        let status = self.values.status();
        let leader = status.leader.filter(|leader| leader.node != self.node);
        let members = self.values.members();
        let member = leader.and_then(|leader| members.members.into_iter().find(|member| member.id == leader));
        Told::NotLeader(member.map(|member| Leader { node: member.id.node, address: self.address_of(&member) }))
    }

    /// Sends a request to the leader of the `values` group, or hands it to `local` if this node is the leader.
    pub(crate) async fn ask_leader(&self, local: &dyn Dispatch, ask: Ask, wait_max: Duration) -> Told {
        if self.values.status().is_leader {
            return timeout(wait_max, local.answer(ask)).await.unwrap_or(Told::Unknown);
        }
        match self.not_leader() {
            Told::NotLeader(Some(leader)) => match self.peers.ask(&leader.address, &ask, wait_max).await {
                Ok(told) => told,
                Err(WireError::Broken(_)) => Told::Unknown,
                Err(_) => Told::NotLeader(None),
            },
            other => other,
        }
    }

    /// Sends a request to all other members at once. Returns the replies that arrive within `wait_max`.
    pub(crate) async fn ask_others(&self, ask: &Ask, wait_max: Duration) -> Vec<Told> {
        let members = self.values.members().members;
        let others = members.iter().filter(|member| member.id.node != self.node);
        let replies = others.map(|member| async move { self.peers.ask(&self.address_of(member), ask, wait_max).await });
        join_all(replies).await.into_iter().flatten().collect()
    }

    /// This node's status in both groups.
    pub(crate) fn status(&self) -> Status {
        let cache = self.cache.load();
        Status {
            node: self.node,
            version: state::VERSION.to_owned(),
            values: group_status(&self.values, 0),
            cache: cache.as_ref().map(|cache| group_status(&cache.group, cache.generation)),
        }
    }

    /// Waits until this process has applied the `values` log up to `index`. Replies [`Told::Unknown`] on a timeout.
    pub(crate) async fn await_applied(&self, index: u64, wait_max: Duration) -> Told {
        if self.values.await_applied(index, Instant::now() + wait_max).await {
            Told::Applied { process: self.process }
        } else {
            Told::Unknown
        }
    }

    /// This node's state hash at a log index, if it still has that hash. `generation` selects a generation of the cache
    /// group, and `None` selects the `values` group.
    pub(crate) fn hash_at(&self, generation: Option<u64>, index: u64) -> Option<StateHash> {
        match generation {
            None => self.values.hash_at(index),
            Some(generation) => {
                let cache = self.cache.load_full().filter(|cache| cache.generation == generation)?;
                cache.group.hash_at(index)
            }
        }
    }
}

/// Whether the member has replied to the leader recently. Only meaningful on the leader, and only for other members.
pub(crate) fn is_responsive(member: &Member) -> bool {
    member.last_contact.is_some_and(|age| age <= CONTACT_AGE_MAX)
}

fn group_status<E: storage::Engine>(group: &Group<E>, generation: u64) -> GroupStatus {
    let consensus::Status { member, leader, is_leader, term, last_index, applied_index } = group.status();
    // Nodes compare the hash at the index, so both must come from the same view of the state.
    let applied = group.local().applied().ok().and_then(|applied| Some((applied.position?.index, applied.state_hash)));
    let (applied_index, state_hash) = applied.map_or((applied_index, None), |(index, hash)| (index, Some(hash)));
    let members = if is_leader { group.members().members } else { Vec::new() };
    let follower = |member: Member| Follower {
        member: member.id,
        matched_index: member.matched_index,
        last_contact: member.last_contact,
    };
    let followers = members.into_iter().map(follower).collect();
    GroupStatus { member, generation, leader, term, last_index, applied_index, state_hash, followers }
}
