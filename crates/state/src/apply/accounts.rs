//! Changes a scope's account, in the same transaction as the rows that it counts, and checks the quota.

use storage::{Bytes, Transaction};

use crate::{
    ids::ScopeId,
    layout::{self, row},
    link::Tip,
    outcome::{Done, Fault, Rejection},
    rows::{Abort, Rows},
    summary::Summaries,
    usage::{Account, Usage},
};

impl Usage {
    /// Accounts for a key whose size changes from `old_bytes` to `new_bytes`, where `None` means that the key does not
    /// exist. Refused if the usage grows and then exceeds the quota. A scope over its quota may still shrink.
    pub(super) fn replace(
        &mut self,
        scope: ScopeId,
        old_bytes: Option<u64>,
        new_bytes: Option<u64>,
        quota_bytes: Option<u64>,
    ) -> Result<(), Abort> {
        let balanced = |sum: Option<u64>| sum.ok_or(Fault::Unbalanced { scope });
        let (old, new) = (old_bytes.unwrap_or(0), new_bytes.unwrap_or(0));
        let bytes = balanced(self.bytes.checked_sub(old).and_then(|rest| rest.checked_add(new)))?;
        if let Some(quota_bytes) = quota_bytes.filter(|quota| bytes > self.bytes && bytes > *quota) {
            return Err(Rejection::QuotaExceeded { used_bytes: self.bytes, quota_bytes }.into());
        }
        let keys = self.keys.checked_sub(u64::from(old_bytes.is_some()));
        self.keys = balanced(keys.and_then(|rest| rest.checked_add(u64::from(new_bytes.is_some()))))?;
        self.bytes = bytes;
        Ok(())
    }
}

/// An account together with its stored row, so that writing it back needs no second read.
pub(super) struct Opened {
    pub(super) account: Account,
    scope: ScopeId,
    read: Option<Bytes>,
    /// The usage when the account was read or created.
    before: Usage,
    has_new_tip: bool,
}

impl Opened {
    /// The scope's account, if it has one.
    pub(super) fn find<T: Transaction>(rows: &Rows<T>, scope: ScopeId) -> Result<Option<Self>, Fault> {
        let Some(row) = rows.get(&row::ACCOUNT.key(scope))? else { return Ok(None) };
        let account: Account = layout::decode(&row)?;
        Ok(Some(Self { before: account.usage, account, scope, read: Some(row), has_new_tip: false }))
    }

    /// Creates an account for a scope that has none. It is saved by [`Opened::store`].
    pub(super) fn new(scope: ScopeId, account: Account) -> Self {
        Self { before: account.usage, account, scope, read: None, has_new_tip: false }
    }

    /// Records that the link with this token has left the scope as it is now.
    pub(super) fn set_tip(&mut self, token: u64) {
        (self.account.tip, self.has_new_tip) = (Some(Tip { token, revision: self.account.usage.revision }), true);
    }

    /// Writes the account back, and applies its change of usage to the totals.
    pub(super) fn store<T: Transaction>(mut self, rows: &mut Rows<T>) -> Result<(), Fault> {
        rows.take_summary_changes(self.scope, &mut self.account.summaries);
        self.account.is_summarized |= self.read.is_none() && rows.has_summaries();
        rows.count(self.scope, self.before, self.account.usage)?;
        rows.replace(&row::ACCOUNT.key(self.scope), self.read.as_deref(), &layout::encode(&self.account));
        Ok(())
    }

    /// Like [`Opened::store`], but only if the usage, the revision or the tip has changed.
    pub(super) fn store_changed<T: Transaction>(self, rows: &mut Rows<T>) -> Result<(), Fault> {
        if self.account.usage == self.before && !self.has_new_tip { Ok(()) } else { self.store(rows) }
    }

    /// Removes the account of an empty scope.
    pub(super) fn remove<T: Transaction>(self, rows: &mut Rows<T>) -> Result<(), Fault> {
        let usage = self.account.usage;
        if usage.bytes != 0 || usage.keys != 0 {
            return Err(Fault::Unbalanced { scope: self.scope });
        }
        rows.take_summary_changes(self.scope, &mut Summaries::default());
        if let Some(old_row) = self.read {
            rows.count(self.scope, self.before, usage)?;
            rows.remove(&row::ACCOUNT.key(self.scope), &old_row);
        }
        Ok(())
    }
}

/// Stores the changes of summaries that no account has got. No account may be open.
#[inline]
pub(super) fn store_summaries<T: Transaction>(rows: &mut Rows<T>) -> Result<(), Fault> {
    while let Some(scope) = rows.scope_with_summary_change() {
        let mut unowned = Summaries::default();
        match Opened::find(rows, scope)? {
            Some(opened) => opened.store(rows)?,
            None => rows.take_summary_changes(scope, &mut unowned),
        }
        if unowned != Summaries::default() {
            return Err(Fault::Unbalanced { scope });
        }
    }
    Ok(())
}

/// Applies [`Cleanup::CompleteSummaries`](crate::command::Cleanup::CompleteSummaries).
pub(super) fn complete_summaries<T: Transaction>(
    rows: &mut Rows<T>,
    scope: ScopeId,
    rest: &Summaries,
) -> Result<Done, Abort> {
    if !rows.has_summaries() {
        return Err(Rejection::NotReady.into());
    }
    if let Some(mut opened) = Opened::find(rows, scope)?.filter(|opened| !opened.account.is_summarized) {
        rest.iter().for_each(|(space, part)| opened.account.summaries.add(space, part));
        opened.account.is_summarized = true;
        opened.store(rows)?;
    }
    Ok(Done::Accepted)
}
