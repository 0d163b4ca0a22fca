//! Tenants' writes, in either store (`docs/api.md` sections 1 and 4): one code path, so that the two cannot drift apart.
//!
//! 1. The scope's account says whether it takes writes, what it uses, and, in the Value Store, its quota. The key that
//!    asked must exist still: in the Value Store it is looked for, in the Cache the scope's fence stands for it.
//! 2. Each write reads its row, checks its condition, and charges the account with the difference in size (`writer.rs`).
//! 3. A refusal takes back what earlier writes of the command did (`writes.rs`). What had expired stays removed.
//! 4. The account goes back in the same transaction, once for all of the scope's commands that follow each other in an entry:
//!    nothing else looks at it in between.

use std::{mem, slice};

use storage::{Read, Transaction};

use super::{
    evict::Room,
    requests::Memory,
    writer::Writer,
    writes::{Halt, answer_each, answer_last, answer_one},
};
use crate::{
    applied::Applied,
    bounds::EXPIRE_KEYS_MAX,
    command::{self, Command, Data, Eviction, Execute, Write},
    ids::{ApiKeyId, Keyspace, RequestId, ScopeId},
    layout,
    listing::Listing,
    outcome::{DataOutcome, Fault, Outcome, PipelineOutcome, Rejection, TransactionOutcome, WriteOutcome},
    rows::{Rows, Stop},
    usage::{Account, Opened, Usage},
};

/// A tenant's command that a group takes.
#[derive(Clone, Copy)]
pub(super) struct Request<'a> {
    pub(super) data: &'a Data,
    /// See [`command::Admitted`].
    pub(super) control_index: u64,
    pub(super) form: Form<'a>,
}

/// What a command's writes are answered with, and what else it asks for.
#[derive(Clone, Copy)]
pub(super) enum Form<'a> {
    /// The answer to the last write.
    Last,
    /// An answer to each.
    Each,
    /// The same, and more.
    Execute(&'a Execute, Option<&'a Listing>),
    /// Each write is a command of its own.
    Separate { eviction: Eviction },
}

impl<'a> Request<'a> {
    /// What the group of `keyspace` takes of a command; none when it is no tenant's, or another group's.
    pub(super) fn of(keyspace: Keyspace, command: &'a Command) -> Option<Self> {
        let (data, control_index, form) = match command {
            Command::Data(data) => (data, 0, Form::Last),
            Command::Admitted(command::Admitted { data, control_index }) if keyspace == Keyspace::Cache => {
                (data, *control_index, Form::Last)
            }
            Command::Transaction(command::Transaction { data, control_index }) => (data, *control_index, Form::Each),
            Command::Execute(execute) => (&execute.data, execute.control_index, Form::Execute(execute, None)),
            Command::Guarded(guarded) => {
                let command::Guarded { execute, listing } = &**guarded;
                (&execute.data, execute.control_index, Form::Execute(execute, Some(listing)))
            }
            Command::Pipeline(pipeline) => {
                (&pipeline.data, pipeline.control_index, Form::Separate { eviction: pipeline.eviction })
            }
            _ => return None,
        };
        Some(Self { data, control_index, form })
    }
}

impl Request<'_> {
    fn eviction(&self) -> Eviction {
        match self.form {
            Form::Last | Form::Each => Eviction::Off,
            Form::Execute(execute, _) => execute.eviction,
            Form::Separate { eviction } => eviction,
        }
    }
}

/// Commands of one scope that follow each other, and its account meanwhile. Then it is [closed](Run::close).
#[must_use = "what it charged the account with is lost unless it is closed"]
pub(super) struct Run {
    keyspace: Keyspace,
    pub(super) scope: ScopeId,
    /// The index of the entry that has the commands.
    index: u64,
    /// The state's time.
    pub(super) now_ms: u64,
    /// Where the counter of a scope begins that has no account.
    first_revision: u64,
    opened: Option<Opened>,
    /// Who was found to exist last.
    known: Option<ApiKeyId>,
    /// Requests that were answered, and whose answers are kept.
    pub(super) remembered: Vec<RequestId>,
}

impl Run {
    /// Begins with what the scope's account says.
    pub(super) fn open<T: Transaction>(
        rows: &Rows<T>,
        next: &Applied,
        scope: ScopeId,
        first_revision: u64,
    ) -> Result<Self, Fault> {
        Ok(Self {
            keyspace: next.keyspace,
            scope,
            index: next.position.map_or(0, |position| position.index),
            now_ms: next.time_unix_ms,
            first_revision,
            opened: Opened::find(rows, scope)?,
            known: None,
            remembered: Vec::new(),
        })
    }

    /// The scope.
    pub(super) fn scope(&self) -> ScopeId {
        self.scope
    }

    /// One command of the scope.
    pub(super) fn apply<T: Transaction>(&mut self, rows: &mut Rows<T>, request: Request<'_>) -> Result<Outcome, Fault> {
        let writes = &*request.data.writes;
        let admitted = self.admit(rows, request).map_err(Halt::from);
        match request.form {
            Form::Last => {
                let written = admitted.and_then(|writer| {
                    self.write(rows, writer, writes, |rows, writer| answer_last(rows, writer, writes))
                });
                let result = match written {
                    Ok(sum) => Ok(sum),
                    Err(Halt { stop, .. }) => Err(stop.refusal()?),
                };
                Ok(Outcome::Data(DataOutcome { revision: self.revision(), result }))
            }
            Form::Each => {
                let written = admitted.and_then(|writer| {
                    self.write(rows, writer, writes, |rows, writer| answer_each(rows, writer, writes))
                });
                let result = written.map_or_else(|halt| halt.refusal().map(Err), |answers| Ok(Ok(answers)))?;
                Ok(Outcome::Transaction(TransactionOutcome { revision: self.revision(), result }))
            }
            Form::Execute(execute, listing) => {
                let executed = admitted.and_then(|writer| self.execute(rows, writer, execute, listing));
                let executed = executed.or_else(|halt| Ok::<_, Fault>(self.refused(halt.refusal()?)))?;
                Ok(Outcome::Executed(executed))
            }
            Form::Separate { eviction } => {
                let mut results = Vec::with_capacity(writes.len());
                for write in writes {
                    results.push(match results.last() {
                        Some(Err(Rejection::RoomUnfinished)) if eviction.keeps_order() => {
                            Err(Rejection::RoomUnfinished)
                        }
                        _ => self.write_alone(rows, request, write)?,
                    });
                }
                Ok(Outcome::Pipeline(PipelineOutcome { revision: self.revision(), results }))
            }
        }
    }

    /// One write of several that have nothing to do with each other.
    fn write_alone<T: Transaction>(
        &mut self,
        rows: &mut Rows<T>,
        request: Request<'_>,
        write: &Write,
    ) -> Result<Result<WriteOutcome, Rejection>, Fault> {
        let admitted = self.admit(rows, request).map_err(Halt::from);
        let written = admitted.and_then(|writer| {
            let writes = slice::from_ref(write);
            self.write(rows, writer, writes, |rows, writer| match writer.eviction.evicts() {
                // How much room is needed is known of writes that are judged by their result.
                true => answer_each(rows, writer, writes).map(|answers| answers[0]),
                false => {
                    let answer = answer_one(rows, writer, write)?;
                    // The end of a key whose time had passed is no change by the write.
                    Ok(WriteOutcome { changed: writer.usage.revision != writer.settled.revision, ..answer })
                }
            })
        });
        written.map_or_else(|halt| halt.stop.refusal().map(Err), |answer| Ok(Ok(answer)))
    }

    /// Puts the account back.
    pub(super) fn close<T: Transaction>(mut self, rows: &mut Rows<T>) -> Result<(), Fault> {
        if !self.remembered.is_empty() {
            let (ids, revision) = (mem::take(&mut self.remembered), self.revision());
            Memory { scope: self.scope, now_ms: self.now_ms, revision }.list(rows, self.index, ids)?;
        }
        self.opened.map_or(Ok(()), |opened| opened.store_changed(rows))
    }

    pub(super) fn index(&self) -> u64 {
        self.index
    }

    pub(super) fn revision(&self) -> u64 {
        self.opened.as_ref().map_or(0, |opened| opened.account.usage.revision)
    }

    /// What the writes of a caller are done with, who may write still.
    fn admit<T: Transaction>(&mut self, rows: &Rows<T>, request: Request<'_>) -> Result<Writer, Stop> {
        let (keyspace, data) = (self.keyspace, request.data);
        let account = admit(rows, keyspace, self.scope, self.first_revision, &mut self.opened)?.account;
        // In the Value Store one look is enough: whatever ends a key is no data command, and so ends the run.
        if keyspace == Keyspace::Cache || self.known != Some(data.api_key) {
            check_caller(rows.read(), keyspace, data.scope, data.api_key, request.control_index)?;
            self.known = Some(data.api_key);
        }
        Ok(Writer {
            keyspace,
            scope: data.scope,
            now_ms: self.now_ms,
            quota_bytes: account.quota_bytes(keyspace, data.quota_bytes),
            usage: account.usage,
            settled: account.usage,
            excess_bytes: 0,
            eviction: if keyspace == Keyspace::Cache { request.eviction() } else { Eviction::Off },
        })
    }

    /// Does what `attempt` does, or nothing. Where the quota refuses it, what has expired of the scope is removed first, in a
    /// bounded step, and it is tried again. Where the scope makes room, other keys follow.
    pub(super) fn write<T: Transaction, A>(
        &mut self,
        rows: &mut Rows<T>,
        mut writer: Writer,
        writes: &[Write],
        attempt: impl Fn(&mut Rows<T>, &mut Writer) -> Result<A, Halt>,
    ) -> Result<A, Halt> {
        let mut written = attempt(rows, &mut writer);
        if written.as_ref().is_err_and(is_for_quota) {
            writer.usage = writer.settled;
            let (removed, is_done) = writer.remove_overdue(rows, EXPIRE_KEYS_MAX)?;
            if removed > 0 {
                written = attempt(rows, &mut writer);
            }
            if written.as_ref().is_err_and(is_for_quota) {
                writer.usage = writer.settled;
                let room = match (is_done, writer.eviction.evicts()) {
                    (false, _) => Room::Begun,
                    (true, true) => writer.evict(rows, writer.excess_bytes, writes.iter().map(Write::key))?,
                    (true, false) => Room::Impossible,
                };
                match room {
                    Room::Made => written = attempt(rows, &mut writer),
                    Room::Begun => written = Err(Stop::from(Rejection::RoomUnfinished).into()),
                    Room::Impossible => {}
                }
            }
        }
        let usage = if written.is_ok() { writer.usage } else { writer.settled };
        if let Some(opened) = &mut self.opened {
            opened.account.usage = usage;
        }
        written.map_err(|halt| Halt { stop: with_usage(halt.stop, usage), ..halt })
    }
}

fn is_for_quota(halt: &Halt) -> bool {
    matches!(halt.stop, Stop::Refused(Rejection::QuotaExceeded { .. }))
}

/// The account to write under, or a refusal when the scope is closed or was never made.
fn admit<'a, T: Transaction>(
    rows: &Rows<T>,
    keyspace: Keyspace,
    scope: ScopeId,
    first_revision: u64,
    opened: &'a mut Option<Opened>,
) -> Result<&'a mut Opened, Stop> {
    if opened.is_none() && takes_first_write(rows, keyspace, scope)? {
        let usage = Usage { revision: first_revision, ..Usage::default() };
        *opened = Some(Opened::new(scope, Account { usage, ..Account::default() }));
    }
    match opened {
        Some(opened) if !opened.account.closed => Ok(opened),
        Some(_) | None => Err(Rejection::ScopeGone.into()),
    }
}

/// The caller was let in some time ago, by a node that may have known less than is known now.
pub(super) fn check_caller(
    read: &impl Read,
    keyspace: Keyspace,
    scope: ScopeId,
    id: ApiKeyId,
    control_index: u64,
) -> Result<(), Stop> {
    let is_valid = match keyspace {
        Keyspace::Values => {
            id == ApiKeyId::ROOT
                || layout::contains(read, &layout::entity_key(id))?
                || layout::contains(read, &layout::alias_key(id))?
        }
        Keyspace::Cache if super::fence::admits(read, scope, control_index)? => true,
        Keyspace::Cache => return Err(Rejection::Fenced.into()),
    };
    if is_valid { Ok(()) } else { Err(Rejection::KeyGone.into()) }
}

/// Whether a scope without an account gets one by its first write. In the Value Store only the root scope does: every
/// other one is made with its key. The Cache knows no keys: every scope does that was not closed there.
fn takes_first_write<T: Transaction>(rows: &Rows<T>, keyspace: Keyspace, scope: ScopeId) -> Result<bool, Fault> {
    match keyspace {
        Keyspace::Values => Ok(scope == ScopeId::ROOT),
        Keyspace::Cache => Ok(!rows.contains(&layout::deletion_key(scope))?),
    }
}

/// A refusal for the quota tells what the scope uses, not what it would have used halfway through the command.
fn with_usage(stop: Stop, usage: Usage) -> Stop {
    match stop {
        Stop::Refused(Rejection::QuotaExceeded { quota_bytes, .. }) => {
            Rejection::QuotaExceeded { used_bytes: usage.bytes, quota_bytes }.into()
        }
        other => other,
    }
}
