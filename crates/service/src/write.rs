//! Tenants' writes: which command each becomes, and what is told of its outcome.

use std::{iter, slice, sync::Arc, time::Duration};

use consensus::OnFollower;
use futures_util::future::Either;
use state::{
    api_keys::{Caller, WhenFull},
    applied::{
        FEATURE_LEVEL_ACCESS, FEATURE_LEVEL_BULK, FEATURE_LEVEL_EXPIRY, FEATURE_LEVEL_FIRST, FEATURE_LEVEL_ONCE,
        FEATURE_LEVEL_REDIS,
    },
    command::{Admitted, Command, Data, Eviction, Execute, Flush, Guarded, Once, Pipeline, Transaction, Write},
    ids::{Keyspace, ScopeId},
    listing::Listing,
    outcome::{
        DataOutcome, Done, Executed, Outcome, PipelineOutcome, Rejection, TransactionOutcome, TransactionRefusal,
        WriteOutcome,
    },
};
use tokio::time::Instant;

use super::{Cache, Error, Service, permit, unexpected};

/// The longest time that one step of eviction is expected to take.
const STEP_TIME_MAX: Duration = Duration::from_millis(50);

/// An accepted write.
#[derive(Clone, Copy, Debug)]
pub struct Written {
    /// The scope's counter of accepted writes to the store.
    pub revision: u64,
    /// bump: the new value.
    pub sum: Option<i64>,
    /// Whether it made its key. Known only where [`Request::asks_if_made`].
    pub has_made_key: bool,
    /// Whether this is the first answer, to a request that came again.
    pub is_replay: bool,
}

/// Accepted writes.
#[derive(Clone, Debug)]
pub struct Transacted {
    /// The scope's counter of accepted writes to the store.
    pub revision: u64,
    /// What came of each.
    pub writes: Vec<WriteOutcome>,
    /// As in [`Written`].
    pub is_replay: bool,
}

/// Who writes, and how.
#[derive(Clone, Copy)]
pub struct Request<'a> {
    /// Whose limits must be those in force at `control_index` or later: the Cache's quota is taken from them.
    pub caller: &'a Caller,
    /// See [`Service::control_index`].
    pub control_index: u64,
    /// What makes it one request, however often it is sent.
    pub once: Option<Once>,
    /// Whether the answer must say if the write made its key.
    pub asks_if_made: bool,
    /// Whether the client can be told to ask the leader itself, where that is the setting.
    pub follows_redirects: bool,
}

/// Why writes were refused, with the place of the one that was, from 0; none when it was all together.
type Refused = (Option<u32>, Error);

/// One store, ready to take a write.
pub enum Store<'a> {
    /// The Value Store, whose state looks up the quota itself.
    Values(&'a Service),
    /// The Cache's running generation.
    Cache(&'a Service, Arc<Cache>),
}

impl Store<'_> {
    /// One tenant's write.
    pub async fn write(self, request: Request<'_>, write: Write, deadline: Instant) -> Result<Written, Error> {
        permit(request.caller.rights.allows(&write))?;
        if request.once.is_some() || request.asks_if_made || self.makes_room(request.caller) {
            let done =
                Box::pin(self.execute(request, vec![write], None, deadline)).await.map_err(|(_, error)| error)?;
            let sum = done.writes.first().and_then(|write| write.sum);
            let Execution { revision, has_made_key, is_replay, .. } = done;
            return Ok(Written { revision, sum, has_made_key, is_replay });
        }
        let level = write.feature_level();
        if level > FEATURE_LEVEL_FIRST {
            self.service().await_level(level, deadline).await?;
        }
        let Request { caller, control_index, .. } = request;
        let command = match &self {
            Self::Values(_) => Command::Data(data(caller, vec![write], None)),
            Self::Cache(..) => {
                let data = data(caller, vec![write], quota_in_memory(caller));
                Command::Admitted(Admitted { data, control_index })
            }
        };
        match self.submit_plain(request, command, deadline).await? {
            Outcome::Data(DataOutcome { revision, result: Ok(sum) }) => {
                Ok(Written { revision, sum, has_made_key: false, is_replay: false })
            }
            Outcome::Data(DataOutcome { revision, result: Err(rejection) }) => Err(self.refused(rejection, revision)),
            Outcome::Refused(rejection) => Err(Error::Refused { rejection, keyspace: self.keyspace(), revision: None }),
            Outcome::Done(done) => Err(unexpected(&done)),
            other @ (Outcome::Transaction(_) | Outcome::Executed(_) | Outcome::Pipeline(_)) => {
                Err(Error::Internal(format!("a write was answered with {other:?}")))
            }
        }
    }

    /// Several writes of a tenant, all or none.
    ///
    /// # Errors
    /// With the place of the write that was refused, from 0; none when it was all together.
    pub async fn transact(
        self,
        request: Request<'_>,
        writes: Vec<Write>,
        deadline: Instant,
    ) -> Result<Transacted, Refused> {
        permit_all(request.caller, &writes)?;
        if request.once.is_some() || self.makes_room(request.caller) {
            let Execution { revision, writes, is_replay, .. } = self.execute(request, writes, None, deadline).await?;
            return Ok(Transacted { revision, writes, is_replay });
        }
        let level = level_of(&writes).max(FEATURE_LEVEL_EXPIRY);
        self.service().await_level(level, deadline).await.map_err(together)?;
        let data = data(request.caller, writes, self.quota_bytes(request.caller));
        let transaction = Transaction { data, control_index: request.control_index };
        match self.submit_plain(request, Command::Transaction(transaction), deadline).await.map_err(together)? {
            Outcome::Transaction(TransactionOutcome { revision, result: Ok(writes) }) => {
                Ok(Transacted { revision, writes, is_replay: false })
            }
            Outcome::Transaction(TransactionOutcome { revision, result: Err(refusal) }) => {
                Err((refusal.write, self.refused(refusal.rejection, revision)))
            }
            other => Err(together(Error::Internal(format!("a transaction was answered with {other:?}")))),
        }
    }

    /// As [`Store::transact`], if the scope still has the keys that the caller has listed.
    pub async fn transact_guarded(
        self,
        request: Request<'_>,
        writes: Vec<Write>,
        listing: Listing,
        deadline: Instant,
    ) -> Result<(), Refused> {
        permit_all(request.caller, &writes)?;
        self.execute(request, writes, Some(listing), deadline).await.map(drop)
    }

    /// Deletes all keys of the caller's scope. Returns false, with nothing done, if they are too many for one log entry.
    pub async fn flush(self, request: Request<'_>, deadline: Instant) -> Result<bool, Error> {
        let Request { caller, control_index, .. } = request;
        permit(caller.rights.may_write(b""))?;
        self.service().await_level(FEATURE_LEVEL_BULK, deadline).await?;
        let flush = Flush { scope: caller.entity.scope, api_key: caller.id, control_index };
        match self.submit(request, Command::Flush(flush), deadline).await? {
            Outcome::Done(Done::Accepted) => Ok(true),
            Outcome::Refused(Rejection::NotReady) => Ok(false),
            Outcome::Refused(rejection) => Err(self.refused(rejection, 0)),
            other => Err(Error::Internal(format!("a flush was answered with {other:?}"))),
        }
    }

    /// Writes of a tenant that have nothing to do with each other, in their order. Each sees what those before it did.
    ///
    /// Returns the results of the first writes, at least one. The others were not done, and the caller submits them again. That
    /// happens when a write needs more than one step of eviction, or when not all writes fit into the node's memory.
    ///
    /// # Errors
    /// What happened to all of the writes.
    pub async fn write_alone(
        self,
        request: Request<'_>,
        writes: &[Write],
        deadline: Instant,
    ) -> Result<Vec<Result<WriteOutcome, Error>>, Error> {
        permit_all(request.caller, writes).map_err(|(_, error)| error)?;
        self.service().await_level(FEATURE_LEVEL_REDIS, deadline).await?;
        let eviction = match self.eviction(request.caller) {
            Eviction::Off if writes.len() > 1 && self.has_bulk_level() => Eviction::ExpiredOnly,
            eviction => eviction,
        };
        let pipeline = |writes: &[Write]| {
            let data = data(request.caller, writes.to_vec(), self.quota_bytes(request.caller));
            Command::Pipeline(Box::new(Pipeline { data, control_index: request.control_index, eviction }))
        };
        let mut count = writes.len();
        loop {
            match (self.submit_until_it_fits(request, || pipeline(&writes[..count]), deadline).await, &self) {
                (Ok(Outcome::Pipeline(PipelineOutcome { revision, mut results })), _) => {
                    while results.pop_if(|result| *result == Err(Rejection::RoomUnfinished)).is_some() {}
                    let told = |result: Result<_, _>| result.map_err(|rejection| self.refused(rejection, revision));
                    return Ok(results.into_iter().map(told).collect());
                }
                (Ok(other), _) => return Err(Error::Internal(format!("a pipeline was answered with {other:?}"))),
                // A delete or a small write must not be refused together with its neighbours.
                (Err(Error::MemoryFull), Self::Cache(_, cache)) => {
                    let missing_bytes = |write: &Write| {
                        let need = cache.group.memory_need(&pipeline(slice::from_ref(write)));
                        need.map_or(0, |need| need.missing_bytes)
                    };
                    if count == 1 {
                        let refused_bytes = missing_bytes(&writes[0]).max(1);
                        let alike = writes[1..].iter().take_while(|write| missing_bytes(write) >= refused_bytes);
                        return Ok(iter::repeat_with(|| Err(Error::MemoryFull)).take(1 + alike.count()).collect());
                    }
                    count = writes[..count / 2].iter().take_while(|write| missing_bytes(write) == 0).count().max(1);
                }
                (Err(error), _) => return Err(error),
            }
        }
    }

    /// Writes with an idempotency key, with eviction, or with a listing as their condition.
    async fn execute(
        &self,
        request: Request<'_>,
        writes: Vec<Write>,
        listing: Option<Listing>,
        deadline: Instant,
    ) -> Result<Execution, Refused> {
        let level = level_of(&writes).max(if listing.is_some() { FEATURE_LEVEL_ACCESS } else { FEATURE_LEVEL_ONCE });
        self.service().await_level(level, deadline).await.map_err(together)?;
        let Request { caller, control_index, once, .. } = request;
        let data = data(caller, writes, self.quota_bytes(caller));
        let execute = Execute { data, control_index, once, eviction: self.eviction(caller) };
        let command = || match listing.clone() {
            Some(listing) => Command::Guarded(Box::new(Guarded { execute: execute.clone(), listing })),
            None => Command::Execute(Box::new(execute.clone())),
        };
        match self.submit_until_it_fits(request, command, deadline).await.map_err(together)? {
            Outcome::Executed(Executed { revision, is_replay, was_absent, result }) => match result {
                Ok(writes) => Ok(Execution { revision, writes, has_made_key: was_absent, is_replay }),
                Err(TransactionRefusal { write, rejection }) => Err((write, self.refused(rejection, revision))),
            },
            other => Err(together(Error::Internal(format!("writes were answered with {other:?}")))),
        }
    }

    /// Submits a command that evicts nothing itself. Only the Cache keeps a copy for another try, since only its memory can be
    /// full.
    fn submit_plain(
        &self,
        request: Request<'_>,
        command: Command,
        deadline: Instant,
    ) -> impl Future<Output = Result<Outcome, Error>> {
        // An `async fn` would hold the command twice, and every request would carry the larger future.
        match self {
            Self::Values(_) => Either::Left(self.submit(request, command, deadline)),
            Self::Cache(..) => {
                Either::Right(Box::pin(self.submit_until_it_fits(request, move || command.clone(), deadline)))
            }
        }
    }

    /// Submits a command until enough keys are removed for it. One step of removal is bounded, so a large write or a lowered quota
    /// takes several. A try that is refused has changed none of the command's keys.
    ///
    /// # Errors
    /// [`Error::MemoryFull`] if the node is full and no keys may be evicted. [`Error::Overloaded`] if the time is over first.
    async fn submit_until_it_fits(
        &self,
        request: Request<'_>,
        command: impl Fn() -> Command,
        deadline: Instant,
    ) -> Result<Outcome, Error> {
        loop {
            let began = Instant::now();
            match (self.submit(request, command(), deadline).await, self) {
                (Ok(outcome), _) if needs_another_step(&outcome) => {}
                (Err(Error::MemoryFull), Self::Cache(service, cache)) => {
                    if !Box::pin(service.reclaim(cache, request.caller, command(), deadline)).await? {
                        return Err(Error::MemoryFull);
                    }
                }
                (done, _) => return done,
            }
            // If the deadline cut the next try off, its outcome would be unknown.
            if Instant::now() + 2 * began.elapsed().min(STEP_TIME_MAX) >= deadline {
                return Err(Error::Overloaded);
            }
        }
    }

    fn eviction(&self, caller: &Caller) -> Eviction {
        match self.makes_room(caller) {
            true if self.has_bulk_level() => Eviction::ByUseAndAge,
            true => Eviction::ByUse,
            false => Eviction::Off,
        }
    }

    fn has_bulk_level(&self) -> bool {
        self.service().peer_service().has_level(FEATURE_LEVEL_BULK)
    }

    fn makes_room(&self, caller: &Caller) -> bool {
        matches!(self, Self::Cache(..)) && caller.entity.cache_when_full == WhenFull::Evict
    }

    fn quota_bytes(&self, caller: &Caller) -> Option<u64> {
        match self {
            Self::Values(_) => None,
            Self::Cache(..) => quota_in_memory(caller),
        }
    }

    fn service(&self) -> &Service {
        let (Self::Values(service) | Self::Cache(service, _)) = self;
        service
    }

    fn keyspace(&self) -> Keyspace {
        match self {
            Self::Values(_) => Keyspace::Values,
            Self::Cache(..) => Keyspace::Cache,
        }
    }

    async fn submit(&self, request: Request<'_>, command: Command, deadline: Instant) -> Result<Outcome, Error> {
        let on_follower =
            if request.follows_redirects { self.service().cluster.on_follower } else { OnFollower::Forward };
        let outcome = match self {
            Self::Values(service) => service.values.submit_as(command, deadline, on_follower).await,
            Self::Cache(_, cache) => cache.group.submit_as(command, deadline, on_follower).await,
        };
        match outcome {
            Err(consensus::Error::NotLeader(_)) => Err(self.service().elsewhere()),
            other => Ok(other?),
        }
    }

    /// What a tenant is told of a refused write.
    fn refused(&self, rejection: Rejection, revision: u64) -> Error {
        match rejection {
            Rejection::ScopeGone | Rejection::KeyGone => Error::ApiKeyGone,
            Rejection::Fenced => Error::Fenced,
            // Each try removes some more.
            Rejection::RoomUnfinished => Error::Overloaded,
            rejection => Error::Refused { rejection, keyspace: self.keyspace(), revision: Some(revision) },
        }
    }
}

/// What was executed.
struct Execution {
    revision: u64,
    writes: Vec<WriteOutcome>,
    has_made_key: bool,
    is_replay: bool,
}

/// Whether no write was done because more keys must be removed first than one step takes.
fn needs_another_step(outcome: &Outcome) -> bool {
    let unfinished = Some(&Rejection::RoomUnfinished);
    match outcome {
        Outcome::Data(DataOutcome { result, .. }) => result.as_ref().err() == unfinished,
        Outcome::Transaction(TransactionOutcome { result, .. }) | Outcome::Executed(Executed { result, .. }) => {
            result.as_ref().err().map(|refusal| &refusal.rejection) == unfinished
        }
        Outcome::Pipeline(PipelineOutcome { results, .. }) => {
            !results.is_empty() && results.iter().all(|result| result.as_ref().err() == unfinished)
        }
        Outcome::Done(_) | Outcome::Refused(_) => false,
    }
}

/// The feature level that the cluster must have for all of them.
fn level_of(writes: &[Write]) -> u32 {
    writes.iter().map(Write::feature_level).max().unwrap_or(FEATURE_LEVEL_FIRST)
}

/// Refuses the first write that the caller's rights do not cover.
fn permit_all(caller: &Caller, writes: &[Write]) -> Result<(), Refused> {
    (0..).zip(writes).try_for_each(|(at, write)| permit(caller.rights.allows(write)).map_err(|error| (Some(at), error)))
}

fn together(error: Error) -> Refused {
    (None, error)
}

fn data(caller: &Caller, writes: Vec<Write>, quota_bytes: Option<u64>) -> Data {
    Data { scope: caller.entity.scope, api_key: caller.id, request: None, quota_bytes, writes }
}

/// The root key's scope has no quota.
pub(super) fn quota_in_memory(caller: &Caller) -> Option<u64> {
    (caller.entity.scope != ScopeId::ROOT).then_some(caller.entity.limits.bytes_in_memory)
}

impl Service {
    /// What a refusal to write here means: where the leader is, when that is known.
    fn elsewhere(&self) -> Error {
        let url = self.cluster.leader_url.load();
        if url.is_empty() { Error::NoLeader } else { Error::Redirect((**url).clone()) }
    }
}
