//! Runs a command that writes no key on this node, on a view that consecutive commands share.

use std::time::Duration;

use commands::{Abort, Command, Context, Done, Load, Op, Transaction};
use executor::{Error, Retry, deadlines};
use resp::reply::{Sink, Writer};
use service::Consistency;
use state::ids::Keyspace;
use tokio::{task::block_in_place, time::Instant};

use super::Pipeline;

/// How long `INFO` waits for this node's replicas to catch up.
const CATCH_UP_TIME_MAX: Duration = Duration::from_millis(100);

/// Reads, and writes a reply. It may run several times.
type Read<'r> = dyn FnMut(&mut Transaction<'_>, &mut dyn Sink) -> Done + Send + 'r;

/// What a read needs for its next try, unless it has its reply or has failed.
type Tried = Result<Option<Abort>, Error>;

impl Pipeline<'_> {
    /// Runs a command that names no key, after the earlier commands if it depends on them.
    pub(super) async fn read_alone(&mut self, command: &Command<'_>) -> Result<(), Error> {
        match command.op {
            Op::Select(_) => self.settle_earlier().await,
            Op::Info(_) => Box::pin(self.catch_up()).await,
            _ if command.spec.is_rate_limited() => self.await_earlier().await?,
            _ => {}
        }
        self.read(command).await
    }

    pub(super) async fn read(&mut self, command: &Command<'_>) -> Result<(), Error> {
        self.read_with(command.load(), &mut |transaction, reply| command.run(transaction, reply)).await
    }

    /// Most light reads find the view that they need, and do not wait.
    pub(super) async fn read_with(&mut self, load: Load, read: &mut Read<'_>) -> Result<(), Error> {
        self.views.keep_newer();
        match if load == Load::Light { self.read_once(load, read) } else { Ok(Some(Abort::NeedsTime)) } {
            Ok(None) => Ok(()),
            first => Box::pin(self.read_again(first, load, read)).await,
        }
    }

    /// Waits briefly for this node's replicas, before a command that reports on them.
    async fn catch_up(&mut self) {
        self.settle_earlier().await;
        // The replicas may be ahead of the views, and the next read must not be older.
        self.views.clear();
        let deadline = Instant::now() + CATCH_UP_TIME_MAX;
        for keyspace in [Keyspace::Values, Keyspace::Cache] {
            // Without a leader the command reports what the node has.
            drop(self.redis.service.reader(keyspace, Consistency::Linearizable, deadline).await);
        }
        self.session.meter.publish();
    }

    /// Gives a read what its first try has lacked, and runs it again until it has a reply.
    async fn read_again(&mut self, mut tried: Tried, mut load: Load, read: &mut Read<'_>) -> Result<(), Error> {
        let (until, mut retry) = (deadlines::latest_attempt(load, self.budget.deadline()), Retry::default());
        loop {
            let provided = match tried {
                Ok(None) => return Ok(()),
                Ok(Some(need)) => self.provide(need, &mut load, until).await,
                Err(error) => {
                    self.views.clear();
                    retry.after(error, until).await.map(Ok)?
                }
            };
            tried = match provided {
                Ok(()) if load == Load::Light => self.read_once(load, read),
                Ok(()) => self.scan_once(read).await,
                Err(error) => Err(error),
            };
        }
    }

    async fn provide(&mut self, need: Abort, load: &mut Load, deadline: Instant) -> Result<(), Error> {
        if need == Abort::NeedsTime {
            *load = Load::Scan;
            return Ok(());
        }
        let caller = self.session.caller.as_mut().ok_or(Error::NoAuth)?;
        self.redis.executor.provide(&mut self.views, caller.scope(), need, deadline).await?;
        // The caller is checked after the view was taken, so it sees nothing that was written after its API key ended.
        Ok(self.redis.service.callers.renew(caller)?)
    }

    /// Runs a read that may be slow, without blocking the other connections of this thread.
    async fn scan_once(&mut self, read: &mut Read<'_>) -> Tried {
        let _permit = self.redis.executor.permit(Load::Scan, self.caller()?.scope(), self.budget.deadline()).await?;
        block_in_place(|| self.read_once(Load::Scan, read))
    }

    fn read_once(&mut self, load: Load, read: &mut Read<'_>) -> Tried {
        let Self { redis, session, views, out, .. } = self;
        let (known, start) = (session.caller.as_ref().ok_or(Error::NoAuth)?, out.len());
        let work = deadlines::work(self.budget.deadline(), load != Load::Light);
        let context = Context::for_reading(&*redis.executor, views, &known.caller, &work);
        let mut transaction = Transaction::new(context, session.database);
        if let Err(abort) = read(&mut transaction, &mut Writer::new(out, session.version)) {
            out.truncate(start);
            return if let Abort::Error(error) = abort { Err(error.into()) } else { Ok(Some(abort)) };
        }
        let reserved = redis.executor.reserve_reply(known.scope_in_flight(), out.len() - start);
        self.unread.extend(reserved.inspect_err(|_| out.truncate(start))?);
        session.database = transaction.database;
        session.meter.pending.hits += transaction.hits;
        session.meter.pending.misses += transaction.misses;
        Ok(None)
    }
}
