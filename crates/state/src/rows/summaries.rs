//! Collects the changes of each scope's [`Summaries`] until its account is stored.
//!
//! A write stores the account anyway. After any other command, `apply/accounts.rs` stores those that have changes left.

use smallvec::SmallVec;
use storage::{KeyRange, Transaction};

use super::Rows;
use crate::{
    feature::Feature,
    hash::StateHash,
    ids::{ScopeId, Store},
    layout,
    outcome::Fault,
    space::Space,
    summary::{SpaceSummary, Summaries},
};

/// Most commands change one space.
pub(super) type SummaryChanges = SmallVec<[(ScopeId, Space, SpaceSummary); 1]>;

impl<T: Transaction> Rows<T> {
    #[inline]
    pub(crate) fn has_summaries(&self) -> bool {
        self.store == Store::Values && self.has(Feature::Volume)
    }

    /// The space whose ranges get the new deadline, members or body of a key in `space`.
    #[inline]
    pub(crate) fn ranges_for(&self, space: Option<Space>) -> Space {
        space.filter(|_| self.has_summaries()).unwrap_or_default()
    }

    /// Adds a row to the state's hash and to the summaries, or subtracts it.
    #[inline]
    pub(super) fn summarize(&mut self, key: &[u8], value: &[u8], is_added: bool) {
        let hash = StateHash::of_row(key, value);
        self.hash = self.hash + if is_added { hash } else { -hash };
        if self.has_summaries() {
            layout::summaries::of_row(key, value, hash, |scope, space, part| {
                self.change_summary(scope, space, if is_added { part } else { -part });
            });
        }
    }

    /// Adds the hash of a body's rows to the state's hash and to their summary.
    pub(super) fn summarize_body(&mut self, scope: ScopeId, id: u64, hash: StateHash) {
        self.hash = self.hash + hash;
        if self.has_summaries() {
            self.change_summary(scope, Space::of_id(id), SpaceSummary::of_hash(hash));
        }
    }

    #[inline]
    pub(crate) fn change_summary(&mut self, scope: ScopeId, space: Space, change: SpaceSummary) {
        match self.summary_changes.iter_mut().find(|(of, within, _)| (*of, *within) == (scope, space)) {
            Some((.., sum)) => *sum = *sum + change,
            None => self.summary_changes.push((scope, space, change)),
        }
    }

    /// A scope whose account lacks a change.
    #[inline]
    pub(crate) fn scope_with_summary_change(&self) -> Option<ScopeId> {
        self.summary_changes.last().map(|(scope, ..)| *scope)
    }

    /// Adds the changes that the scope's account lacks.
    #[inline]
    pub(super) fn add_summary_changes(&self, scope: ScopeId, summaries: &mut Summaries) {
        for (_, space, change) in self.summary_changes.iter().filter(|(of, ..)| *of == scope) {
            summaries.add(*space, *change);
        }
    }

    /// The same, and forgets them.
    #[inline]
    pub(crate) fn take_summary_changes(&mut self, scope: ScopeId, summaries: &mut Summaries) {
        self.add_summary_changes(scope, summaries);
        self.summary_changes.retain(|(of, ..)| *of != scope);
    }

    /// Deletes rows of a scope's keys without reading them. The `summaries` must be those of exactly these rows.
    pub(crate) fn delete_ranges(
        &mut self,
        scope: ScopeId,
        ranges: impl IntoIterator<Item = KeyRange>,
        summaries: impl IntoIterator<Item = (Space, SpaceSummary)>,
    ) -> Result<(), Fault> {
        self.deadlines.flush(&mut self.transaction);
        for range in ranges {
            self.transaction.delete_range(&range.start, &range.end.expect("no tag is the last byte"))?;
        }
        for (space, summary) in summaries {
            self.hash = self.hash + -summary.hash;
            self.change_summary(scope, space, -summary);
        }
        Ok(())
    }
}
