//! Hashes the keys of the scopes whose [`KeysHash`] is incomplete.

use storage::{KeyRange, View};

use super::Reader;
use crate::{
    command::Cleanup,
    hash::{KeysHash, StateHash},
    ids::ScopeId,
    layout::{self, row},
    outcome::Fault,
    usage::Account,
};

/// A scan of one scope's rows in one view. It finds the difference between their hash and the sum in the account.
#[derive(Debug)]
pub struct HashScan {
    /// The scope, or its twin.
    pub scope: ScopeId,
    pub(crate) rest: StateHash,
    ranges: Vec<KeyRange>,
}

impl HashScan {
    pub(crate) fn new(scope: ScopeId, KeysHash { sum, .. }: KeysHash) -> Self {
        Self { scope, rest: -sum, ranges: row::of_keys(scope).into() }
    }

    /// Reads about `bytes_max` more, from the reader that has begun the scan. After the last row it returns the command that completes the hash.
    pub fn step(&mut self, reader: &Reader<impl View>, bytes_max: usize) -> Result<Option<Cleanup>, Fault> {
        let mut bytes = 0;
        while let Some(range) = self.ranges.pop() {
            for row in reader.view().scan(range.clone()) {
                let (key, value) = row?;
                if bytes >= bytes_max {
                    self.ranges.push(KeyRange { start: key, ..range });
                    return Ok(None);
                }
                self.rest.insert(&key, &value);
                bytes += key.len() + value.len();
            }
        }
        Ok(Some(Cleanup::CompleteHash { scope: self.scope, rest: self.rest }))
    }
}

impl<V: View> Reader<V> {
    /// Begins the scan of the first scope from `first` on whose hash is incomplete.
    pub fn incomplete_hash(&self, first: ScopeId) -> Result<Option<HashScan>, Fault> {
        for row in self.view().scan(KeyRange { start: row::ACCOUNT.key(first).into(), ..row::ACCOUNT.all() }) {
            let (key, row) = row?;
            let Account { keys_hash, .. } = layout::decode(&row)?;
            if !keys_hash.is_complete {
                return Ok(Some(HashScan::new(ScopeId(layout::row_id(&key)?), keys_hash)));
            }
        }
        Ok(None)
    }
}
