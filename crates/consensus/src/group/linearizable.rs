//! Linearizable reads, and the read index that a leader provides to itself and its followers.

use std::time::Duration;

use openraft::{
    Instant as _, LinearizerOption, Raft, RaftMetrics, ReadPolicy,
    errors::{LinearizableReadError, RaftError},
};
use state::{ids::ScopeId, query::Reader};
use storage::Engine;
use timing::LEADER_WAIT_MAX;
use tokio::time::{Instant, timeout_at};

use super::Group;
use crate::{
    Error,
    apply::state_machine::Machine,
    clock::Moment,
    read::follower::{ReadIndex, await_applied},
    types::{TypeConfig, position},
};

/// If a follower knows of a quorum within this time, its group has a working leader, and its reads time out only
/// because it lags.
const QUORUM_AGE_MAX: Duration = Duration::from_secs(1);

/// The time that a busy leader needs to have its quorum confirm it.
const CONFIRM_TIME_MIN: Duration = Duration::from_millis(100);

/// Proof that a member was the leader throughout a call of [`Group::confirm_leadership`].
#[derive(Clone, Copy, Debug)]
pub struct Confirmed {
    /// The term of the leadership.
    pub term: u64,
    /// An applied index that covers every write acknowledged before the call.
    pub applied: u64,
}

impl<E: Engine> Group<E> {
    /// Returns a reader of this member's state that sees every write acknowledged before this call.
    ///
    /// # Errors
    /// If this member cannot establish that by the deadline. [`Error::DiskFull`] is returned long before the deadline
    /// if the member has no disk space for the entries that it lacks.
    pub async fn read(&self, deadline: Instant) -> Result<Reader<E::View>, Error> {
        self.read_scope(None, deadline).await
    }

    /// As [`Group::read`]. With a scope, the reader is valid only for that scope, and does not wait for another's long entry.
    ///
    /// # Errors
    /// As [`Group::read`].
    pub async fn read_scope(&self, scope: Option<ScopeId>, deadline: Instant) -> Result<Reader<E::View>, Error> {
        if !self.may_read_at_once() {
            // Few reads take this path. Boxing it keeps its large future out of every other read.
            Box::pin(self.await_linearizable(scope, deadline)).await?;
        }
        Ok(self.local())
    }

    /// Confirms by a linearizable read that this member is the leader, in the same term as before the call.
    pub async fn confirm_leadership(&self, deadline: Instant) -> Option<Confirmed> {
        let before = self.status();
        if !before.is_leader {
            return None;
        }
        // Leases are renewed during a tenant's long entry too. It is this leader's own, and so not acknowledged before it is applied here.
        let reader = self.read_scope(Some(ScopeId::NOBODY), deadline).await.ok()?;
        // The index must be the reader's: a write is acknowledged before the status counts it.
        let applied = reader.applied().ok()?.point().index;
        let after = self.status();
        (after.is_leader && after.term == before.term).then_some(Confirmed { term: after.term, applied })
    }

    /// Waits until this member serves linearizable reads, from itself or through its leader.
    ///
    /// # Errors
    /// [`Error::NoLeader`] if no leader is known within `wait_max`. Otherwise the errors of a linearizable read, which
    /// has another `wait_max` to complete.
    pub async fn await_serving(&self, wait_max: Duration) -> Result<(), Error> {
        let known = |metrics: &RaftMetrics<TypeConfig>| metrics.current_leader.is_some();
        let found = self.raft().wait(Some(wait_max)).metrics(known, "a leader").await;
        found.map_err(|_| Error::NoLeader)?;
        self.read(Instant::now() + wait_max).await.map(drop)
    }

    /// Whether this member can serve a linearizable read right now under its lease, without any message or wait.
    pub(crate) fn may_read_at_once(&self) -> bool {
        self.quiet_period().is_over() && self.lease_read().may_answer(self.time().leading_term())
    }

    /// Waits until this member's applied state is fresh enough for a linearizable read.
    async fn await_linearizable(&self, scope: Option<ScopeId>, deadline: Instant) -> Result<(), Error> {
        let leaderless_until = deadline.min(Instant::now() + LEADER_WAIT_MAX);
        let mut outage = None;
        loop {
            match self.await_linearizable_once(scope, deadline).await {
                // The time was spent without a leader, so the last try says nothing about this member's load.
                Err(Error::Overloaded) => return Err(outage.unwrap_or(Error::Overloaded)),
                Err(error @ (Error::NoLeader | Error::NoQuorum)) if Instant::now() < leaderless_until => {
                    outage = Some(error);
                    self.await_leader_change(leaderless_until).await;
                }
                done => return done,
            }
        }
    }

    async fn await_linearizable_once(&self, scope: Option<ScopeId>, deadline: Instant) -> Result<(), Error> {
        if self.status().leader == Some(self.member()) {
            // A read that has come late shows nothing about the quorum.
            let silence =
                if Instant::now() + CONFIRM_TIME_MIN > deadline { Error::Overloaded } else { Error::NoLeader };
            let index = timeout_at(deadline, self.read_index()).await.map_err(|_| silence)??;
            let applied = await_applied(self.raft(), index, || self.disk_space().is_full().then_some(Error::DiskFull));
            return tokio::select! {
                biased;
                applied = timeout_at(deadline, applied) => applied.unwrap_or(Err(Error::Overloaded)),
                true = async { self.inner.long_entry.at(index).await(scope) } => Ok(()),
            };
        } else if !self.inner.rebuild.is_whole() {
            return Err(Error::DiskFull);
        }
        let done = self.follower_reads().enqueue(scope)?;
        match timeout_at(deadline, done).await {
            Ok(done) => done.unwrap_or(Err(Error::Stopped)),
            Err(_) if self.is_disk_full() => Err(Error::DiskFull),
            Err(_) if self.quorum_age().is_some_and(|age| age < QUORUM_AGE_MAX) => Err(Error::Overloaded),
            Err(_) => Err(Error::NoLeader),
        }
    }

    /// On the leader, returns the index that a read beginning now must wait for. A new leader first waits until it
    /// knows the group's time, because a reader needs that to tell whether a key has expired.
    pub(crate) async fn read_index(&self) -> ReadIndex {
        let index = self.confirmed_index().await?;
        let term = index.map_or(0, |index| index.term);
        if self.time().await_leading(term).await { Ok(index) } else { Err(Error::NoLeader) }
    }

    async fn confirmed_index(&self) -> ReadIndex {
        tokio::time::sleep_until(self.quiet_period().until()).await;
        let (raft, asked_at) = (self.raft(), Moment::now());
        let under_lease =
            LinearizerOption::new(Some(self.lease_read().lease()), false).with_wait_timeout(Duration::ZERO);
        let leased = read_index_under(raft, under_lease).await;
        // openraft times its lease with a clock that stops during a suspension, so trust only a lease that began after
        // the last resume.
        let may_be_over = self.clock().woke_at().is_some_and(|woke_at| asked_at < woke_at + self.lease());
        match leased {
            Err(Error::NoQuorum) => read_index_under(raft, ReadPolicy::ReadIndex.into()).await,
            Ok(_) if may_be_over => read_index_under(raft, ReadPolicy::ReadIndex.into()).await,
            other => other,
        }
    }
}

async fn read_index_under<E: Engine>(raft: &Raft<TypeConfig, Machine<E>>, policy: LinearizerOption) -> ReadIndex {
    match raft.get_read_linearizer(policy).await {
        Ok(linearizer) => Ok(Some(position(linearizer.read_log_id().log_id()))),
        Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(_))) => Err(Error::NoLeader),
        Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(_))) => Err(Error::NoQuorum),
        Err(RaftError::Fatal(_)) => Err(Error::Stopped),
    }
}
