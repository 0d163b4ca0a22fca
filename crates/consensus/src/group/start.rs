//! Starts a member of a group.
//!
//! 1. The log and the state must be consistent with each other, and belong to this member (`startup_check`).
//! 2. Committed entries that the state lacks are replayed (`apply/replay.rs`).
//! 3. openraft starts with the log, the state machine and the network.
//!    A member that has followed a leader then neither votes nor campaigns for one lease, which it may have promised.
//! 4. The other tasks start: the disk watchdog, checkpoints, proposals, and follower reads.

use std::{
    marker::PhantomData,
    sync::{Arc, atomic::AtomicU64},
    time::Duration,
};

use openraft::{Config, Raft, SnapshotPolicy, storage::RaftLogStorage};
use state::apply::StateMachine;
use storage::Engine;
use tokio::{sync::watch, time::Instant};

use super::{
    Group, Inner,
    fault::FirstFault,
    options::Options,
    startup_check::{self, check_that_state_is_ours, join_log_and_state},
};
use crate::{
    apply::{replay::replay, state_machine::Machine},
    backpressure::Backpressure,
    checkpoint::{
        cancellation::Cancellation,
        checkpointer::{CheckpointStatus, Checkpointer},
        compactor::Compactor,
        slow_follower::CuttableStreams,
        source::CheckpointSource,
    },
    clock::Clock,
    election::{
        SILENT_TIMEOUTS,
        backoff::Backoff,
        disk_watchdog::DiskWatchdog,
        slow_votes::{SlowVotes, VotingLog},
        unreachable_leader::{LastRequests, ReachabilityCheck},
    },
    env::Env,
    leadership::Leadership,
    log::{LocalLog, pins::LogPins},
    outbound::Network,
    propose::{forward::Forwarder, memory_limit::MemoryLimit, queues::ProposalQueues},
    read::{follower::FollowerReads, lease_read::LeaseRead, quiet_period::QuietPeriod},
    time_keeper::Keeper,
    transport::{contact::Contact, peer_client::PeerClient, snapshot_streams::SnapshotStreams, wire::Wire},
    types::TypeConfig,
};

/// The clients for calls and streams to the other members, with the [`Wire`] type erased.
pub(super) struct PeerClients {
    peers: PeerClient,
    streams: CuttableStreams,
}

impl PeerClients {
    pub(super) fn over<W: Wire>(options: &Options, wire: W) -> Self {
        let peers = PeerClient::new(options.group, options.member, wire.clone());
        Self { peers, streams: CuttableStreams::new(wire) }
    }
}

impl<E: Engine> Group<E> {
    /// Starts a member on the current runtime. The runtime must be dedicated to the group, so that no other work delays
    /// it.
    ///
    /// # Errors
    /// A message for the operator, if the log or the state cannot be read or they are inconsistent.
    pub async fn start<L, W>(
        options: Options,
        log: L,
        wire: W,
        machine: StateMachine<E>,
        env: Arc<dyn Env>,
    ) -> Result<Self, String>
    where
        L: RaftLogStorage<TypeConfig> + LocalLog + Clone,
        W: Wire,
    {
        let clients = PeerClients::over(&options, wire);
        Self::start_with(options, log, clients, machine, env).await
    }

    pub(super) async fn start_with<L>(
        options: Options,
        mut log: L,
        clients: PeerClients,
        mut machine: StateMachine<E>,
        env: Arc<dyn Env>,
    ) -> Result<Self, String>
    where
        L: RaftLogStorage<TypeConfig> + LocalLog + Clone,
    {
        let PeerClients { peers, streams } = clients;
        let vote = startup_check::vote(&options, &mut log).await?;
        check_that_state_is_ours(&options, machine.applied(), vote.as_ref(), &mut log).await?;
        join_log_and_state(options.name(), &mut log, machine.applied().position).await?;
        machine.pace(|| _ = fair::checkpoint());
        let shared = machine.shared();
        let engine = machine.engine().clone();
        let lag_bytes_max = if engine.volume().is_some() { u64::MAX } else { options.backlog_bytes_max };
        let backpressure = Backpressure::new(options.checkpoints, options.log_disk_full.clone());
        let backpressure = Arc::new(backpressure.with_lag(lag_bytes_max).on(engine.volume()));
        let local_log: Arc<dyn LocalLog> = Arc::new(log.clone());
        let source = CheckpointSource {
            engine,
            shared: shared.clone(),
            log: local_log.clone(),
            env: env.clone(),
            pins: LogPins::default(),
            lag_bytes_max,
            stream_cutter: streams.stream_cutter.clone(),
            cancellation: Cancellation::default(),
        };
        source.pins.keep_unarchived(options.unarchived_bytes_max);
        let mut machine =
            Machine::new(machine, backpressure.clone(), local_log.clone(), source.pins.clone(), env.clone());
        machine.resume().map_err(|error| format!("the {} group cannot start: {error}", options.name()))?;
        replay(&mut machine, &mut log, &env)
            .await
            .map_err(|error| format!("the {} group cannot start: {error}", options.name()))?;
        let (feed, charge, long_entry) = (machine.feed(), machine.charge.clone(), machine.long_entry.clone());
        let (stall, scheduler) = (machine.stall.clone(), options.scheduler.clone());
        machine.scheduler = scheduler.clone();
        let (rebuild, recent_flushes) = (machine.rebuild.clone(), machine.recent_flushes.clone());
        let (recent_hashes, installs, time) = (machine.recent_hashes(), machine.installs(), machine.time());
        if let Some(file) = &options.time_file {
            time.load(file, vote.as_ref().map_or(0, |vote| vote.leader_id.term));
        }
        let clock = Arc::new(Clock::new(env.clone()));
        let contact = Arc::new(Contact::new(clock.clone()));
        let lease_read = Arc::new(LeaseRead::new(options.lease(), clock.clone()));
        let network = Arc::new(Network {
            volume: source.engine.volume().cloned(),
            group: options.group,
            member: options.member,
            streams,
            peers: peers.clone(),
            contact: contact.clone(),
            lease_read: lease_read.clone(),
            // A lost heartbeat delays the next one by this long, which must stay below the election timeout.
            heartbeat_wait_max: options.election_timeout.saturating_sub(options.heartbeat / 2).max(options.heartbeat),
            env: env.clone(),
            engine: PhantomData::<fn() -> E>,
        });
        let config = raft_config(&options)?;
        let slow_votes =
            Arc::new(SlowVotes::new(options.member, options.election_timeout, peers.clone(), contact.clone()));
        let raft = Raft::new(options.member, Arc::new(config), network, VotingLog(log, slow_votes.clone()), machine)
            .await
            .map_err(|fault| format!("the {} group cannot start: {fault}", options.name()))?;
        contact.follow(raft.metrics());
        lease_read.follow(raft.metrics());
        let (own_raft, jobs) = (raft.clone(), scheduler.clone());
        let leadership = Leadership::follow(raft.server_metrics(), options.name(), move |is_solitary| {
            // The heartbeat's timer runs even if there is nobody to send to.
            if own_raft.runtime_config().is_tick_enabled() == is_solitary {
                own_raft.runtime_config().tick(!is_solitary);
            }
            jobs.raise();
        });
        let watchdog = DiskWatchdog::new(
            raft.clone(),
            local_log.clone(),
            Backoff::new(options.election_timeout),
            slow_votes,
            options.name(),
        );
        let watchdog = tokio::spawn(watchdog.run(scheduler.clone(), leadership.clone())).abort_handle();

        let status = CheckpointStatus { at: Instant::now(), took: Duration::ZERO, count: 0 };
        let (status, checkpoints) = watch::channel(status);
        let fault = FirstFault::default();
        let measured_bytes = Arc::<AtomicU64>::default();
        let checkpointer = Checkpointer {
            measured_bytes: measured_bytes.clone(),
            raft: raft.clone(),
            source: source.clone(),
            backpressure: backpressure.clone(),
            status,
            scheduler: scheduler.clone(),
        };
        let of_checkpoints = fault.clone();
        let checkpointer = tokio::spawn(async move {
            of_checkpoints.note(checkpointer.run().await.to_string());
        });
        let compactor = Compactor {
            source: source.clone(),
            checkpoints: checkpoints.clone(),
            backpressure: backpressure.clone(),
            measured_bytes,
        };
        let of_compaction = fault.clone();
        let compactor = tokio::spawn(async move {
            of_compaction.note(compactor.run().await.to_string());
        });
        let forwarder = Forwarder::new(peers.clone(), leadership.clone(), stall.clone());
        let proposals = ProposalQueues::start(
            raft.clone(),
            local_log,
            forwarder,
            backpressure.clone(),
            time.clone(),
            options.backlog_bytes_max,
        );
        let follower_reads = FollowerReads::start(
            raft.clone(),
            peers.clone(),
            backpressure.clone(),
            time.clone(),
            contact.clone(),
            long_entry.clone(),
            leadership.clone(),
        );
        let last_requests = Arc::<LastRequests>::default();
        let (requests, group) = (last_requests.clone(), options.name());
        let reachability = tokio::spawn(
            ReachabilityCheck { raft: raft.clone(), peers: peers.clone(), requests, group }
                .run(scheduler.clone(), leadership.clone()),
        );
        let (reads, file) = (follower_reads.clone(), options.time_file.clone());
        let keeper = tokio::spawn(
            Keeper { raft: raft.clone(), peers: peers.clone(), reads, time: time.clone(), env, file }
                .run(scheduler.clone(), leadership.clone()),
        );
        let tasks = [
            checkpointer.abort_handle(),
            compactor.abort_handle(),
            watchdog,
            keeper.abort_handle(),
            reachability.abort_handle(),
        ];
        let (id, lease) = (options.group, options.lease());
        let quiet_period = QuietPeriod::new(Instant::now() + options.quiet);
        let memory_limit = MemoryLimit::new(options.state_bytes_max, options.overhead_bytes_max);
        Ok(Self {
            inner: Arc::new(Inner {
                id,
                lease,
                clock,
                recent_hashes,
                feed,
                contact,
                peers,
                last_requests,
                lease_read,
                leadership,
                scheduler,
                quiet_period,
                snapshot_streams: SnapshotStreams::default(),
                rebuild,
                recent_flushes,
                raft,
                shared,
                source,
                bytes_while_behind: 0.into(),
                is_outgrown: false.into(),
                installs,
                charge,
                long_entry,
                stall,
                time,
                proposals,
                follower_reads,
                backpressure,
                memory_limit,
                tasks,
                checkpoints,
                fault,
            }),
        })
    }
}

fn raft_config(options: &Options) -> Result<Config, String> {
    let election_timeout_min = options.election_timeout.as_millis() as u64;
    let config = Config {
        cluster_name: options.name().to_owned(),
        heartbeat_interval: options.heartbeat.as_millis() as u64,
        election_timeout_min,
        election_timeout_max: election_timeout_min * 2,
        enable_pre_vote: Some(true),
        // The checkpointer decides when to make a checkpoint, and each one becomes a snapshot.
        snapshot_policy: SnapshotPolicy::Never,
        // A restarted leader starts as a follower. It would otherwise campaign at once, and disturb its successor.
        enable_leader_restore: Some(false),
        quorum_loss_probe_interval: Some(election_timeout_min * u64::from(SILENT_TIMEOUTS)),
        // The checkpointer also decides what to purge, because it bounds the log in bytes and openraft counts entries.
        max_in_snapshot_log_to_keep: u64::MAX,
        purge_batch_size: 1,
        ..Config::default()
    };
    config.validate().map_err(|error| format!("the {} group's timing is not valid: {error}", options.name()))
}

#[cfg(test)]
mod tests;
