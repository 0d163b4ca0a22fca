//! The task that manages this node's member of the cache group: it observes, calls `decide`, and executes the step.

use std::{
    collections::{BTreeMap, BTreeSet},
    future::Future,
    sync::Arc,
    time::Duration,
};

use anyhow::bail;
use arc_swap::ArcSwapOption;
use consensus::{
    Error, Group, Rest,
    env::Env,
    types::{MemberId, Peer},
};
use state::{
    command::{Command, Registry},
    ids::NodeId,
    outcome::{Done, Outcome, Rejection},
    registry::{RegistryState, Standing},
    settings::Capacity,
};
use storage::disk::DiskEngine;
use tokio::{
    runtime::Handle,
    time::{Instant, sleep, timeout},
};

use super::{
    Cache,
    decide::{LeaderView, Observation, Step, decide},
    member::{self, Limits},
    relay::Relay,
    suspicion::{OwnSuspicion, SuspicionExchange},
};
use crate::{
    runtimes::run_on,
    shutdown_reason::{End, ShutdownSender},
    timing::{
        CHANGE_WAIT_MAX, CONTACT_AGE_MAX, HAND_OVER_PAUSE, HAND_OVER_WAIT_MAX, NODE_LEASE, POLL_INTERVAL,
        RAFT_LEASE_AND_MARGIN, STEP_WAIT_MAX,
    },
};

/// The state of the driver task.
pub(crate) struct Driver {
    /// The `values` group, which keeps the registry.
    pub(crate) values: Group<DiskEngine>,
    /// This node's peer address. Empty on a node without peers.
    pub(crate) address: String,
    /// This process's member; empty while there is none.
    pub(crate) cache: Arc<ArcSwapOption<Cache>>,
    /// The transport to the other members.
    pub(crate) wire: Relay,
    /// Time and randomness.
    pub(crate) env: Arc<dyn Env>,
    /// Where the members' tasks run.
    pub(crate) runtime: Handle,
    /// Passes suspicions to the lease renewals, and the leader's orders back.
    pub(crate) suspicion_exchange: Arc<SuspicionExchange>,
    /// How long a generation may lack a leader with a quorum before this process suspects it.
    pub(crate) reset_after: Duration,
    pub(crate) capacity: Capacity,
    pub(crate) buffer_bytes: usize,
    pub(crate) backlog_bytes_max: u64,
    /// Shuts the node down when its member fails.
    pub(crate) shutdown: ShutdownSender,
    /// The incarnation under which this process is registered.
    pub(crate) incarnation: Option<u64>,
    /// Tracks how long the current generation has lacked a quorum.
    pub(crate) own_suspicion: OwnSuspicion,
    /// The generation and term in which this node, as the cache leader, last read the registry.
    pub(crate) informed: Option<(u64, u64)>,
    /// When this node last tried to transfer the cache group's leadership.
    pub(crate) handed_over: Option<Duration>,
}

impl Driver {
    /// Runs until the task is aborted.
    pub(crate) async fn run(mut self) {
        let (mut timer, mut is_failing) = (self.values.scheduler().timer(POLL_INTERVAL), false);
        loop {
            match self.step().await {
                Ok(true) => is_failing = false,
                Ok(false) => {
                    is_failing = false;
                    if self.values.is_solitary() && self.cache.load().as_ref().is_some_and(|it| it.group.is_solitary())
                    {
                        timer.wait(Rest::UntilEvent).await;
                    } else {
                        self.values.await_leader_change(Instant::now() + POLL_INTERVAL).await;
                    }
                }
                Err(error) => {
                    if !std::mem::replace(&mut is_failing, true) {
                        tracing::warn!(error = format!("{error:#}"), "a step of the cache group is tried again");
                    }
                    sleep(POLL_INTERVAL).await;
                }
            }
        }
    }

    /// Executes one step. Returns false if the driver should wait before the next one.
    async fn step(&mut self) -> anyhow::Result<bool> {
        if self.cache.load().as_ref().is_some_and(|cache| cache.group.is_outgrown()) {
            // For the registry this is a restart of the node.
            tracing::warn!("this node is too far behind in the Cache: it drops its copy, and joins again");
            self.incarnation = None;
            self.end().await;
        }
        let mut reader = self.values.local();
        let mut seen = self.observe(reader.registry()?);
        if seen.suspects && seen.drop_generation.is_some() {
            // The order may rest on a registration that this node has yet to apply, and that restarts its timer.
            reader = self.values.read(Instant::now() + STEP_WAIT_MAX).await?;
            seen = self.observe(reader.registry()?);
        }
        match decide(&seen) {
            Step::Wait => return Ok(false),
            Step::Register { previous } => self.register(previous).await?,
            Step::Start(start) => {
                self.end().await;
                tracing::info!(generation = start.generation, member = %start.member, "starting in the cache group");
                // Clear the incarnation until the start succeeds. A member that fails to start counts as having run,
                // and its id must never be used again (rule 2).
                let incarnation = self.incarnation.take();
                // Read this from the same view as the registry that named the generation.
                let first_revision = reader.first_revision(start.generation)?;
                let limits = Limits {
                    capacity: self.capacity,
                    buffer_bytes: self.buffer_bytes,
                    backlog_bytes_max: self.backlog_bytes_max,
                    first_revision,
                };
                let scheduler = self.values.scheduler().clone();
                let starting =
                    member::start(start, self.peers(), limits, self.wire.clone(), self.env.clone(), scheduler);
                let cache = run_on(&self.runtime, starting).await?;
                self.incarnation = incarnation;
                let cache = Arc::new(cache);
                self.cache.store(Some(cache.clone()));
                self.values.scheduler().raise();
                self.watch(cache);
            }
            Step::Propose(change) => self.propose(change).await?,
            // The read counts only for the observed term. A leadership that begins later needs its own read.
            Step::ReadRegistry { generation, term } => {
                self.values.read(Instant::now() + STEP_WAIT_MAX).await?;
                self.informed = Some((generation, term));
            }
            Step::AddLearner(id) => {
                let peer = self.peers().remove(&id.node).unwrap_or_default();
                change(self.group()?.add_learner(id, peer)).await?;
            }
            Step::SetVoters(voters) => change(self.group()?.set_voters(voters)).await?,
            Step::RemoveLearner(id) => change(self.group()?.remove_learner(id)).await?,
            Step::Report { generation, change, voters } => self.report(generation, change, voters).await?,
            Step::HandOver => {
                tracing::debug!("this node hears nothing of the values group: another one is to lead the cache");
                self.handed_over = Some(self.env.boottime());
                self.group()?.hand_over(HAND_OVER_WAIT_MAX).await;
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn observe(&mut self, registry: RegistryState) -> Observation {
        let node = self.values.member().node;
        let cache = self.cache.load_full();
        let quorum_age = cache.as_ref().and_then(|cache| cache.group.quorum_age());
        let values_confirmed = self.values.quorum_age().is_some_and(|age| age <= CONTACT_AGE_MAX);
        let suspects = match registry.nodes.get(&node) {
            Some(Standing::In { generation, .. }) => {
                let now = self.env.boottime();
                self.own_suspicion.note_nodes_out(&registry);
                self.own_suspicion.observe(*generation, quorum_age, values_confirmed, now, self.reset_after)
            }
            Some(Standing::Out { .. } | Standing::Unregistered) | None => {
                // Reset the timer, so that it starts from zero when this process joins the generation.
                self.own_suspicion = OwnSuspicion::default();
                false
            }
        };
        let drop_generation = self.suspicion_exchange.exchange(suspects.then_some(registry.generation));
        Observation {
            node,
            incarnation: self.incarnation,
            leads_values: self.values.status().is_leader,
            generation: cache.as_ref().map(|cache| cache.generation),
            leads: cache.and_then(|cache| leads(&cache, quorum_age, self.informed)),
            drop_generation,
            suspects,
            hears_values: self.values.quorum_age().is_some_and(|age| age <= NODE_LEASE) || self.has_handed_over(),
            registry,
        }
    }

    /// Whether this node tried to transfer the cache group's leadership recently. Without this check the leadership
    /// would circulate forever while no node can reach the `values` group.
    fn has_handed_over(&self) -> bool {
        self.handed_over.is_some_and(|at| self.env.boottime().saturating_sub(at) < HAND_OVER_PAUSE)
    }

    fn group(&self) -> anyhow::Result<Group<storage::memory::MemoryEngine>> {
        match self.cache.load_full() {
            Some(cache) => Ok(cache.group.clone()),
            None => bail!("the member has ended meanwhile"),
        }
    }

    /// The peer address of each node. This node's comes from its configuration, since the membership may be out of
    /// date.
    fn peers(&self) -> BTreeMap<NodeId, Peer> {
        let members = self.values.members().members.into_iter().map(|member| (member.id.node, member.peer));
        let own = (self.values.member().node, Peer { address: self.address.clone() });
        members.chain([own]).collect()
    }

    /// Shuts down this process's member, so that it acknowledges nothing more.
    async fn end(&self) {
        if let Some(cache) = self.cache.swap(None) {
            cache.group.shutdown().await;
        }
    }

    /// Registers a new incarnation. The old member is shut down before the registry declares it gone (rule 1).
    async fn register(&mut self, previous: Option<u64>) -> anyhow::Result<()> {
        self.incarnation = None;
        self.end().await;
        let node = self.values.member().node;
        let nonce = self.env.random_u64();
        let command = Command::Registry(Registry::Register { node, previous, nonce });
        match self.values.submit(command, Instant::now() + STEP_WAIT_MAX).await {
            Ok(Outcome::Done(Done::Registered { node: of, incarnation, nonce: answered }))
                if of == node && answered == nonce =>
            {
                self.await_applied(|registry| {
                    registry.nodes.get(&node).and_then(|standing| standing.incarnation()) >= Some(incarnation)
                })
                .await?;
                self.incarnation = Some(incarnation);
                Ok(())
            }
            // If the reply was lost, the new incarnation stays unused. The next attempt names it as the previous one.
            Err(Error::OutcomeUnknown) | Ok(Outcome::Refused(Rejection::RegistryConflict)) => {
                self.values.read(Instant::now() + STEP_WAIT_MAX).await?;
                Ok(())
            }
            Ok(other) => bail!("the values group answered the cache's registration with {other:?}"),
            Err(error) => Err(error.into()),
        }
    }

    /// Proposes a registry change, then waits until the local registry is current. A refusal only means that another
    /// change came first.
    async fn propose(&self, change: Registry) -> anyhow::Result<()> {
        self.values.submit(Command::Registry(change), Instant::now() + STEP_WAIT_MAX).await?;
        self.values.read(Instant::now() + STEP_WAIT_MAX).await?;
        Ok(())
    }

    /// Reports that the voters match the node set (rule 5).
    ///
    /// The next change of the node set relies on this report, so it must hold even if this member's view is stale. A
    /// quorum therefore confirms the leadership after the registry was read. Any later leader then learns of this
    /// change before it touches the voters, and keeps them equal to the node set until the next change.
    async fn report(&self, generation: u64, change: u64, voters: BTreeSet<MemberId>) -> anyhow::Result<()> {
        let confirmed = self.group()?.confirmed_voters(Instant::now() + CHANGE_WAIT_MAX).await?;
        if confirmed != Some(voters) {
            bail!("the voters of the cache group have changed while they were to be reported");
        }
        self.propose(Registry::Settle { generation, change }).await
    }

    async fn await_applied(&self, holds: impl Fn(&RegistryState) -> bool) -> anyhow::Result<()> {
        let until = Instant::now() + STEP_WAIT_MAX;
        while !holds(&self.values.local().registry()?) {
            if Instant::now() >= until {
                bail!("this node does not apply what the leader has committed");
            }
            self.values.await_leader_change(until).await;
        }
        Ok(())
    }

    /// Shuts the node down if this member fails. A member that was stopped on purpose is no longer the running one and
    /// is ignored. Members are compared by pointer, because the next generation's member may have the same id.
    fn watch(&self, watched: Arc<Cache>) {
        let (running, shutdown) = (self.cache.clone(), self.shutdown.clone());
        tokio::spawn(async move {
            let said = watched.group.fault().await;
            if running.load_full().is_some_and(|running| Arc::ptr_eq(&running, &watched)) {
                shutdown.send_replace(Some(End::Fault(said)));
            }
        });
    }
}

/// Awaits a membership change of the cache group, with a timeout. Without a quorum the change would block the driver
/// for as long as this member leads, and the driver could neither suspect nor replace the generation. The next
/// observation shows whether the change took effect.
async fn change(change: impl Future<Output = Result<(), Error>>) -> anyhow::Result<()> {
    match timeout(CHANGE_WAIT_MAX, change).await {
        Ok(done) => Ok(done?),
        Err(_) => bail!("a change of the cache group's members takes too long"),
    }
}

/// The leader's view of the group, if this member is the leader and has had a quorum recently.
fn leads(cache: &Cache, quorum_age: Option<Duration>, informed: Option<(u64, u64)>) -> Option<LeaderView> {
    let status = cache.group.status();
    let has_quorum = quorum_age.is_some_and(|age| age <= RAFT_LEASE_AND_MARGIN);
    (status.is_leader && has_quorum).then(|| LeaderView {
        members: cache.group.members(),
        last_index: status.last_index,
        term: status.term,
        is_informed: informed == Some((cache.generation, status.term)),
    })
}
