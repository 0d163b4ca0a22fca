//! What this node does for its peers, and how it asks the leader.
//!
//! 1. Messages of the Raft groups go to the group and generation that they name.
//! 2. Questions are answered in [`PeerService::answer`], which hands them on: joining and changes of the cluster to
//!    `members/`, leases and barriers to `lease/leader.rs`, state hashes to `health/divergence.rs`, rate limits to
//!    `rate_shares/leader.rs`.
//! 3. Some of them only the leader of the `values` group can answer. Any other node answers who leads.
//! 4. [`PeerService::ask_leader`] is the other end. It asks the leader wherever it is, this node included.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError},
    time::Duration,
};

use arc_swap::ArcSwapOption;
use bytes::Bytes;
use consensus::{
    Group, Member,
    env::Env,
    transport::wire::{Frames, GroupId, Refusal, Route},
    types::MemberId,
};
use futures_util::{FutureExt, future::BoxFuture, stream::BoxStream};
use peer::{
    Inbound, Peers, Sender,
    fence::Fence,
    message::{Ask, Follower, GroupStatus, Identity, Leader, Status, Told},
};
use state::{applied::FEATURE_LEVEL, ids::NodeId};
use storage::disk::DiskEngine;
use tokio::time::{Instant, timeout};
use uuid::Uuid;

use super::{
    cache_group::{Cache, suspicion::SuspicionReports},
    data_dir::format::Format,
    health::HealthReports,
    lease::{held::HeldLease, leadership::Leadership},
    members::handshake::Handshakes,
    program,
    rate_shares::leader::ShareAllocator,
    timing::NODE_LEASE,
};

/// The node, as its peers and its own tasks see it.
pub struct PeerService {
    pub(super) node: NodeId,
    /// Which process of the node this is: a random number.
    pub(super) process: u64,
    pub(super) public_url: String,
    pub(super) values: Group<DiskEngine>,
    pub(super) cache: Arc<ArcSwapOption<Cache>>,
    pub(super) peers: Peers,
    pub(super) lease: Arc<HeldLease>,
    pub(super) leadership: Leadership,
    pub(super) handshakes: Handshakes,
    pub(super) format: Format,
    /// Held while a removal is under way. A removal first waits for its node's lease, and decides after that. Two at a
    /// time would each be decided as if the other were not there.
    pub(super) removal: Arc<tokio::sync::Mutex<()>>,
    cluster_id: Arc<OnceLock<Uuid>>,
    address: String,
    suspicions: Mutex<SuspicionReports>,
    health: Arc<Mutex<HealthReports>>,
    shares: ShareAllocator,
}

/// What the service is made of.
pub(super) struct Parts {
    /// A random number that names this process.
    pub(super) process: u64,
    pub(super) handshakes: Handshakes,
    pub(super) format: Format,
    pub(super) cluster_id: Arc<OnceLock<Uuid>>,
    pub(super) address: String,
    pub(super) public_url: String,
    pub(super) env: Arc<dyn Env>,
    pub(super) values: Group<DiskEngine>,
    pub(super) cache: Arc<ArcSwapOption<Cache>>,
    pub(super) peers: Peers,
    pub(super) lease: Arc<HeldLease>,
}

impl PeerService {
    pub(super) fn new(parts: Parts) -> Self {
        let Parts { process, handshakes, format, cluster_id, address, public_url, env, values, cache, peers, lease } =
            parts;
        let node = values.member().node;
        let leadership = Leadership::new(values.clone(), env);
        let (suspicions, health, shares) = (Mutex::default(), Arc::default(), ShareAllocator::default());
        Self {
            node,
            process,
            public_url,
            values,
            cache,
            peers,
            lease,
            leadership,
            handshakes,
            format,
            removal: Arc::default(),
            cluster_id,
            address,
            suspicions,
            health,
            shares,
        }
    }

    /// The node's peer address.
    pub(super) fn address(&self) -> &str {
        &self.address
    }

    /// The time by which leases are counted.
    pub fn now(&self) -> Duration {
        self.leadership.now()
    }

    /// The leader's side of the leases.
    pub(super) fn leadership(&self) -> Leadership {
        self.leadership.clone()
    }

    /// The way to the other nodes.
    pub fn peers(&self) -> &Peers {
        &self.peers
    }

    /// Which process of each node is heard.
    pub(super) fn fence(&self) -> &Fence {
        &self.handshakes.fence
    }

    /// Where a member is reached: by its own word, or else by the membership.
    pub fn address_of(&self, member: &Member) -> String {
        self.peers.address_of(member.id.node, &member.peer.address)
    }

    pub(super) fn suspicions(&self) -> MutexGuard<'_, SuspicionReports> {
        self.suspicions.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn health(&self) -> MutexGuard<'_, HealthReports> {
        self.health.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Tells which nodes' disks are full, whenever it is asked; on the leader.
    pub(super) fn full_nodes(&self) -> impl Fn() -> BTreeSet<NodeId> + Send + Sync + 'static {
        let (health, leadership) = (self.health.clone(), self.leadership.clone());
        move || health.lock().unwrap_or_else(PoisonError::into_inner).disks.full(leadership.now())
    }

    /// The leader of the `values` group, while it is heard of. A learner never looks for another one, and so it goes on
    /// naming the last one that it knew.
    pub(super) fn heard_leader(&self) -> Option<MemberId> {
        let is_heard = self.values.quorum_age().is_some_and(|age| age <= NODE_LEASE);
        self.values.status().leader.filter(|_| is_heard)
    }

    /// That this node does not lead, and who does.
    pub(super) fn leader(&self) -> Told {
        let status = self.values.status();
        let leader = status.leader.filter(|leader| leader.node != self.node);
        let members = self.values.members();
        let member = leader.and_then(|leader| members.members.into_iter().find(|member| member.id == leader));
        Told::NotLeader(member.map(|member| Leader { node: member.id.node, address: self.address_of(&member) }))
    }

    /// Asks the leader of the `values` group, wherever it is. Answers [`Told::NotLeader`] when it cannot be found.
    pub async fn ask_leader(&self, ask: Ask, wait_max: Duration) -> Told {
        if self.values.status().is_leader {
            // In a box: whatever the service does is a part of each handler's future else.
            return timeout(wait_max, Box::pin(self.answer(ask))).await.unwrap_or(Told::Unknown);
        }
        match self.leader() {
            Told::NotLeader(Some(leader)) => match self.peers.ask(&leader.address, &ask, wait_max).await {
                Ok(told) => told,
                Err(consensus::transport::wire::WireError::Broken(_)) => Told::Unknown,
                Err(_) => Told::NotLeader(None),
            },
            other => other,
        }
    }

    async fn answer(&self, ask: Ask) -> Told {
        match ask {
            Ask::Identify => Told::Identity(Identity {
                cluster_id: self.cluster_id.get().copied(),
                node: self.node,
                address: self.address.clone(),
            }),
            Ask::Status => Told::Status(Box::new(self.status())),
            Ask::AwaitApplied { index, wait_ms } => self.await_applied(index, Duration::from_millis(wait_ms)).await,
            Ask::Join(_) | Ask::Change(_) | Ask::Renew(_) | Ask::Barrier { .. } | Ask::Shares(_)
                if !self.values.status().is_leader =>
            {
                self.leader()
            }
            Ask::Join(newcomer) => self.join(newcomer).await,
            Ask::Change(change) => self.change(change).await,
            Ask::Renew(renewal) => self.renew(renewal).await,
            Ask::Barrier { wait_ms } => self.barrier(Duration::from_millis(wait_ms)).await,
            Ask::HashAt { generation, index } => Told::Hash(self.hash_at(generation, index)),
            Ask::TransferCache { node } => self.transfer_cache(node).await,
            Ask::Handshake(hello) => self.greet(hello).await,
            Ask::Process => Told::Process { node: self.node, process: self.process },
            Ask::Time => Told::Time { now_ms: self.values.measured_time_ms() },
            Ask::FeatureLevel => Told::FeatureLevel(FEATURE_LEVEL),
            Ask::PinLevel(level) => self.pin_level(level).map_or_else(Told::Refused, |()| Told::Done),
            Ask::Program => Told::Program(program::own()),
            Ask::Shares(report) => self.shares.answer(&self.leadership, report).await.unwrap_or_else(|| self.leader()),
        }
    }

    /// This node's view of both groups.
    pub fn status(&self) -> Status {
        let cache = self.cache.load();
        Status {
            node: self.node,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            values: group_status(&self.values, 0),
            cache: cache.as_ref().map(|cache| group_status(&cache.group, cache.generation)),
        }
    }

    /// Answers when this process has applied so much.
    pub(super) async fn await_applied(&self, index: u64, wait_max: Duration) -> Told {
        if self.values.await_applied(index, Instant::now() + wait_max).await {
            Told::Applied { process: self.process }
        } else {
            Told::Unknown
        }
    }
}

fn group_status<E: storage::Engine>(group: &Group<E>, generation: u64) -> GroupStatus {
    let consensus::Status { member, leader, is_leader, term, last_index, applied_index } = group.status();
    // Index and hash out of one view: they are compared between nodes.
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

impl Inbound for PeerService {
    fn group_call(&self, sender: Sender, route: Route, message: Bytes) -> BoxFuture<'_, Result<Bytes, Refusal>> {
        async move {
            self.fence().check_member(sender)?;
            match route.group {
                GroupId::Values => self.values.receive(&route, message).await,
                GroupId::Cache { .. } => self.running_cache()?.group.receive(&route, message).await,
            }
        }
        .boxed()
    }

    fn group_stream(
        &self,
        sender: Sender,
        route: Route,
        frames: Frames,
    ) -> BoxFuture<'_, Result<BoxStream<'static, Bytes>, Refusal>> {
        async move {
            self.fence().check_member(sender)?;
            match route.group {
                GroupId::Values => self.values.receive_stream(&route, frames).await,
                GroupId::Cache { .. } => self.running_cache()?.group.receive_stream(&route, frames).await,
            }
        }
        .boxed()
    }

    fn ask(&self, sender: Sender, ask: Ask) -> BoxFuture<'_, Result<Told, Refusal>> {
        async move {
            let is_for_all = match &ask {
                Ask::Identify | Ask::Process | Ask::Handshake(_) | Ask::Status | Ask::Program => true,
                Ask::Join(newcomer) => !self.values.members().members.iter().any(|it| it.id.node == newcomer.node),
                _ => false,
            };
            if !is_for_all {
                self.fence().check(sender)?;
            }
            Ok(self.answer(ask).await)
        }
        .boxed()
    }
}

impl PeerService {
    fn running_cache(&self) -> Result<Arc<Cache>, Refusal> {
        self.cache.load_full().ok_or_else(|| Refusal("this node has no member of the cache group".to_owned()))
    }
}
