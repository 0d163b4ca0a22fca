//! Commits the writes of one batch of the executor, in either store.
//!
//! 1. The request is admitted: it is bound to its store's Raft group, and the caller and its rights are checked.
//! 2. The writes become one [`Writes`] command, with the quota and the eviction policy of the caller's scope.
//! 3. The command is submitted. If it does not fit, keys are [removed](crate::eviction) before it is tried again.
//! 4. Its outcome becomes a [`Written`] or a [`WriteError`].

use std::sync::{Arc, atomic::Ordering::Relaxed};

use consensus::WriteHold;
use state::{
    api_keys::Caller,
    bounds::{DELETE_KEY_BYTES_MAX, DELETE_KEYS_MAX},
    command::{Command, Eviction, Flush, Mode, Once, Write, Writes},
    feature::Feature,
    ids::Store,
    kv::{Page, PageStart},
    limits::Limit,
    moves::Absence,
    outcome::{Accepted, Done, Outcome, Rejection, WriteOutcome, WritesOutcome},
    space::Space,
    usage::Intent,
};
use storage::Engine;
use tokio::time::Instant;

use super::{
    Cache, Error, Service,
    admission::callers::{KeyExpiry, KnownCaller},
    eviction::{needed_usage, unfinished},
    ledger::{Held, SMALL_HELD_BYTES, ScopeInFlight},
    permit,
    reclaim::quota_in_memory,
};

/// A key or a member's name becomes the key of a row, which applying, checkpoints and compaction copy. That matters from this size on.
const LONG_NAME_BYTES: usize = 256 << 10;
const NAME_COPIES: usize = 3;
/// A flush of up to this many keys and bytes removes their rows at once.
const SMALL_FLUSH_KEYS: u64 = 256;
const SMALL_FLUSH_BYTES: u64 = 1 << 20;

/// The caller, the store and the deadline of a write.
pub struct WriteRequest<'a> {
    /// The caller. It is checked again, and replaced if its limits or rights have changed.
    pub caller: &'a mut Arc<KnownCaller>,
    /// The store.
    pub store: Store,
    /// The deadline of the store operation.
    pub deadline: Instant,
    /// The caller's hold on its scope, which these writes pass.
    pub hold: Option<&'a WriteHold>,
    /// Whether the expiry of the caller's API key has been checked.
    pub key_expiry: KeyExpiry,
    /// What the writes do to queues, which decides how far they may exceed the quota.
    pub intent: Intent,
    /// The bytes that the attempts of these writes have evicted to make room for members.
    pub evicted_bytes: Option<&'a mut u64>,
}

impl<'a> WriteRequest<'a> {
    /// A request without options.
    pub fn new(caller: &'a mut Arc<KnownCaller>, store: Store, deadline: Instant) -> Self {
        Self {
            caller,
            store,
            deadline,
            hold: None,
            key_expiry: KeyExpiry::Unchecked,
            intent: Intent::default(),
            evicted_bytes: None,
        }
    }
}

/// The results of writes that were not refused as a whole.
#[derive(Debug, Default)]
pub struct Written {
    /// The scope's revision after the writes; 0 if none of them reached the state.
    pub revision: u64,
    /// As [`Accepted::results`]. For [`Mode::Independent`] it may cover only the first writes, and at least one. The others were
    /// not applied, and the caller submits them again. This happens if a write needs more than one step of eviction.
    pub results: Vec<Result<WriteOutcome, Error>>,
    /// As [`Accepted::sum`].
    pub sum: Option<i64>,
    /// As [`Accepted::was_absent`].
    pub was_absent: bool,
    /// As [`Accepted::is_replay`].
    pub is_replay: bool,
}

/// Why all writes of a request failed.
#[derive(Clone, Debug)]
pub struct WriteError {
    /// The position of the write that caused it, from 0; `None` if no single write did.
    pub write: Option<u32>,
    /// The cause.
    pub error: Error,
}

impl From<Error> for WriteError {
    fn from(error: Error) -> Self {
        Self { write: None, error }
    }
}

impl Service {
    /// Applies a tenant's writes. The eviction in `mode` must be [`Eviction::Off`]: it is set here, from the scope's policy.
    ///
    /// Returns `None` if nothing was written, but keys were removed to make room. A large write or a lowered quota takes several such steps.
    ///
    /// # Errors
    /// Nothing was written, unless the error is [`Error::OutcomeUnknown`].
    pub async fn write(
        &self,
        mut request: WriteRequest<'_>,
        writes: Arc<[Write]>,
        mode: Mode,
    ) -> Result<Option<Written>, WriteError> {
        let (evicted_bytes, admitted) = (request.evicted_bytes.take(), self.admit(request)?);
        let (command, deadline) = (admitted.command(writes, mode)?, admitted.deadline);
        let submit = |command| admitted.submit(Command::Writes(command));
        let outcome = match (submit(command.clone()).await, &admitted.cache, admitted.in_flight) {
            (Ok(refusal), Some(cache), Some(in_flight)) if needed_usage(&refusal).is_some() => {
                Box::pin(self.evict_for_quota((cache, &in_flight.eviction), (&command, refusal), submit, deadline))
                    .await
            }
            (outcome, ..) => outcome,
        };
        match (outcome, &admitted.cache) {
            (Ok(Outcome::Writes(outcome)), _) if unfinished(&outcome).is_some() => Ok(None),
            (Ok(Outcome::Writes(outcome)), cache) => {
                if let (Some(cache), Some(evicted_bytes)) = (cache, evicted_bytes)
                    && lacks_members(&outcome)
                    && command.mode.eviction().evicts()
                    && Box::pin(self.reclaim_members(cache, &command, evicted_bytes, deadline)).await?
                {
                    return Ok(None);
                }
                if command.mode.eviction().evicts() && outcome.result.is_ok() {
                    self.record_writes(&command);
                }
                admitted.written(outcome).map(Some)
            }
            (Ok(other), _) => Err(Error::Internal(format!("writes were answered with {other:?}")).into()),
            (Err(Error::MemoryFull), Some(cache)) => {
                let has_room = Box::pin(self.reclaim(cache, admitted.caller, &command, deadline)).await?;
                if has_room { Ok(None) } else { Err(Error::MemoryFull.into()) }
            }
            (Err(error), _) => Err(error.into()),
        }
    }

    /// Deletes all keys of one space of the caller's scope. `once` is as in [`Flush`].
    ///
    /// # Errors
    /// Nothing was deleted, unless the error is [`Error::OutcomeUnknown`]. The refusal is [`Rejection::NotReady`] if the keys are too many for level 10.
    pub async fn flush(&self, request: WriteRequest<'_>, space: Space, once: Option<Once>) -> Result<(), Error> {
        let (store, admitted) = (request.store, self.admit(request)?);
        let Admitted { caller, control_index, .. } = admitted;
        permit(caller.rights.may_write(b""))?;
        let flush = Flush { scope: caller.entity.scope, api_key: caller.id, control_index, space, once };
        let command = self.choose_flush(store, flush)?;
        match admitted.submit(command).await? {
            Outcome::Done(Done::Accepted) => Ok(()),
            Outcome::Refused(rejection) => Err(admitted.refused(rejection, 0)),
            other => Err(Error::Internal(format!("a flush was answered with {other:?}"))),
        }
    }

    /// The command for a flush.
    fn choose_flush(&self, store: Store, flush: Flush) -> Result<Command, Error> {
        let reader = self.local_reader(store).ok_or(Error::NoLeader)?;
        let (usage, mut key_bytes) = (reader.usage_in(flush.scope, flush.space)?, 0);
        // An eager flush would have to skip all rows that an earlier one has left.
        let is_small = usage.keys <= SMALL_FLUSH_KEYS && usage.bytes <= SMALL_FLUSH_BYTES;
        if is_small && reader.flushed_keys(flush.scope)? <= DELETE_KEYS_MAX as u64 {
            return Ok(Command::Flush(flush));
        }
        if usage.bytes > DELETE_KEY_BYTES_MAX as u64 && !Feature::Volume.is_in(reader.feature_level()?) {
            reader.visit_keys(
                flush.scope,
                &Page::unbounded([], PageStart::Offset(0), DELETE_KEYS_MAX as u32).within(flush.space),
                |key| {
                    key_bytes += key.len();
                    key_bytes <= DELETE_KEY_BYTES_MAX
                },
            )?;
        }
        if key_bytes <= DELETE_KEY_BYTES_MAX {
            return Ok(Command::FlushLazily(flush));
        }
        // The names are too long to announce in one step, so the state machine refuses this one too. It marks the flush in the history, and
        // its receipt stops an earlier attempt.
        Ok(Command::Flush(flush))
    }

    /// Binds the request to its store's Raft group, reads the control index, and checks the caller again. The order
    /// matters for the Cache, whose state has no API keys. The Value Store looks the API key up when it applies the
    /// write.
    ///
    /// The store comes first, because a new generation of the Cache does not know which scopes were deleted before it
    /// began. If the API key's deletion is acknowledged before the check, the check fails. If it is acknowledged later,
    /// it closes the scope in the generation that was bound here, unless that generation has ended. In each case
    /// nothing of the write remains.
    ///
    /// The index comes second, so that the check sees all changes up to that index. A later change that revokes
    /// anything commits a fence with a higher index before it is acknowledged, and the fence refuses the write.
    fn admit<'a>(&'a self, request: WriteRequest<'a>) -> Result<Admitted<'a>, Error> {
        let WriteRequest { caller, store, deadline, hold, key_expiry, intent, evicted_bytes: _ } = request;
        let epoch = caller.caller.entity.databases.epoch;
        let (cache, control_index) = match store {
            Store::Values => (None, epoch),
            Store::Cache => {
                let cache = self.cache().ok_or(Error::NoLeader)?;
                (Some(cache), self.control_index())
            }
        };
        self.callers.renew_with(caller, key_expiry)?;
        // The keys were built for the databases that the caller had before.
        if caller.caller.entity.databases.epoch != epoch {
            return Err(Error::Fenced);
        }
        Ok(Admitted {
            service: self,
            cache,
            control_index,
            caller: &caller.caller,
            in_flight: caller.scope_in_flight(),
            deadline,
            hold,
            intent,
        })
    }
}

/// A request whose caller has been checked. Only [`Service::admit`] creates it.
struct Admitted<'a> {
    service: &'a Service,
    /// The generation of the Cache that gets the write; `None` for the Value Store.
    cache: Option<Arc<Cache>>,
    control_index: u64,
    caller: &'a Caller,
    in_flight: Option<&'a Arc<ScopeInFlight>>,
    deadline: Instant,
    hold: Option<&'a WriteHold>,
    intent: Intent,
}

impl Admitted<'_> {
    /// Checks the caller's rights and builds the command.
    fn command(&self, writes: Arc<[Write]>, mode: Mode) -> Result<Writes, WriteError> {
        let Self { caller, control_index, .. } = *self;
        if let Some(at) = writes.iter().position(|write| !write.is_allowed_by(&caller.rights)) {
            return Err(WriteError { write: at.try_into().ok(), error: Error::NotPermitted });
        }
        let quota_bytes = self.stamped_quota();
        let mut command =
            Writes { scope: caller.entity.scope, api_key: caller.id, control_index, quota_bytes, writes, mode };
        self.choose_eviction(&mut command);
        Ok(command)
    }

    /// As [`Writes::quota_bytes`]. A tenant that evicts makes room instead of exceeding its quota.
    fn stamped_quota(&self) -> Option<u64> {
        let (limits, purpose) = (&self.caller.entity.limits, self.intent.purpose);
        let grace = |quota_bytes| self.in_flight.map_or(0, |it| it.credits.grace(self.store(), purpose, quota_bytes));
        if self.cache.is_none() {
            return Some(grace(limits[Limit::BytesOnDisk])).filter(|bytes| *bytes > 0);
        }
        quota_in_memory(self.caller).map(|bytes| bytes.saturating_add(if limits.evicts() { 0 } else { grace(bytes) }))
    }

    /// Updates the scope's credits after a commit that has succeeded.
    fn settle_credits(&self) {
        let Some(ScopeInFlight { credits, .. }) = self.in_flight.map(Arc::as_ref) else { return };
        let (store, Intent { purpose, popped_bytes }) = (self.store(), &self.intent);
        credits
            .spend(store, *purpose, || self.service.quota_left(self.caller, store).is_some_and(|(_, left)| left < 0));
        if !popped_bytes.is_empty() {
            credits.add(store, popped_bytes, self.service.leader_term(store).unwrap_or(0));
        }
    }

    fn store(&self) -> Store {
        if self.cache.is_some() { Store::Cache } else { Store::Values }
    }

    /// Sets the eviction of the scope's policy.
    fn choose_eviction(&self, Writes { writes, mode, .. }: &mut Writes) {
        if self.cache.is_some() && self.caller.entity.limits.evicts() {
            let names_victims = self.service.peer_service().has(Feature::Victims);
            mode.set_eviction(if names_victims { Eviction::ByProposer } else { Eviction::ByUseAndAge });
        } else if matches!(mode, Mode::Independent(_)) && writes.len() > 1 {
            mode.set_eviction(Eviction::ExpiredOnly);
        }
    }

    /// Reserves the memory of a command's copies: in the log, in the state, and in the messages to the other members.
    fn reserve(&self, command: &Command) -> Result<Held, Error> {
        let (mut held, bytes_max @ 1..) = (Held::default(), self.service.command_bytes_max.load(Relaxed)) else {
            return Ok(Held::default());
        };
        let bytes = command.weight_bytes();
        if bytes as u64 > bytes_max {
            return Err(Error::TooLarge(format!(
                "the writes exceed the {bytes_max} bytes that the smallest node's `memory` allows; nothing was done"
            )));
        } else if bytes > SMALL_HELD_BYTES {
            let copies = usize::from(self.cache.is_none()) + if self.service.values.is_alone() { 1 } else { 3 };
            let in_flight = &self.service.in_flight;
            let name_bytes = if bytes > LONG_NAME_BYTES { longest_name(command) } else { 0 };
            // The checkpoint and compaction of the name before this one may still be to come.
            let earlier_bytes = name_bytes.min(self.service.values.engine().memory_bytes() as usize);
            let wanted_bytes = copies * bytes + NAME_COPIES * (name_bytes + earlier_bytes);
            // The request holds its arguments and its command meanwhile.
            let idle_bytes = in_flight.budget.sizes.lone_request_bytes(2 * bytes);
            held.resize(&in_flight.commit_bytes, self.in_flight, wanted_bytes.min(idle_bytes).max(copies * bytes))?;
        }
        Ok(held)
    }

    async fn submit(&self, command: Command) -> Result<Outcome, Error> {
        let _held = self.reserve(&command)?;
        let (values, deadline) = (&self.service.values, self.deadline);
        if let Some(cache) = &self.cache
            && let level = self.service.peer_service().level()
            && cache.may_lack(level)
        {
            let raised = Box::pin(cache.raise_to(level, deadline)).await;
            raised.map_err(|error| self.service.error_of_own_command(Store::Cache, error))?;
        }
        Ok(match (&self.cache, self.hold) {
            (None, None) => values.submit_once(command, deadline).await,
            (None, Some(hold)) => values.submit_held(command, deadline, hold).await,
            (Some(cache), None) => cache.group.submit_once(command, deadline).await,
            (Some(cache), Some(hold)) => cache.group.submit_held(command, deadline, hold).await,
        }?)
    }

    fn written(&self, WritesOutcome { revision, result }: WritesOutcome) -> Result<Written, WriteError> {
        let Accepted { results: mut all, sum, was_absent, is_replay } = match result {
            Ok(accepted) => accepted,
            Err(refusal) => {
                return Err(WriteError { write: refusal.write, error: self.refused(refusal.rejection, revision) });
            }
        };
        self.settle_credits();
        while all.pop_if(|result| is_unfinished(result)).is_some() {}
        let mut results = Vec::with_capacity(all.len());
        for result in all {
            results.push(result.map_err(|rejection| self.refused(rejection, revision)));
        }
        Ok(Written { revision, results, sum, was_absent, is_replay })
    }

    /// The error for a write that the state machine has refused.
    fn refused(&self, rejection: Rejection, revision: u64) -> Error {
        match rejection {
            Rejection::ScopeGone | Rejection::KeyGone => Error::ApiKeyGone,
            Rejection::Fenced => Error::Fenced,
            Rejection::NotServed => Error::Absent(Absence::Frozen),
            // The client may retry, and each try removes more keys.
            rejection if rejection.is_unfinished() => Error::Overloaded,
            rejection => Error::Refused { rejection, store: self.store(), revision: Some(revision) },
        }
    }
}

/// The length of the command's longest key or name of a member.
fn longest_name(command: &Command) -> usize {
    let longest = |write: &Write| match write {
        Write::Edit { edit, key, .. } => {
            fair::paced(edit.changes()).map(|(name, _)| name.len()).fold(key.as_bytes().len(), usize::max)
        }
        other => other.key().as_bytes().len(),
    };
    command.writes().and_then(|command| fair::paced(&*command.writes).map(longest).max()).unwrap_or(0)
}

/// Whether the writes were refused because the scope has as many members as its quota allows.
fn lacks_members(outcome: &WritesOutcome) -> bool {
    outcome.result.as_ref().is_err_and(|refusal| matches!(refusal.rejection, Rejection::TooManyMembers { .. }))
}

fn is_unfinished(result: &Result<WriteOutcome, Rejection>) -> bool {
    result.is_err_and(Rejection::is_unfinished)
}
