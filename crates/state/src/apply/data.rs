//! Applies a tenant's writes. Both stores use this code, so that their rules cannot drift apart.
//!
//! 1. The scope's account says whether the scope accepts writes and how much it uses. In the Value Store it also has
//!    the quota.
//! 2. The caller must still be valid. The Value Store looks up its API key, and both stores check the scope's fence.
//! 3. Each write reads its row, checks its condition, and charges the difference in size to the account (`writer.rs`).
//! 4. If an atomic write is refused, the earlier ones are rolled back (`writes.rs`). Expired keys stay removed.
//! 5. The account is stored in the same transaction, once for all consecutive commands of the scope in an entry. This
//!    is safe because nothing else reads the account between those commands.

use std::{mem, slice};

use storage::{Read, Transaction};

use super::{
    accounts::Opened,
    cursor_eviction::Freed,
    producers,
    requests::IdempotencyRecords,
    writer::Writer,
    writes::{WriteAbort, write_atomic, write_one, write_plain},
};
use crate::{
    applied::Applied,
    bounds::EXPIRE_KEYS_MAX,
    command::{Atomic, Eviction, Mode, Once, Write, Writes},
    ids::{ApiKeyId, RequestId, ScopeId, Store},
    kv::Key,
    layout::{self, row},
    legacy::Rules,
    link::Link,
    outcome::{Accepted, Fault, Rejection, WriteOutcome, WritesOutcome},
    query,
    rows::{Abort, Rows},
    usage::{Account, Usage},
};

/// Whether the group of `store` applies the command at any feature level. Below level 8 the Value Store refuses plain
/// writes that have a control index.
pub(super) fn is_for_group(command: &Writes, store: Store) -> bool {
    command.control_index == 0 || store == Store::Cache || !matches!(command.mode, Mode::Plain)
}

/// A scope whose account is held in memory while its consecutive commands are applied.
#[must_use = "the changes to the account are lost unless it is closed"]
pub(super) struct OpenScope {
    store: Store,
    /// The scope's live id.
    scope: ScopeId,
    /// The log index of the entry.
    index: u64,
    /// The state's time.
    now_ms: u64,
    /// The revision of a new account.
    first_revision: u64,
    /// The feature level.
    level: u32,
    opened: Option<Opened>,
    /// The API key and the control index that were checked last.
    checked: Option<(ApiKeyId, u64)>,
    /// The requests that got an idempotency record.
    recorded: Vec<RequestId>,
}

impl OpenScope {
    /// Reads the scope's account.
    pub(super) fn open<T: Transaction>(
        rows: &Rows<T>,
        next: &Applied,
        scope: ScopeId,
        first_revision: u64,
    ) -> Result<Self, Fault> {
        let scope = rows.live(scope)?;
        Ok(Self {
            store: next.store,
            scope,
            index: next.position.map_or(0, |position| position.index),
            now_ms: next.time_unix_ms,
            first_revision,
            level: next.feature_level,
            opened: Opened::find(rows, scope)?,
            checked: None,
            recorded: Vec::new(),
        })
    }

    pub(super) fn scope(&self) -> ScopeId {
        self.scope.owner()
    }

    /// Applies one command of the scope.
    pub(super) fn apply<T: Transaction>(
        &mut self,
        rows: &mut Rows<T>,
        command: &Writes,
    ) -> Result<WritesOutcome, Fault> {
        let mark = rows.recorder.mark();
        let outcome = match &command.mode {
            Mode::Plain => self.apply_plain(rows, command),
            Mode::Atomic(Atomic { once: Some(once), .. }) if self.is_sequenced(*once) => {
                self.apply_sequenced(rows, command, *once)
            }
            Mode::Atomic(options) => self.apply_atomic(rows, command, options),
            Mode::Independent(eviction) => return self.apply_independent(rows, command, *eviction),
        };
        rows.recorder.join_since(mark);
        match outcome {
            Ok(outcome) => Ok(outcome),
            Err(aborted) => Ok(WritesOutcome { revision: self.revision(), result: Err(aborted.refusal()?) }),
        }
    }

    /// Stores the account, and the list of the new idempotency records.
    pub(super) fn close<T: Transaction>(mut self, rows: &mut Rows<T>) -> Result<(), Fault> {
        if !self.recorded.is_empty() {
            self.records().list(rows, self.index, mem::take(&mut self.recorded))?;
        }
        self.opened.map_or(Ok(()), |opened| opened.store_changed(rows))
    }

    fn apply_plain<T: Transaction>(
        &mut self,
        rows: &mut Rows<T>,
        command: &Writes,
    ) -> Result<WritesOutcome, WriteAbort> {
        let (writer, writes) = (self.writer(rows, command)?, &*command.writes);
        let sum = self.within_quota(rows, writer, writes, |rows, writer| write_plain(rows, writer, writes))?;
        Ok(WritesOutcome { revision: self.revision(), result: Ok(Accepted::plain(sum)) })
    }

    fn apply_atomic<T: Transaction>(
        &mut self,
        rows: &mut Rows<T>,
        command: &Writes,
        options: &Atomic,
    ) -> Result<WritesOutcome, WriteAbort> {
        let (writer, writes) = (self.writer(rows, command)?, &*command.writes);
        if let Some(once) = options.once
            && let Some(first) = self.records().replay(rows, once)?
        {
            return Ok(first);
        }
        if let Some(listing) = &options.listing
            && !listing.holds(rows.read(), self.store, self.scope, writer.usage, self.now_ms).map_err(Abort::from)?
        {
            return Err(Abort::from(Rejection::RevisionDiffers).into());
        }
        self.records().check_new(rows, &options.receipts, Rules::at(self.level).has_producers)?;
        let (before, token) =
            (self.revision(), options.link.as_deref().map(|link| self.check_link(*link)).transpose()?);
        let (accepted, settled) = self.within_quota(rows, writer, writes, |rows, writer| {
            write_atomic(rows, writer, writes).map(|accepted| (accepted, writer.settled.revision))
        })?;
        // The proposer does not know of the keys that have expired or were evicted for these writes.
        if let (Some(token), Some(opened)) = (token.flatten().filter(|_| settled == before), &mut self.opened) {
            opened.set_tip(token);
        }
        for receipt in &options.receipts {
            let listed = match self.is_sequenced(receipt.once) {
                true => producers::replace(rows, self.scope, self.index, receipt),
                false => self.records().insert_receipt(rows, receipt, self.index).map(|()| Some(receipt.once.request)),
            };
            self.recorded.extend(listed.map_err(Abort::from)?);
        }
        if let Some(once) = options.once {
            self.records().insert(rows, once, self.index, &accepted).map_err(Abort::from)?;
            self.recorded.push(once.request);
        }
        Ok(WritesOutcome { revision: self.revision(), result: Ok(accepted) })
    }

    /// Returns the link's token if it goes on with its chain.
    fn check_link(&self, link: Link) -> Result<Option<u64>, Abort> {
        let follows = link.follows(self.opened.as_ref().and_then(|opened| opened.account.tip), self.revision());
        if link.required_until_ms.is_some_and(|until_ms| !follows || layout::has_passed(until_ms, self.now_ms)) {
            return Err(Rejection::RevisionDiffers.into());
        }
        Ok(follows.then_some(link.token))
    }

    /// Applies the atomic writes of a [producer](producers), unless they have a receipt.
    fn apply_sequenced<T: Transaction>(
        &mut self,
        rows: &mut Rows<T>,
        command: &Writes,
        once: Once,
    ) -> Result<WritesOutcome, WriteAbort> {
        let (writer, writes) = (self.writer(rows, command)?, &*command.writes);
        if let Some(last) = query::last_receipt(rows.read(), self.scope, once).map_err(Abort::from)? {
            return Ok(WritesOutcome { revision: self.revision(), result: Ok(producers::replay(once, &last)?) });
        }
        let result = match self.within_quota(rows, writer, writes, |rows, writer| write_atomic(rows, writer, writes)) {
            Ok(accepted) => Ok(accepted),
            // The proposer sends the same request again.
            Err(aborted @ WriteAbort { abort: Abort::Refused(rejection), .. }) if rejection.is_unfinished() => {
                return Err(aborted);
            }
            Err(aborted) => Err(aborted.refusal().map_err(Abort::from)?),
        };
        let receipt = producers::receipt_of(once, &result);
        self.recorded.extend(producers::replace(rows, self.scope, self.index, &receipt).map_err(Abort::from)?);
        Ok(WritesOutcome { revision: self.revision(), result })
    }

    fn apply_independent<T: Transaction>(
        &mut self,
        rows: &mut Rows<T>,
        command: &Writes,
        eviction: Eviction,
    ) -> Result<WritesOutcome, Fault> {
        let mut results = Vec::with_capacity(command.writes.len());
        for write in &*command.writes {
            results.push(match results.last() {
                Some(Err(rejection)) if Rejection::is_unfinished(*rejection) && eviction.keeps_order() => {
                    Err(Rejection::EvictionUnfinished)
                }
                _ => match self.apply_one(rows, command, write) {
                    Ok(result) => Ok(result),
                    Err(aborted) => Err(aborted.abort.refusal()?),
                },
            });
        }
        Ok(WritesOutcome { revision: self.revision(), result: Ok(Accepted::of(results)) })
    }

    /// Applies one of a command's independent writes.
    fn apply_one<T: Transaction>(
        &mut self,
        rows: &mut Rows<T>,
        command: &Writes,
        write: &Write,
    ) -> Result<WriteOutcome, WriteAbort> {
        let (writer, writes) = (self.writer(rows, command)?, slice::from_ref(write));
        self.within_quota(rows, writer, writes, |rows, writer| {
            writer.has_savepoint = false;
            match write_one(rows, writer, write).map_err(WriteAbort::from) {
                // The removal of an expired key does not count as a change by the write.
                Ok(result) => Ok(WriteOutcome { changed: writer.usage.revision != writer.settled.revision, ..result }),
                // Eviction needs the excess over the quota, which only an atomic write measures.
                Err(aborted) if writer.eviction.evicts() && is_for_quota(&aborted) => {
                    writer.usage = writer.settled;
                    Ok(write_atomic(rows, writer, writes)?.results[0].map_err(Abort::from)?)
                }
                Err(aborted) => Err(aborted),
            }
        })
    }

    fn revision(&self) -> u64 {
        self.opened.as_ref().map_or(0, |opened| opened.account.usage.revision)
    }

    fn records(&self) -> IdempotencyRecords {
        IdempotencyRecords { scope: self.scope, now_ms: self.now_ms, revision: self.revision() }
    }

    /// Whether a request belongs to a [producer](producers).
    fn is_sequenced(&self, once: Once) -> bool {
        Rules::at(self.level).has_producers && once.sequence().is_some()
    }

    /// Checks the scope and the caller, and returns the command's writer.
    fn writer<T: Transaction>(&mut self, rows: &Rows<T>, command: &Writes) -> Result<Writer, Abort> {
        let (store, scope) = (self.store, self.scope);
        let account = &writable_account(rows, store, scope, self.first_revision, &mut self.opened)?.account;
        // One lookup is enough, because a command that deletes an API key or raises a fence closes this `OpenScope` first.
        if self.checked != Some((command.api_key, command.control_index)) {
            check_caller(rows.read(), store, scope, command.api_key, command.control_index)?;
            self.checked = Some((command.api_key, command.control_index));
        }
        let stamped = command.quota_bytes.filter(|_| store == Store::Cache || Rules::at(self.level).has_quota_grace);
        let quota_bytes = account.quota_bytes(store, stamped);
        Ok(Writer {
            store,
            scope,
            now_ms: self.now_ms,
            position: self.first_revision + self.index,
            quota_bytes,
            member_quota_bytes: quota_bytes,
            has_savepoint: false,
            usage: account.usage,
            settled: account.usage,
            excess_bytes: 0,
            head_buffer: Vec::new(),
            extends_lazily: Rules::at(self.level).has_lazy_deadlines,
            eviction: if store == Store::Cache { command.mode.eviction() } else { Eviction::Off },
        })
    }

    /// Runs `attempt` and updates the account. If the quota refuses the attempt, this removes one bounded step of
    /// expired keys and tries again. If that is not enough and the scope allows it, this evicts one bounded step of
    /// other keys and tries once more. If a step reaches its bound before enough is freed, the refusal is
    /// `EvictionUnfinished` instead of `QuotaExceeded`. From level 11 on, the proposer evicts after the refusal `NeedsEviction`.
    fn within_quota<T: Transaction, A>(
        &mut self,
        rows: &mut Rows<T>,
        mut writer: Writer,
        writes: &[Write],
        attempt: impl Fn(&mut Rows<T>, &mut Writer) -> Result<A, WriteAbort>,
    ) -> Result<A, WriteAbort> {
        let mut written = attempt(rows, &mut writer);
        if written.as_ref().is_err_and(is_for_quota) {
            writer.usage = writer.settled;
            let (removed, is_done) = writer.remove_overdue(rows, EXPIRE_KEYS_MAX)?;
            if removed > 0 {
                written = attempt(rows, &mut writer);
            }
            if written.as_ref().is_err_and(is_for_quota) {
                writer.usage = writer.settled;
                let spared = writes.iter().flat_map(Write::keys);
                let room = match writer.eviction {
                    _ if !is_done => Freed::Partly,
                    Eviction::ByUse | Eviction::ByUseAndAge => writer.evict(rows, writer.excess_bytes, spared)?,
                    Eviction::Off | Eviction::ExpiredOnly => Freed::Impossible,
                    Eviction::ByProposer => {
                        let evictable_bytes = writer.evictable_bytes(rows, &spared.map(Key::stored).collect());
                        if evictable_bytes.map_err(Abort::from)? >= writer.excess_bytes {
                            let usage_bytes_max = writer.usage.bytes - writer.excess_bytes;
                            written = Err(Abort::from(Rejection::NeedsEviction { usage_bytes_max }).into());
                        }
                        Freed::Impossible
                    }
                };
                match room {
                    Freed::Enough => written = attempt(rows, &mut writer),
                    Freed::Partly => written = Err(Abort::from(Rejection::EvictionUnfinished).into()),
                    Freed::Impossible => {}
                }
            }
        }
        let usage = if written.is_ok() { writer.usage } else { writer.settled };
        if let Some(opened) = &mut self.opened {
            opened.account.usage = usage;
        }
        written.map_err(|aborted| WriteAbort { abort: with_usage(aborted.abort, usage), ..aborted })
    }
}

fn is_for_quota(aborted: &WriteAbort) -> bool {
    matches!(aborted.abort, Abort::Refused(Rejection::QuotaExceeded { .. }))
}

/// Returns the scope's account. Refuses a scope that is closed or was never created.
fn writable_account<'a, T: Transaction>(
    rows: &Rows<T>,
    store: Store,
    scope: ScopeId,
    first_revision: u64,
    opened: &'a mut Option<Opened>,
) -> Result<&'a mut Opened, Abort> {
    if opened.is_none() && takes_first_write(rows, store, scope)? {
        let usage = Usage { revision: first_revision, ..Usage::default() };
        *opened = Some(Opened::new(scope, Account { usage, ..Account::default() }));
    }
    match opened {
        Some(opened) if !opened.account.closed => Ok(opened),
        Some(_) | None => Err(super::moves::why_closed(rows.read(), scope)),
    }
}

/// Repeats part of the proposer's check of the caller, which may be outdated. The Value Store checks that the API key or alias
/// still exists. Both stores refuse a `control_index` below the scope's fence.
pub(super) fn check_caller(
    read: &impl Read,
    store: Store,
    scope: ScopeId,
    id: ApiKeyId,
    control_index: u64,
) -> Result<(), Abort> {
    let is_valid = store == Store::Cache
        || id == ApiKeyId::ROOT
        || layout::contains(read, &row::ENTITY.key(id))?
        || layout::contains(read, &row::ALIAS.key(id))?;
    if !is_valid {
        return Err(Rejection::KeyGone.into());
    }
    if super::fence::admits(read, scope, control_index)? { Ok(()) } else { Err(Rejection::Fenced.into()) }
}

/// Whether a scope without an account gets one by its first write. In the Value Store only the root scope does, because
/// every other account is created with its API key. The Cache has no API keys, so there any scope gets an account
/// unless it was closed.
fn takes_first_write<T: Transaction>(rows: &Rows<T>, store: Store, scope: ScopeId) -> Result<bool, Fault> {
    match store {
        Store::Values => Ok(scope == ScopeId::ROOT),
        Store::Cache => Ok(!rows.contains(&row::DELETION.key(scope))?),
    }
}

/// Makes a quota refusal report the scope's usage after the rollback, instead of the usage halfway through the command.
fn with_usage(abort: Abort, usage: Usage) -> Abort {
    match abort {
        Abort::Refused(Rejection::QuotaExceeded { quota_bytes, .. }) => {
            Rejection::QuotaExceeded { used_bytes: usage.bytes, quota_bytes }.into()
        }
        other => other,
    }
}
