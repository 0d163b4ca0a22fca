//! Runs commands as optimistic transactions: read a view, then commit if the reads are still valid.

use std::time::Duration;

use crate::{commands::script::last_moment, transaction::Commit};
use service::admission::in_flight::Reservation;
use state::{
    api_keys::WhenFull,
    applied::{FEATURE_LEVEL_ACCESS, FEATURE_LEVEL_FIRST},
    ids::ScopeId,
};
use tokio::{
    task::block_in_place,
    time::{Instant, sleep, timeout_at},
};

use super::{Abort, Call, Error, PAUSE, Pipeline, Transaction, is_failed_condition};

/// A reply up to this size, in bytes, needs no reservation. It counts as part of the connection's fixed overhead.
const SMALL_REPLY_BYTES: usize = 64 * 1024;

/// The body of a transaction. It may run several times.
type TransactionFn<'r> = &'r (dyn Fn(&mut Call<'_>) -> Result<(), Abort> + Send + Sync);

/// How long the body of a transaction may run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Load {
    /// Briefly.
    Light,
    /// As long as a scan of all keys takes.
    Scan,
    /// As long as a script may take.
    Script,
}

/// The time that a script must have left once it has its views, to wait for an interpreter and to run.
const SCRIPT_TIME_MIN: Duration = Duration::from_millis(100);
/// The time that a script must have left when it starts. After a failover, many scripts queue for the interpreters.
const RUN_TIME_MIN: Duration = Duration::from_millis(20);

impl Load {
    /// The latest time to start, so that the command is answered by `deadline`.
    pub(super) fn latest_begin(self, deadline: Instant) -> Instant {
        match self {
            Self::Light => deadline,
            Self::Scan => last_moment(deadline),
            Self::Script => last_moment(deadline) - SCRIPT_TIME_MIN,
        }
    }
}

impl Pipeline<'_> {
    /// Runs a command, or several, as one transaction.
    ///
    /// 1. `run` reads one view, and its writes are buffered.
    /// 2. The writes are committed as one batch, under the condition that what was read is unchanged.
    /// 3. After a conflicting write, nothing is applied, and `run` starts again on a new view.
    ///
    /// Without `tracks_reads` it is a single command that only reads, and step 2 is left out.
    ///
    /// Scans and scripts wait for a permit, and then run without blocking the other connections of this thread.
    ///
    /// # Errors
    /// Nothing was done, unless the error says that the outcome is unknown.
    pub(super) async fn attempt(
        &mut self,
        tracks_reads: bool,
        load: Load,
        run: TransactionFn<'_>,
    ) -> Result<(), Error> {
        let (start, home) = (self.out.len(), self.session.database);
        self.views.keep_newer();
        loop {
            let Err(abort) = self.run_once(tracks_reads, load, run).await else { return Ok(()) };
            self.out.truncate(start);
            self.session.database = home;
            let begin_by = load.latest_begin(self.budget.deadline());
            let Err(error) = self.resolve(abort, begin_by).await else { continue };
            self.views.clear();
            let has_conflict = matches!(&error, Error::Service(error) if is_failed_condition(error));
            let is_late = Instant::now() + PAUSE >= begin_by;
            match error {
                _ if has_conflict && is_late => return Err(Error::Contended),
                _ if has_conflict => {}
                error if is_late || !error.is_transient() => return Err(error),
                _ => sleep(PAUSE).await,
            }
        }
    }

    /// Counts a large reply as in flight until the client has taken it.
    fn reserve_reply(&self, start: usize) -> Result<Option<Reservation>, Error> {
        let bytes = self.out.len() - start;
        if bytes <= SMALL_REPLY_BYTES {
            return Ok(None);
        }
        let scope_in_flight = self.session.caller.as_ref().and_then(|known| known.scope_in_flight().cloned());
        let mut reserved = Reservation::new(&self.redis.service.in_flight.answer_bytes, scope_in_flight);
        reserved.add(bytes)?;
        Ok(Some(reserved))
    }

    async fn run_once(&mut self, tracks_reads: bool, load: Load, run: TransactionFn<'_>) -> Result<(), Abort> {
        let service = &self.redis.service;
        let known = self.session.caller.clone().ok_or(Error::NoAuth)?;
        let (scope, start) = (known.scope(), self.out.len());
        let evicts = known.caller.entity.cache_when_full == WhenFull::Evict;
        let transaction = Transaction::new(&self.views, &known.caller, self.session.database, tracks_reads)
            .recording_accesses(evicts.then_some(service));
        let (session, out, deadline) = (&mut self.session, &mut self.out, self.budget.deadline());
        let mut call = Call { redis: self.redis, session, transaction, out, deadline };
        // A listing can be a condition of the commit only from `FEATURE_LEVEL_ACCESS` on. Below that level, `EXEC`
        // commits without the condition, and a script waits for the level or fails.
        let level_min = if load == Load::Script { FEATURE_LEVEL_ACCESS } else { FEATURE_LEVEL_FIRST };
        let level = || service.peer_service().level().max(level_min);
        let mut commit = None;
        let mut work = || {
            run(&mut call)?;
            if tracks_reads {
                commit = call.transaction.commit(3 * service.bounds.value_bytes_max, level)?;
            }
            Ok::<_, Abort>(())
        };
        let late = |_| service::Error::Overloaded;
        match load {
            Load::Light => work()?,
            Load::Scan => {
                let permit =
                    timeout_at(load.latest_begin(deadline), service.in_flight.scans.acquire()).await.map_err(late)?;
                let _permit = permit.expect("the semaphore is never closed");
                block_in_place(work)?;
            }
            Load::Script => {
                let turn_by = last_moment(deadline) - RUN_TIME_MIN;
                let _turn = timeout_at(turn_by, self.redis.scripts.turn(scope)).await.map_err(late)?;
                block_in_place(work)?;
            }
        }
        let (hits, misses) = (call.transaction.hits, call.transaction.misses);
        let deadline = if commit.is_some() { self.budget.extend(call.transaction.extra_time()) } else { deadline };
        drop(call);
        let reserved = self.reserve_reply(start)?;
        if let Some(Commit { keyspace, writes, mode }) = commit {
            self.write(keyspace, writes, mode, deadline).await?;
            self.views.clear();
        }
        self.unread.extend(reserved);
        self.session.meter.pending.hits += hits;
        self.session.meter.pending.misses += misses;
        Ok(())
    }

    /// Takes the views that an aborted transaction needs for its next try. If an error aborted it, returns that error.
    async fn resolve(&mut self, abort: Abort, deadline: Instant) -> Result<(), Error> {
        let service = &self.redis.service;
        match abort {
            Abort::Error(error) => return Err(error),
            Abort::NeedsView(keyspace) => self.views.take(service, keyspace, deadline).await?,
            Abort::NeedsAlignment(_) if Instant::now() >= deadline => return Err(Error::Contended),
            Abort::NeedsAlignment(keyspace) => Box::pin(self.views.align(service, keyspace, deadline)).await?,
            Abort::HasExpired(keyspace, slot) => {
                let place = (keyspace, self.scope()?, slot);
                self.views.pass_time(service, place, deadline).await?;
            }
        }
        // The caller is checked after the view was taken, so it cannot see anything that was written after its API key was deleted.
        let caller = self.session.caller.as_mut().ok_or(Error::NoAuth)?;
        Ok(self.redis.service.callers.renew(caller)?)
    }

    pub(super) fn scope(&self) -> Result<ScopeId, Error> {
        Ok(self.session.caller.as_ref().ok_or(Error::NoAuth)?.scope())
    }
}

impl Error {
    /// Whether nothing was done and an immediate retry may succeed.
    pub(crate) fn is_transient(&self) -> bool {
        let Self::Service(error) = self else { return false };
        matches!(
            error,
            service::Error::NoLeader | service::Error::NoQuorum | service::Error::Overloaded | service::Error::Fenced
        )
    }
}
