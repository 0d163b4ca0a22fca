//! Runs a command that writes no key on this node, on a view that consecutive commands share.

use std::{cell::RefCell, time::Duration};

use commands::{
    Abort, Command, Context, Done, Op, Transaction,
    cluster::{self, Slots},
};
use executor::{Attempt, Attempted, Error, Operation, deadlines};
use resp::reply::Sink;
use service::{Consistency, admission::callers::KeyExpiry};
use state::ids::{ScopeId, Store};
use tokio::time::Instant;

use super::Pipeline;
use crate::inspect::{Inspector, names_command_sections};

/// How long `INFO` waits for this node's replicas to catch up.
const CATCH_UP_TIME_MAX: Duration = Duration::from_millis(100);

/// Reads, and writes a reply. It may run several times.
type Read<'r> = dyn FnMut(&mut Transaction<'_>, &mut dyn Sink) -> Done + Send + 'r;

/// What a read needs for its next try, unless it has its reply or has failed.
type Tried = Result<Option<Abort>, Error>;

/// A read, and the result of its first try.
struct Reading<'a, 'r>(&'a mut Read<'r>, Option<Tried>);

impl Operation<Pipeline<'_>> for Reading<'_, '_> {
    type Reply = ();

    /// Gives the read what it lacks, and runs it again until it has a reply.
    async fn attempt(&mut self, pipeline: &mut Pipeline<'_>, attempt: &mut Attempt) -> Attempted<()> {
        attempt.only_reads();
        let mut tried = self.1.take().unwrap_or_else(|| pipeline.read_once(self.0, attempt.deadline));
        while let Some(need) = tried.inspect_err(|_| pipeline.views.clear())? {
            let caller = pipeline.session.caller.as_mut().ok_or(Error::NoAuth)?;
            let viewer = (caller, KeyExpiry::Unchecked);
            let provided = pipeline.redis.executor.provide(&mut pipeline.views, viewer, need, attempt.deadline).await;
            tried = provided.and_then(|()| pipeline.read_once(self.0, attempt.deadline));
        }
        Ok(Some(()))
    }
}

impl Pipeline<'_> {
    /// Runs a command that names no key, after the earlier commands if it depends on them.
    pub(super) async fn read_alone(&mut self, command: &Command<'_>) -> Result<(), Error> {
        match command.op {
            Op::Select(_) if let Some(next) = self.session.selected_by(command) => {
                Box::pin(self.leave_database(next)).await
            }
            Op::Info(names) => {
                Box::pin(self.catch_up()).await;
                self.session.listed_slots = self.own_slots();
                let mut more = Vec::new();
                if names_command_sections(names) {
                    self.recorder.flush(&self.session);
                    more = Box::pin(Inspector(&self.redis.service, &self.session).command_sections()).await?;
                }
                return self
                    .read_with(&mut |transaction, reply| commands::info(names, &more, transaction, reply))
                    .await;
            }
            Op::Cluster(Ok(cluster::Op::Report(topic))) => {
                if topic != cluster::Topic::MyId {
                    self.settle_earlier().await;
                    Box::pin(self.await_master()).await;
                }
                let topology = self.redis.roster.topology(&self.session.dialed, self.redis.options.has_tls);
                return Ok(topology.report(topic, &mut self.reply())?);
            }
            Op::Keys(_) => {
                self.await_earlier().await?;
                self.session.listed_slots = Box::pin(self.await_slots()).await?;
            }
            _ if command.spec.is_rate_limited() => self.await_earlier().await?,
            _ => {}
        }
        self.read(command).await
    }

    async fn await_master(&mut self) {
        self.views.clear();
        self.redis.roster.await_master().await;
        self.context.renew();
    }

    /// The slots of this node, if the client is a cluster client and the cluster has a master.
    pub(super) fn own_slots(&self) -> Option<Slots> {
        self.session.is_cluster_client().then(|| self.redis.roster.own_slots()).flatten()
    }

    /// As [`Pipeline::own_slots`], but a cluster client waits for a master.
    async fn await_slots(&mut self) -> Result<Option<Slots>, Error> {
        match self.own_slots() {
            None if self.session.is_cluster_client() => {
                self.await_master().await;
                Ok(Some(self.own_slots().ok_or(cluster::DOWN)?))
            }
            slots => Ok(slots),
        }
    }

    pub(super) async fn read(&mut self, command: &Command<'_>) -> Result<(), Error> {
        self.read_with(&mut |transaction, reply| command.run(transaction, reply)).await
    }

    /// As [`Pipeline::read`], without a first try that would only ask for a view.
    pub(super) async fn read_on_new_view(&mut self, command: &Command<'_>) -> Result<(), Error> {
        let need = Abort::NeedsView(self.session.database.store());
        let read: &mut Read<'_> = &mut |transaction, reply| command.run(transaction, reply);
        self.submit(&mut Reading(read, Some(Ok(Some(need)))), self.policy()).await
    }

    /// Most reads find the view that they need, and do not wait.
    pub(super) async fn read_with(&mut self, read: &mut Read<'_>) -> Result<(), Error> {
        self.views.keep_newer();
        match self.read_once(read, self.context.deadline()) {
            Ok(None) => Ok(()),
            first => Box::pin(self.submit(&mut Reading(read, Some(first)), self.policy())).await,
        }
    }

    /// Waits briefly for this node's replicas, before a command that reports on them.
    async fn catch_up(&mut self) {
        self.settle_earlier().await;
        // The replicas may be ahead of the views, and the next read must not be older.
        self.views.clear();
        let deadline = Instant::now() + CATCH_UP_TIME_MAX;
        let scope = self.session.caller().map_or(ScopeId::NOBODY, |caller| caller.scope());
        for store in [Store::Values, Store::Cache] {
            // Without a leader the command reports what the node has.
            drop(self.redis.service.reader(store, scope, Consistency::Linearizable, deadline).await);
        }
        self.recorder.publish_traffic(&self.session);
    }

    fn read_once(&mut self, read: &mut Read<'_>, deadline: Instant) -> Tried {
        let Self { redis, session, views, replies, recorder, .. } = self;
        let (known, start, held) =
            (session.caller.as_ref().ok_or(Error::NoAuth)?, replies.bytes.len(), RefCell::default());
        let allowance = redis.executor.allowance(known, &held, session.request_bytes);
        let work = deadlines::work(deadline, Some(deadlines::READ_OVERTIME), &allowance);
        let context = Context::for_reading(&*redis.executor, views, &known.caller, &work);
        let (is_no_touch, slots) = (session.is_no_touch, session.listed_slots.as_ref());
        let mut transaction = Transaction::new(Context { is_no_touch, slots, ..context }, session.database);
        let done = read(&mut transaction, &mut replies.writer(session.version));
        if matches!(done, Ok(()) | Err(Abort::Error(_))) {
            recorder.traffic.hits += transaction.hits;
            recorder.traffic.misses += transaction.misses;
        }
        if let Err(abort) = done {
            replies.discard(start);
            return if let Abort::Error(error) = abort { Err(error.into()) } else { Ok(Some(abort)) };
        }
        replies.reserve(start, &redis.service, session)?;
        session.database = transaction.database;
        Ok(None)
    }
}
