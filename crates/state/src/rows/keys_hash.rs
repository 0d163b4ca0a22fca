//! Collects the changes of each scope's [`KeysHash`](crate::hash::KeysHash) until its account is stored.
//!
//! A write stores the account anyway. After any other command, `apply/accounts.rs` stores those that have changes left.

use smallvec::SmallVec;
use storage::Transaction;

use super::Rows;
use crate::{
    feature::Feature,
    hash::StateHash,
    ids::{ScopeId, Store},
    layout::row,
    outcome::Fault,
};

/// A command changes the keys of one scope, or of its twin too.
pub(super) type HashChanges = SmallVec<[(ScopeId, StateHash); 2]>;

impl<T: Transaction> Rows<T> {
    #[inline]
    pub(crate) fn has_keys_hashes(&self) -> bool {
        self.store == Store::Values && self.has(Feature::Volume)
    }

    /// Adds to the state's hash, and to that of a scope's keys.
    #[inline]
    pub(super) fn change_hash(&mut self, scope: Option<ScopeId>, change: StateHash) {
        self.hash = self.hash + change;
        let Some(scope) = scope.filter(|_| self.has_keys_hashes()) else { return };
        match self.hash_changes.iter_mut().find(|(changed, _)| *changed == scope) {
            Some((_, sum)) => *sum = *sum + change,
            None => self.hash_changes.push((scope, change)),
        }
    }

    /// A scope whose account lacks a change.
    #[inline]
    pub(crate) fn scope_with_hash_change(&self) -> Option<ScopeId> {
        self.hash_changes.last().map(|(scope, _)| *scope)
    }

    /// Returns the change that the scope's account lacks, and forgets it.
    #[inline]
    pub(crate) fn take_hash_change(&mut self, scope: ScopeId) -> StateHash {
        let at = self.hash_changes.iter().position(|(changed, _)| *changed == scope);
        at.map_or_else(StateHash::default, |at| self.hash_changes.swap_remove(at).1)
    }

    /// Deletes all [rows of a scope's keys](row::OF_KEYS) without reading them. `stored` is the complete sum in its account.
    pub(crate) fn delete_keys(&mut self, scope: ScopeId, stored: StateHash) -> Result<(), Fault> {
        self.deadlines.flush(&mut self.transaction);
        for range in row::of_keys(scope) {
            self.transaction.delete_range(&range.start, &range.end.expect("no tag is the last byte"))?;
        }
        self.hash = self.hash + -self.take_hash_change(scope);
        self.change_hash(Some(scope), -stored);
        Ok(())
    }
}
