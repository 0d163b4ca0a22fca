//! Dispatches the messages that arrive from other nodes.
//!
//! 1. A Raft message goes to the group and generation that it names, or on to the node that it names (`cache_group/relay.rs`).
//! 2. Any other request goes to the module that handles it. Raft messages and most requests must first pass the fence,
//!    which refuses processes that this node has not accepted.
//! 3. Some requests are for the leader of the `values` group. Any other node replies `NotLeader`, with the leader's
//!    address if it knows it.
//!
//! The crates above also use [`PeerService`] to ask the leader, and to read the cluster's status and feature level.

use std::{
    sync::{
        Arc, OnceLock, Weak,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use consensus::{
    Group, Member,
    transport::wire::{Frames, GroupId, Refusal, Route},
};
use feed::History;
use futures_util::{FutureExt, future::BoxFuture, stream::BoxStream};
use peer::{
    Inbound, Peers, Sender,
    message::{Ask, Change, Identity, Opaque, Presence, Status, Told},
    turned_away::TurnedAway,
};
use state::{
    Fault,
    feature::{FEATURE_LEVEL, Feature},
    ids::{NodeId, ScopeId, Store},
    settings::Declarations,
};
use storage::Engine;
use tokio::sync::{mpsc, oneshot};

use crate::{
    cache_group::{Cache, relay::Relay},
    cluster::{Cluster, Dispatch},
    data_dir::format::Format,
    feature_level,
    health::HealthReports,
    key_use::KeyUse,
    lease::{barrier, leadership::Leadership},
    members::{admin::Admin, admission, handshake::accept::Handshakes, preferred::Preference, removal, transfer},
    program,
    rate_shares::leader::ShareAllocator,
    renewal::leader::Renewals,
    settings, volume, watched,
};

/// The encoded requests that another node has forwarded, and the way back for their replies. `None` says that nothing was executed.
pub type Forwarded = (Vec<u8>, oneshot::Sender<Option<Vec<u8>>>);

/// Answers other nodes' questions about this node's statistics and health.
pub trait Reporter: Send + Sync {
    /// Returns the encoded report, or `None` if this release does not know the question.
    fn report(self: Arc<Self>, question: Vec<u8>) -> BoxFuture<'static, Option<Vec<u8>>>;

    /// Where and whether this node serves Redis clients.
    fn presence(&self) -> Presence;
}

/// The handlers of peer requests, and this node's interface to the rest of the cluster.
pub struct PeerService {
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) leadership: Leadership,
    pub(crate) renewals: Renewals,
    pub(crate) admin: Admin,
    pub(crate) health: Arc<HealthReports>,
    pub(crate) handshakes: Handshakes,
    pub(crate) preference: Preference,
    pub(crate) shares: ShareAllocator,
    pub(crate) relay: Relay,
    pub(crate) format: Arc<Format>,
    pub(crate) has_highest_level: AtomicBool,
    pub(crate) inbox: OnceLock<mpsc::UnboundedSender<Forwarded>>,
    /// A weak reference, because the reporter owns this service.
    pub(crate) reporter: OnceLock<Weak<dyn Reporter>>,
    /// The use of the Cache's keys.
    pub key_use: Arc<KeyUse>,
    /// The callers that this node refuses.
    pub turned_away: Arc<TurnedAway>,
}

impl PeerService {
    /// Sends a request to the leader of the `values` group, which may be this node.
    ///
    /// Returns [`Told::NotLeader`] if no leader took the request. Returns [`Told::Unknown`] if no reply arrives within
    /// `wait_max`: the request may still take effect.
    pub async fn ask_leader(&self, ask: Ask, wait_max: Duration) -> Told {
        self.cluster.ask_leader(self, ask, wait_max).await
    }

    /// Sends a request to all other members at once. Returns the replies that arrive within `wait_max`.
    pub async fn ask_others(&self, ask: &Ask, wait_max: Duration) -> Vec<Told> {
        self.cluster.ask_others(ask, wait_max).await
    }

    /// Returns the scope's history in `group`, and makes the other nodes keep one too.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub async fn watch<E: Engine>(&self, group: &Group<E>, scope: ScopeId) -> Result<Arc<History>, Fault> {
        watched::begin(&self.cluster, group, scope).await
    }

    /// Makes all nodes write whole values under a prefix, as long as the result is [kept](feed::Prefixes::keep).
    pub async fn watch_values(&self, history: &History, (store, scope): (Store, ScopeId), prefix: &[u8]) -> Arc<[u8]> {
        let (kept, is_first) = history.prefixes.keep(prefix);
        watched::announce_prefixes(&self.cluster, store, Vec::from_iter(is_first.then(|| (scope, kept.to_vec()))))
            .await;
        kept
    }

    /// Opens the queue of forwarded requests, which their senders bound. Only the first call gets any.
    pub fn open_inbox(&self) -> mpsc::UnboundedReceiver<Forwarded> {
        let (sender, receiver) = mpsc::unbounded_channel();
        self.inbox.get_or_init(|| sender);
        receiver
    }

    /// Sets the source of this node's reports. Only the first call has an effect.
    pub fn report_with(&self, reporter: Weak<dyn Reporter>) {
        self.reporter.get_or_init(|| reporter);
    }

    /// The client for requests to other nodes.
    pub fn peers(&self) -> &Peers {
        &self.cluster.peers
    }

    /// The address that the member announced in its handshake, or else its address in the Raft membership.
    pub fn address_of(&self, member: &Member) -> String {
        self.cluster.address_of(member)
    }

    /// This node's status in both groups.
    pub fn status(&self) -> Status {
        self.cluster.status()
    }

    /// This node's presence. `None` while it starts or stops.
    pub fn presence(&self) -> Option<Presence> {
        Some(self.reporter.get()?.upgrade()?.presence())
    }

    /// The cluster's feature level, as far as this node has applied the log.
    pub fn level(&self) -> u32 {
        // A level never falls, so the state need not be read again once it has the highest.
        if self.has_highest_level.load(Ordering::Relaxed) {
            return FEATURE_LEVEL;
        }
        let level = feature_level::current(&self.cluster);
        self.has_highest_level.fetch_or(level == FEATURE_LEVEL, Ordering::Relaxed);
        level
    }

    /// The settings of all members that have declared theirs. This node is always among them.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub fn declarations(&self) -> Result<Declarations, Fault> {
        settings::of_members(&self.cluster)
    }

    /// Whether a member has yet to declare its settings.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub fn is_any_undeclared(&self) -> Result<bool, Fault> {
        settings::is_any_undeclared(&self.cluster)
    }

    /// The most keys and values that every member's volume should hold. Only the leader knows it, and `None` says that it does not yet.
    pub fn stored_bytes_max(&self) -> Option<u64> {
        volume::stored_bytes_max(&self.cluster, &self.health)
    }

    /// Whether the feature may be used.
    #[inline]
    pub fn has(&self, feature: Feature) -> bool {
        feature.is_in(self.level())
    }

    /// Asks every other member whether it supports the feature level.
    ///
    /// # Errors
    /// A sentence that names the first member that does not support the level or does not reply.
    pub async fn find_laggard(&self, level: u32) -> Result<(), String> {
        feature_level::find_laggard(&self.cluster, level).await
    }

    /// The members whose executable was replaced since they started, or whose release is older than another member's.
    /// Members that do not reply within `wait_max` are left out.
    pub async fn outdated_nodes(&self, wait_max: Duration) -> Vec<NodeId> {
        program::outdated_nodes(&self.cluster, wait_max).await
    }

    async fn dispatch(&self, ask: Ask) -> Told {
        let Self { cluster, leadership, renewals, admin, handshakes, shares, format, inbox, reporter, .. } = self;
        match ask {
            Ask::Identify => Told::Identity(Identity {
                cluster_id: Some(cluster.id),
                node: cluster.node,
                address: cluster.address.clone(),
            }),
            Ask::Status => Told::Status(Box::new(cluster.status())),
            Ask::AwaitApplied { index, wait_ms } => cluster.await_applied(index, Duration::from_millis(wait_ms)).await,
            Ask::Join(_) | Ask::Change(_) | Ask::Prefer(_) | Ask::Renew(_) | Ask::Barrier { .. } | Ask::Shares(_)
                if !cluster.values.status().is_leader =>
            {
                cluster.not_leader()
            }
            Ask::Join(newcomer) => admission::join(admin, newcomer, &self.turned_away).await,
            Ask::Change(Change::Add { address }) => admission::add(admin, &address).await,
            Ask::Change(Change::Remove { node }) => removal::remove(admin, node).await,
            Ask::Change(Change::Transfer { node }) => transfer::transfer(admin, node).await,
            Ask::Prefer(node) => self.preference.grant(admin, node).await,
            Ask::Volume(report) => volume::receive(cluster, &self.health, report).await,
            Ask::Renew(renewal) => renewals.renew(renewal).await,
            Ask::Barrier { wait_ms } => barrier::pass(leadership, Duration::from_millis(wait_ms)).await,
            Ask::HashAt { generation, index } => Told::Hash(cluster.hash_at(generation, index)),
            Ask::TransferCache { node } => transfer::transfer_cache(cluster, node).await,
            Ask::Handshake(hello) => handshakes.greet(hello).await,
            Ask::Process => Told::Process { node: cluster.node, process: cluster.process },
            Ask::Time => Told::Refused("this question is retired".to_owned()),
            Ask::FeatureLevel => Told::FeatureLevel(FEATURE_LEVEL),
            Ask::AllowedLevel => Told::FeatureLevel(cluster.level_max),
            Ask::PinLevel(level) if level > cluster.level_max => Told::Refused(feature_level::held_by(cluster.node)),
            Ask::PinLevel(level) => feature_level::pin(format, level).map_or_else(Told::Refused, |()| Told::Done),
            Ask::Program => Told::Program(program::own()),
            Ask::Execute(Opaque(requests)) => {
                let (way_back, replies) = oneshot::channel();
                let is_queued = inbox.get().is_some_and(move |inbox| inbox.send((requests, way_back)).is_ok());
                match replies.await {
                    Ok(Some(replies)) => Told::Executed(Opaque(replies)),
                    Err(_) if is_queued => Told::Unknown,
                    Ok(None) | Err(_) => Told::NotLeader(None),
                }
            }
            Ask::Report(Opaque(question)) => match reporter.get().and_then(Weak::upgrade) {
                Some(reporter) => reporter.report(question).await.map(Opaque).map_or(Told::Unknown, Told::Report),
                None => Told::Unknown,
            },
            Ask::Presence => self.presence().map_or(Told::Unknown, Told::Presence),
            Ask::Watched { store, scopes } => {
                watched::note(cluster, store, scopes.into_iter().map(|scope| (scope, None)).collect()).await
            }
            Ask::WatchedPrefixes(store, prefixes) => {
                watched::note(
                    cluster,
                    store,
                    prefixes.into_iter().map(|(scope, prefix)| (scope, Some(prefix))).collect(),
                )
                .await
            }
            Ask::KeysUsed(uses) => {
                self.key_use.receive(uses);
                Told::Done
            }
            Ask::UsePage(from) => Told::UsePage(self.key_use.page(from).await),
            Ask::Shares(report) => shares.answer(leadership, report).await.unwrap_or_else(|| cluster.not_leader()),
        }
    }

    fn running_cache(&self) -> Result<Arc<Cache>, Refusal> {
        self.cluster.cache.load_full().ok_or_else(|| Refusal("this node has no member of the cache group".to_owned()))
    }
}

impl Dispatch for PeerService {
    fn answer(&self, ask: Ask) -> BoxFuture<'_, Told> {
        self.dispatch(ask).boxed()
    }
}

impl Inbound for PeerService {
    fn group_call(&self, sender: Sender, route: Route, message: Bytes) -> BoxFuture<'_, Result<Bytes, Refusal>> {
        async move {
            self.cluster.fence.check_member(sender)?;
            match route.group {
                GroupId::Values => self.cluster.values.receive(&route, message).await,
                GroupId::Cache { .. } => match self.relay.next_hop(&route) {
                    Some(hop) => self.relay.pass_call(hop, message).await,
                    None => self.running_cache()?.group.receive(&route, message).await,
                },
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
            self.cluster.fence.check_member(sender)?;
            match route.group {
                GroupId::Values => self.cluster.values.receive_stream(&route, frames).await,
                GroupId::Cache { .. } => match self.relay.next_hop(&route) {
                    Some(hop) => self.relay.pass_stream(hop, frames).await,
                    None => self.running_cache()?.group.receive_stream(&route, frames).await,
                },
            }
        }
        .boxed()
    }

    fn ask(&self, sender: Sender, ask: Ask) -> BoxFuture<'_, Result<Told, Refusal>> {
        async move {
            let needs_no_handshake = match &ask {
                Ask::Identify | Ask::Process | Ask::Handshake(_) | Ask::Status | Ask::Program => true,
                Ask::Join(newcomer) => {
                    !self.cluster.values.members().members.iter().any(|it| it.id.node == newcomer.node)
                }
                _ => false,
            };
            if !needs_no_handshake {
                self.cluster.fence.check(sender)?;
            }
            Ok(self.dispatch(ask).await)
        }
        .boxed()
    }
}
