//! Runs a command that writes no key on this node, on a view that consecutive commands share.

use std::time::Duration;

use service::Consistency;
use state::ids::{Keyspace, ScopeId};
use tokio::{
    task::block_in_place,
    time::{Instant, sleep},
};

use super::{Abort, Args, Call, CommandFn, Error, Load, PAUSE, Pipeline, Transaction};

/// How long `INFO` waits for this node's replicas to catch up.
const CATCH_UP_TIME_MAX: Duration = Duration::from_millis(100);

impl Pipeline<'_> {
    /// Runs a light command. Most find the view that they need, and do not wait.
    pub(super) async fn read(&mut self, run: CommandFn, args: Args<'_>) -> Result<(), Error> {
        self.views.keep_newer();
        match self.read_once(run, args, Load::Light) {
            Ok(()) => Ok(()),
            Err(abort) => Box::pin(self.read_after(abort, Load::Light, run, args)).await,
        }
    }

    /// Runs a command that may scan all keys, without blocking the other connections of this thread.
    pub(super) async fn scan(&mut self, run: CommandFn, args: Args<'_>) -> Result<(), Error> {
        self.views.keep_newer();
        match self.scan_once(run, args).await {
            Ok(()) => Ok(()),
            Err(abort) => self.read_after(abort, Load::Scan, run, args).await,
        }
    }

    /// Runs a command that reports on this node's replicas.
    pub(super) async fn read_replicas(&mut self, run: CommandFn, args: Args<'_>) -> Result<(), Error> {
        // The replicas may be ahead of the views, and the next read must not be older.
        self.views.clear();
        let deadline = Instant::now() + CATCH_UP_TIME_MAX;
        for keyspace in [Keyspace::Values, Keyspace::Cache] {
            // Without a leader the command reports what the node has.
            drop(self.redis.service.reader(keyspace, Consistency::Linearizable, deadline).await);
        }
        self.session.meter.publish();
        self.read(run, args).await
    }

    /// Takes the views that an aborted command needs, and runs it again until it has a reply.
    async fn read_after(
        &mut self,
        mut abort: Abort,
        mut load: Load,
        run: CommandFn,
        args: Args<'_>,
    ) -> Result<(), Error> {
        let begin_by = load.latest_attempt(self.budget.deadline());
        loop {
            if matches!(abort, Abort::NeedsTime) && load == Load::Light {
                load = Load::Scan;
            } else if let Err(error) = self.provide(abort, begin_by).await {
                self.views.clear();
                if !error.is_transient() || Instant::now() + PAUSE >= begin_by {
                    return Err(error);
                }
                sleep(PAUSE).await;
            }
            let done =
                if load == Load::Light { self.read_once(run, args, load) } else { self.scan_once(run, args).await };
            let Err(next) = done else { return Ok(()) };
            abort = next;
        }
    }

    async fn provide(&mut self, need: Abort, deadline: Instant) -> Result<(), Error> {
        let (service, scope) = (&self.redis.service, self.scope()?);
        self.views.provide(service, scope, need, deadline).await?;
        // The caller is checked after the view was taken, so it sees nothing that was written after its API key ended.
        Ok(service.callers.renew(self.session.caller.as_mut().ok_or(Error::NoAuth)?)?)
    }

    async fn scan_once(&mut self, run: CommandFn, args: Args<'_>) -> Result<(), Abort> {
        let _permit = self.redis.permit(Load::Scan, self.scope()?, self.budget.deadline()).await?;
        block_in_place(|| self.read_once(run, args, Load::Scan))
    }

    fn read_once(&mut self, run: CommandFn, args: Args<'_>, load: Load) -> Result<(), Abort> {
        let Self { redis, session, views, out, .. } = self;
        // The handler may change the session, so the caller is moved out of it meanwhile.
        let known = session.caller.take().ok_or(Error::NoAuth)?;
        let (start, version, deadline) = (out.len(), session.version, self.budget.deadline());
        let mut transaction = Transaction::new(&redis.service, views, &known.caller, session.database);
        transaction.has_extra_time = load != Load::Light;
        let mut call =
            Call { redis, session: Some(session), version, transaction, out, deadline, waiter: None, clock_skew_ms: 0 };
        let done = run(&mut call, args);
        let Transaction { database, hits, misses, .. } = call.transaction;
        drop(call);
        let reserved = done.and_then(|()| Ok(redis.reserve_reply(known.scope_in_flight(), out.len() - start)?));
        session.caller = Some(known);
        self.unread.extend(reserved.inspect_err(|_| out.truncate(start))?);
        session.database = database;
        session.meter.pending.hits += hits;
        session.meter.pending.misses += misses;
        Ok(())
    }

    pub(super) fn scope(&self) -> Result<ScopeId, Error> {
        Ok(self.session.caller.as_ref().ok_or(Error::NoAuth)?.scope())
    }
}
