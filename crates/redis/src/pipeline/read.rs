//! Runs a command that writes no key on this node, on a view that consecutive commands share.

use std::{cell::RefCell, time::Duration};

use commands::{Abort, Command, Context, Done, Op, Transaction};
use executor::{Error, Retry, deadlines};
use resp::reply::{Sink, Writer};
use service::Consistency;
use state::ids::Store;
use tokio::time::Instant;

use super::{Pipeline, REPLIES_BYTES};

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
            Op::Info(names) => {
                Box::pin(self.catch_up()).await;
                let more = Box::pin(self.command_sections(names)).await?;
                return self
                    .read_with(&mut |transaction, reply| commands::info(names, &more, transaction, reply))
                    .await;
            }
            _ if command.spec.is_rate_limited() => self.await_earlier().await?,
            _ => {}
        }
        self.read(command).await
    }

    pub(super) async fn read(&mut self, command: &Command<'_>) -> Result<(), Error> {
        self.read_with(&mut |transaction, reply| command.run(transaction, reply)).await
    }

    /// As [`Pipeline::read`], without a first try that would only ask for a view.
    pub(super) async fn read_on_new_view(&mut self, command: &Command<'_>) -> Result<(), Error> {
        let need = Abort::NeedsView(self.session.database);
        self.read_again(Ok(Some(need)), &mut |transaction, reply| command.run(transaction, reply)).await
    }

    /// Most reads find the view that they need, and do not wait.
    pub(super) async fn read_with(&mut self, read: &mut Read<'_>) -> Result<(), Error> {
        self.views.keep_newer();
        match self.read_once(read) {
            Ok(None) => Ok(()),
            first => Box::pin(self.read_again(first, read)).await,
        }
    }

    /// Waits briefly for this node's replicas, before a command that reports on them.
    async fn catch_up(&mut self) {
        self.settle_earlier().await;
        // The replicas may be ahead of the views, and the next read must not be older.
        self.views.clear();
        let deadline = Instant::now() + CATCH_UP_TIME_MAX;
        for store in [Store::Values, Store::Cache] {
            // Without a leader the command reports what the node has.
            drop(self.redis.service.reader(store, Consistency::Linearizable, deadline).await);
        }
        self.session.meter.publish();
    }

    /// Gives a read what its first try has lacked, and runs it again until it has a reply.
    async fn read_again(&mut self, mut tried: Tried, read: &mut Read<'_>) -> Result<(), Error> {
        let (mut until, mut retry) = (self.budget.deadline(), Retry::default());
        loop {
            let provided = match tried {
                Ok(None) => return Ok(()),
                Ok(Some(need)) => self.provide(need, until).await,
                Err(error) => {
                    self.views.clear();
                    until = self.retry_deadline(self.session.database);
                    retry.after(error, until).await.map(Ok)?
                }
            };
            tried = provided.and_then(|()| self.read_once(read));
        }
    }

    async fn provide(&mut self, need: Abort, deadline: Instant) -> Result<(), Error> {
        let caller = self.session.caller.as_mut().ok_or(Error::NoAuth)?;
        self.redis.executor.provide(&mut self.views, caller.scope(), need, deadline).await?;
        // The caller is checked after the view was taken, so it sees nothing that was written after its API key ended.
        Ok(self.redis.service.callers.renew(caller)?)
    }

    fn read_once(&mut self, read: &mut Read<'_>) -> Tried {
        let Self { redis, session, views, out, .. } = self;
        let (known, start) = (session.caller.as_ref().ok_or(Error::NoAuth)?, out.len());
        let held = RefCell::default();
        let allowance = redis.executor.allowance(known, &held, session.request_bytes);
        let work = deadlines::work(self.budget.deadline(), Some(deadlines::READ_OVERTIME), &allowance);
        let context = Context::for_reading(&*redis.executor, views, &known.caller, &work);
        let mut transaction = Transaction::new(context, session.database);
        if let Err(abort) = read(&mut transaction, &mut Writer::new(out, session.version)) {
            discard(out, start);
            return if let Abort::Error(error) = abort { Err(error.into()) } else { Ok(Some(abort)) };
        }
        let reserved = redis.executor.reserve_reply(known.scope_in_flight(), out.len() - start);
        self.unread.extend(reserved.inspect_err(|_| discard(out, start))?);
        session.database = transaction.database;
        session.meter.pending.hits += transaction.hits;
        session.meter.pending.misses += transaction.misses;
        Ok(None)
    }
}

/// Drops an unfinished reply. Its memory is not reserved any more.
pub(super) fn discard(out: &mut Vec<u8>, start: usize) {
    out.truncate(start);
    out.shrink_to(REPLIES_BYTES);
}
