//! Builds a new group from the data of one surviving member, or from a backup. This is used after the old group has
//! lost its majority, or to run a copy next to it.
//!
//! 1. [`Survivor::open`] applies the whole log to the state, including entries not known to be committed. No other
//!    member can say which were committed, and a client requested each of them. This happens in memory, and leaves the
//!    store unchanged. The log changes only if a crash had interrupted a snapshot installation
//!    (`group/startup_check.rs`).
//! 2. [`Survivor::hand_to`] atomically and durably turns the state into that of a one-member group. The old log is then
//!    no longer needed.
//! 3. [`begin_log`] starts the new member's log where the state ends.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::Arc,
    time::Duration,
};

use openraft::{storage::RaftLogStorage, vote::leader_id_std::LeaderId};
use state::{
    applied::{Applied, Totals},
    apply::StateMachine,
    ids::Position,
};
use storage::Engine;

use crate::{
    apply::{decode_applied, encode_membership, replay::replay_before, state_machine::Machine},
    backpressure::{Backpressure, policy::CheckpointPolicy},
    env::Env,
    group::startup_check::join_log_and_state,
    log::{LocalLog, noted, pins::LogPins},
    types::{MemberId, Membership, Peer, TypeConfig, Vote, log_id, position},
};

/// The data of a surviving member.
pub struct Survivor<E: Engine> {
    machine: Machine<E>,
    findings: Findings,
}

/// A summary of the surviving data, for the operator to review before recovering.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Findings {
    /// The last entry.
    pub last: Position,
    /// How many entries follow the last one that is known to be committed.
    pub unconfirmed: u64,
    /// The group's time in the last entry that holds commands, in milliseconds, or 0 if there was none.
    pub time_unix_ms: u64,
    /// Sums over the data.
    pub totals: Totals,
    /// The members of the group, as far as this one has heard.
    pub peers: BTreeMap<MemberId, Peer>,
    /// The voters among them.
    pub voters: BTreeSet<MemberId>,
}

impl<E: Engine> Survivor<E> {
    /// Reads a member's whole log and applies it in memory.
    ///
    /// # Errors
    /// A message for the operator, if the log or the state cannot be read or they are inconsistent.
    pub async fn open<L>(mut log: L, machine: StateMachine<E>, env: Arc<dyn Env>) -> Result<Self, String>
    where
        L: RaftLogStorage<TypeConfig> + LocalLog + Clone,
    {
        join_log_and_state("values", &mut log, machine.applied().position).await?;
        let unreadable = |error: io::Error| format!("the log cannot be applied: {error}");
        let committed = log.read_committed().await.map_err(unreadable)?.as_ref().map(position);
        let last = log.get_log_state().await.map_err(unreadable)?.last_log_id;
        // Disable checkpoints, because the state on disk must change in one step.
        let policy = CheckpointPolicy { applied_bytes: u64::MAX, interval: Duration::MAX, dirty_bytes_max: u64::MAX };
        let backpressure = Arc::new(Backpressure::new(policy, Arc::new(|| false)));
        let mut machine = Machine::new(machine, backpressure, Arc::new(log.clone()), LogPins::default(), env.clone());
        let committed_index = committed.max(machine.applied().position).map_or(0, |position| position.index);
        let end = last.map_or(0, |last| last.index + 1);
        replay_before(end, &mut machine, &mut log, &env).await.map_err(unreadable)?;
        let applied = machine.applied();
        let last = applied.position.ok_or("there is no data: this node has never received any")?;
        let (_, membership) = decode_applied(applied).map_err(|error| error.to_string())?;
        let findings = Findings {
            last,
            unconfirmed: last.index.saturating_sub(committed_index),
            time_unix_ms: applied.time_unix_ms,
            totals: applied.totals,
            peers: membership.nodes().map(|(id, peer)| (*id, peer.clone())).collect(),
            voters: membership.voter_ids().collect(),
        };
        Ok(Self { machine, findings })
    }

    /// Returns the summary of the data.
    pub fn findings(&self) -> &Findings {
        &self.findings
    }

    /// Hands the state to a new group whose only member is `member`, and returns the position of its last entry. The
    /// change is durable on return. After an error the disk is unchanged.
    ///
    /// # Errors
    /// A message for the operator, if the disk fails or is full.
    pub fn hand_to(mut self, member: MemberId) -> Result<Position, String> {
        hand_over(self.machine.state(), member)?;
        Ok(self.findings.last)
    }
}

/// Hands a state to a new group whose only member is `member`. The change is durable on return. After an error the disk
/// is unchanged.
///
/// # Errors
/// A message for the operator, if the disk fails or is full.
pub fn hand_over<E: Engine>(state: &mut StateMachine<E>, member: MemberId) -> Result<(), String> {
    let membership = Membership::new(vec![[member].into()], BTreeMap::from([(member, Peer::default())]))
        .expect("a membership of one voter, who is there");
    state.hand_to(member.node, &encode_membership(&membership)).map_err(|fault| fault.to_string())?;
    state.engine().checkpoint().map_err(|error| error.to_string())?;
    Ok(())
}

/// Whether the state was already handed to the new group of `member`.
///
/// # Errors
/// A message for the operator, if the state's membership cannot be read.
pub fn was_handed_to(applied: &Applied, member: MemberId) -> Result<bool, String> {
    let (_, membership) = decode_applied(applied).map_err(|error| error.to_string())?;
    Ok(membership.get_node(&member).is_some())
}

/// Durably starts the log of `member` after `applied`, the last entry of the state that was handed to it.
///
/// # Errors
/// If the log cannot be written.
pub async fn begin_log<L>(log: &mut L, member: MemberId, applied: Position) -> io::Result<()>
where
    L: RaftLogStorage<TypeConfig> + LocalLog,
{
    log.purge(log_id(applied)).await?;
    // Save a vote in the state's last term, so that the member's first election uses the next term.
    let leader_id = LeaderId { term: applied.term, voted_for: member };
    log.save_vote(&Vote { leader_id, committed: false }).await?;
    noted(log.note_committed(applied).await)
}
