//! Routes a command to the leader, and retries when that is safe.
//!
//! Once a command was proposed or forwarded, only
//! these prove that it was not appended: openraft's `ForwardToLeader`, a reply that says so, a message that the peer
//! refused, and a connection that was never established. Only then is a command retried, so none is applied twice. Any
//! other failure after proposing is [`Error::OutcomeUnknown`].

use std::{pin::pin, sync::Arc, time::Duration};

use futures_util::future::join_all;
use openraft::async_runtime::watch::WatchReceiver as _;
use state::{
    command::{Command, Condition, Write, Writes},
    encoding::EncodedOutcome,
    ids::ScopeId,
    outcome::{Fault, Outcome},
    settings::Capacity,
};
use storage::Engine;
use timing::LEADER_WAIT_MAX;
use tokio::time::{Instant, timeout_at};

use super::Group;
use crate::{
    Error, deadline,
    propose::{
        hold::{HoldFor, HoldOffer, WriteHold},
        memory_limit::{MemoryNeed, Promises},
        pending_command::{CommandQueue, CommandResult, Failed},
    },
    transport::message::{Answer, Forwarded},
    types::{MemberId, Peer},
};

/// How long a forwarded command waits for a hold. The other commands of its message, of any scope, wait as long.
const FORWARDED_HOLD_MAX: Duration = Duration::from_millis(10);

/// How a member that is not the leader handles a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnFollower {
    /// Forwards the command to the leader.
    Forward,
    /// Refuses the command with [`Error::NotLeader`].
    Refuse,
}

/// The current leader, as far as this member knows.
enum Leader {
    Itself,
    Other(MemberId, Peer),
    Nobody,
}

impl<E: Engine> Group<E> {
    /// Submits a command to the leader, and returns the outcome once the command is committed and applied. Waits up to
    /// two seconds for a leader. Dropping the future leaves the outcome unknown.
    ///
    /// # Errors
    /// [`Error::OutcomeUnknown`] if the command may have taken effect, as when the deadline passes. Any other error
    /// means that it did not.
    pub async fn submit(&self, command: Command, deadline: Instant) -> Result<Outcome, Error> {
        self.submit_as(command, deadline, OnFollower::Forward).await
    }

    /// As [`Group::submit`], but `on_follower` selects whether a follower forwards or refuses the command.
    ///
    /// # Errors
    /// As [`Group::submit`], and [`Error::NotLeader`].
    pub async fn submit_as(
        &self,
        mut command: Command,
        deadline: Instant,
        on_follower: OnFollower,
    ) -> Result<Outcome, Error> {
        let leaderless_until = deadline.min(Instant::now() + LEADER_WAIT_MAX);
        loop {
            command = match self.attempt(command, deadline, on_follower).await {
                Ok(outcome) => return Ok(outcome),
                Err(Failed { command: Some(command), .. }) if Instant::now() < leaderless_until => *command,
                Err(Failed { error, .. }) => return Err(error),
            };
            self.await_leader_change(leaderless_until).await;
        }
    }

    /// As [`Group::submit`], for a caller that waits for a leader itself.
    ///
    /// # Errors
    /// As [`Group::submit`].
    pub async fn submit_once(&self, command: Command, deadline: Instant) -> Result<Outcome, Error> {
        self.attempt(command, deadline, OnFollower::Forward).await.map_err(|failed| failed.error)
    }

    async fn attempt(&self, command: Command, deadline: Instant, on_follower: OnFollower) -> CommandResult {
        match self.leader() {
            Leader::Itself if let Some(refusal) = self.precheck(&command) => Ok(refusal),
            Leader::Itself => {
                let (holds, mut _pass) = (self.proposals().holds(), None);
                if holds.is_any() {
                    _pass = Box::pin(holds.pass(&command, deadline)).await.or(Err(Error::Overloaded))?;
                }
                self.enqueue_here(command, deadline, None).await
            }
            Leader::Other(id, _) if on_follower == OnFollower::Refuse => Err(Error::NotLeader(Some(id)).into()),
            Leader::Other(id, peer) => {
                let (queue, bytes) = (self.proposals().to_leader(id, &peer, &command), command.weight_bytes());
                self.enqueue(&queue, (command, bytes), deadline, None).await
            }
            Leader::Nobody => Err(Failed { error: Error::NoLeader, command: Some(Box::new(command)) }),
        }
    }

    /// Offers to hold back the scope's writes, if this member is the leader.
    pub fn hold_writes(&self, scope: ScopeId, reason: HoldFor) -> Option<HoldOffer> {
        self.proposals().holds().offer(scope, reason).filter(|_| matches!(self.leader(), Leader::Itself))
    }

    /// Submits a command of the hold's owner, ahead of the writes that wait. It is never forwarded.
    ///
    /// # Errors
    /// As [`Group::submit`].
    pub async fn submit_held(&self, command: Command, deadline: Instant, hold: &WriteHold) -> Result<Outcome, Error> {
        self.enqueue_here(command, deadline, hold.appointment_ms()).await.map_err(|failed| failed.error)
    }

    /// Whether the scope's hold has an [appointment](WriteHold::appoint). None of its keys is removed for its expiry meanwhile.
    pub fn has_appointment(&self, scope: ScopeId) -> bool {
        self.proposals().holds().has_appointment(scope)
    }

    /// Estimates the memory that a command needs. The leader decides by its own state, which may be newer.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub fn memory_need(&self, command: &Writes) -> Result<MemoryNeed, Fault> {
        self.memory_limit().need(command, self.shared())
    }

    /// Changes the limit on memory.
    pub fn set_capacity(&self, capacity: Capacity) {
        self.memory_limit().set_capacity(capacity);
    }

    /// Tells the limit on memory what the tenants' quotas promise them.
    pub fn set_promises(&self, promises: Arc<Promises>) {
        self.memory_limit().set_promises(promises);
    }

    /// Estimates how much of the real memory that a scope with this quota can get is in use, between 0 and 1, and the same for all scopes together.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub fn fullness(&self, scope: ScopeId, quota_bytes: u64) -> Result<[f64; 2], Fault> {
        self.memory_limit().fullness((scope, quota_bytes), self.shared())
    }

    /// Bounds the memory that older views keep alive.
    pub fn footprint(&self) -> state::apply::Footprint {
        self.shared().footprint()
    }

    /// As [`LocalLog::expect_commands`](crate::log::LocalLog::expect_commands).
    pub fn expect_commands(&self, bytes: u64) {
        self.log().expect_commands(bytes);
    }

    /// The fewest voters that have a committed entry.
    pub fn quorum(&self) -> usize {
        let metrics = self.raft().metrics();
        let voters =
            metrics.borrow_watched().membership_config.membership().get_joint_config().iter().map(|it| it.len()).min();
        voters.unwrap_or(1) / 2 + 1
    }

    /// How many commits of one proposer are worth having in flight. With two, one is prepared and answered while the other is in the log.
    /// Without a wait for the disk or for peers, more only make each smaller. On a slow disk, each of the log's writes in flight needs
    /// one, and so does each that is ready to begin.
    pub fn useful_commits(&self) -> usize {
        match () {
            () if self.commits_quickly() => 2,
            () if self.log().is_slow() => 8,
            () => 3,
        }
    }

    /// Whether a commit waits for neither a slow disk nor peers.
    pub fn commits_quickly(&self) -> bool {
        !self.log().is_slow() && self.is_alone()
    }

    /// Whether this member is the only voter.
    pub fn is_alone(&self) -> bool {
        crate::transport::contact::is_alone(&self.raft().metrics().borrow_watched())
    }

    /// The leader, if it is known and is another member.
    pub fn other_leader(&self) -> Option<(MemberId, Peer)> {
        if let Leader::Other(id, peer) = self.leader() { Some((id, peer)) } else { None }
    }

    /// Proposes the commands that a follower forwarded. If this member is not the leader, it refuses them and never
    /// forwards them again.
    pub(crate) async fn propose_forwarded(&self, forwarded: Forwarded) -> Answer {
        let Forwarded { wait_ms, commands } = forwarded;
        let now = Instant::now();
        let proposals = commands
            .into_iter()
            .zip(wait_ms)
            .map(|(command, wait_ms)| self.propose(command, now + Duration::from_millis(wait_ms)));
        Answer::Proposed(join_all(proposals).await)
    }

    /// Proposes a command on this member. Fails if the member is not the leader.
    async fn propose(&self, command: Command, deadline: Instant) -> Result<EncodedOutcome, Error> {
        let _slot =
            self.proposals().forwarded_limit.take(command.scope(), command.weight_bytes()).ok_or(Error::Overloaded)?;
        let (holds, mut _pass) = (self.proposals().holds(), None);
        if holds.is_any() {
            let until = deadline.min(Instant::now() + FORWARDED_HOLD_MAX);
            // Followers of every release send a command again after this error.
            _pass = Box::pin(holds.pass(&command, until)).await.or(Err(Error::NoLeader))?;
        }
        let encode = command.outcome_encoder();
        self.enqueue_here(command, deadline, None).await.map(encode).map_err(|failed| failed.error)
    }

    async fn enqueue_here(&self, mut command: Command, deadline: Instant, stamp_ms: Option<u64>) -> CommandResult {
        if let Command::Expire(step) = &mut command
            && self.has_appointment(step.scope)
        {
            // It still logs the time. To remove a key would make the appointed command conflict.
            step.keys_max = 0;
        }
        let quiet = self.quiet_period();
        // This wait happens once in the group's life. Boxing keeps its timers out of every command's future.
        if !quiet.is_over() && Box::pin(timeout_at(deadline, tokio::time::sleep_until(quiet.until()))).await.is_err() {
            return Err(Error::NoLeader.into());
        }
        // A member with a full disk refuses to propose, but still forwards commands. The leader also refuses when a
        // majority of the disks is full: the command could not commit, and would time out with an unknown outcome.
        let bytes = command.weight_bytes();
        let _admission = self.disk_space().admit((&command, bytes as u64), self.log(), deadline).await?;
        let _reservation = self.memory_limit().reserve(&command, self.shared())?;
        self.enqueue(self.proposals().local(stamp_ms.is_some()), (command, bytes), deadline, stamp_ms).await
    }

    /// Refuses a conditional write if a lease read shows that its condition fails, so that clients which wait for a
    /// lock cause no log entry and no sync. Returns `None` if no lease read is possible, if the log must decide, or if
    /// a full disk refuses the command first.
    ///
    /// Forwarded commands are not prechecked. Many arrive at once, and their lookups could block a thread that peers
    /// wait for.
    fn precheck(&self, command: &Command) -> Option<Outcome> {
        // The executor has just taken such a condition from a view.
        let is_fresh = |writes: &Writes| {
            matches!(writes.writes.first().and_then(Write::condition), Some(Condition::Unchanged { .. }))
        };
        let writes = command.writes().filter(|writes| !is_fresh(writes))?;
        if !(writes.is_conditional() && self.may_read_at_once()) || self.disk_space().lacks_disk_space() {
            return None;
        }
        // A read error is ignored here: applying the command hits the same corruption and stops the node.
        self.local().refusal(writes, || self.now_ms()).unwrap_or_default().map(Outcome::Writes)
    }

    async fn enqueue(
        &self,
        queue: &CommandQueue,
        command: (Command, usize),
        deadline: Instant,
        stamp_ms: Option<u64>,
    ) -> CommandResult {
        // A command that is already in flight may still be proposed after the deadline, so its outcome is unknown.
        let enqueued = pin!(self.proposals().enqueue(queue, command, deadline, stamp_ms));
        deadline::within(deadline, |at| self.extend(at), enqueued).await.unwrap_or(Err(Error::OutcomeUnknown.into()))
    }

    fn leader(&self) -> Leader {
        let metrics = self.raft().metrics();
        let metrics = metrics.borrow_watched();
        match metrics.current_leader {
            None => Leader::Nobody,
            Some(leader) if leader == metrics.id => Leader::Itself,
            Some(leader) => match metrics.membership_config.membership().get_node(&leader) {
                Some(peer) => Leader::Other(leader, peer.clone()),
                None => Leader::Nobody,
            },
        }
    }
}
