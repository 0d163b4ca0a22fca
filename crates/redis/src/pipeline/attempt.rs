//! The one place where commands read, decide and write.

use std::time::Duration;

use crate::{script::last_moment, transaction::Commit};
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

use super::{Call, Error, PAUSE, Pipeline, Stop, Transaction, is_unmet};

/// A reply below this size, in bytes, counts as part of its connection's own cost.
const SMALL_REPLY_BYTES: usize = 64 * 1024;

/// What a command does on a view.
type Run<'r> = &'r (dyn Fn(&mut Call<'_>) -> Result<(), Stop> + Send + Sync);

/// How long a command may take before it has what to write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Load {
    /// Not long.
    Light,
    /// As long as it takes to look at all keys.
    Scan,
    /// As long as a script may take.
    Script,
}

/// What is left at least of a script's time when it has what it needs: for its turn, and to run.
const SCRIPT_TIME_MIN: Duration = Duration::from_millis(100);
/// What is left of that when it begins. After a failover many scripts have waited, and take turns.
const RUN_TIME_MIN: Duration = Duration::from_millis(20);

impl Load {
    /// When it has to begin, so that the command is answered by `deadline`.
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
    /// 1. `run` reads one view, and what it writes is gathered.
    /// 2. That is committed as one batch, under the condition that what was read is unchanged.
    /// 3. If somebody else was faster, nothing was done, and `run` starts again on a new view.
    ///
    /// Without `remembers` it is a single command that only reads, and step 2 is left out.
    ///
    /// What may take long waits for its turn, and the connections of this thread do not wait for it.
    ///
    /// # Errors
    /// Nothing was done, unless the error says that the outcome is unknown.
    pub(super) async fn attempt(&mut self, remembers: bool, load: Load, run: Run<'_>) -> Result<(), Error> {
        let (start, home) = (self.out.len(), self.session.database);
        self.views.keep_newer();
        loop {
            let Err(stop) = self.run_once(remembers, load, run).await else { return Ok(()) };
            self.out.truncate(start);
            self.session.database = home;
            let begin_by = load.latest_begin(self.patience.deadline());
            let Err(error) = self.resolve(stop, begin_by).await else { continue };
            self.views.clear();
            let was_overtaken = matches!(&error, Error::Service(error) if is_unmet(error));
            let is_late = Instant::now() + PAUSE >= begin_by;
            match error {
                _ if was_overtaken && is_late => return Err(Error::Contended),
                _ if was_overtaken => {}
                error if is_late || !error.may_pass() => return Err(error),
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

    async fn run_once(&mut self, remembers: bool, load: Load, run: Run<'_>) -> Result<(), Stop> {
        let service = &self.redis.service;
        let known = self.session.caller.clone().ok_or(Error::NoAuth)?;
        let (scope, start) = (known.scope(), self.out.len());
        let makes_room = known.caller.entity.cache_when_full == WhenFull::Evict;
        let transaction = Transaction::new(&self.views, &known.caller, self.session.database, remembers)
            .noting_sightings(makes_room.then_some(service));
        let (session, out, deadline) = (&mut self.session, &mut self.out, self.patience.deadline());
        let mut call = Call { redis: self.redis, session, transaction, out, deadline };
        // Below the level that guards listings, EXEC goes on without that condition, and a script waits for the level.
        let level_min = if load == Load::Script { FEATURE_LEVEL_ACCESS } else { FEATURE_LEVEL_FIRST };
        let level = || service.peer_service().level().max(level_min);
        let mut commit = None;
        let mut work = || {
            run(&mut call)?;
            if remembers {
                commit = call.transaction.commit(3 * service.bounds.value_bytes_max, level)?;
            }
            Ok::<_, Stop>(())
        };
        let late = |_| service::Error::Overloaded;
        match load {
            Load::Light => work()?,
            Load::Scan => {
                let place =
                    timeout_at(load.latest_begin(deadline), service.in_flight.scans.acquire()).await.map_err(late)?;
                let _place = place.expect("the semaphore is never closed");
                block_in_place(work)?;
            }
            Load::Script => {
                let turn_by = last_moment(deadline) - RUN_TIME_MIN;
                let _turn = timeout_at(turn_by, self.redis.scripts.turn(scope)).await.map_err(late)?;
                block_in_place(work)?;
            }
        }
        let (hits, misses) = (call.transaction.hits, call.transaction.misses);
        let deadline = if commit.is_some() { self.patience.extend(call.transaction.extra_time()) } else { deadline };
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

    /// Gets what `run` lacked.
    async fn resolve(&mut self, stop: Stop, deadline: Instant) -> Result<(), Error> {
        let service = &self.redis.service;
        match stop {
            Stop::Error(error) => return Err(error),
            Stop::NeedsView(keyspace) => self.views.take(service, keyspace, deadline).await?,
            Stop::NeedsAlignment(_) if Instant::now() >= deadline => return Err(Error::Contended),
            Stop::NeedsAlignment(keyspace) => Box::pin(self.views.align(service, keyspace, deadline)).await?,
            Stop::HasExpired(keyspace, slot) => {
                let place = (keyspace, self.scope()?, slot);
                self.views.pass_time(service, place, deadline).await?;
            }
        }
        // After the view was taken. So a caller that is still valid sees nothing that was written after it had become
        // invalid.
        let caller = self.session.caller.as_mut().ok_or(Error::NoAuth)?;
        Ok(self.redis.service.callers.renew(caller)?)
    }

    pub(super) fn scope(&self) -> Result<ScopeId, Error> {
        Ok(self.session.caller.as_ref().ok_or(Error::NoAuth)?.scope())
    }
}

impl Error {
    /// Whether nothing was done, and the same may succeed in a moment.
    pub(crate) fn may_pass(&self) -> bool {
        let Self::Service(error) = self else { return false };
        matches!(
            error,
            service::Error::NoLeader | service::Error::NoQuorum | service::Error::Overloaded | service::Error::Fenced
        )
    }
}
