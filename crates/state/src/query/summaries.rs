//! Sums up the rows of the scopes whose [`Summaries`] are incomplete.

use storage::{KeyRange, View};

use super::Reader;
use crate::{
    command::Cleanup,
    hash::StateHash,
    ids::ScopeId,
    layout::{self, row},
    outcome::Fault,
    summary::Summaries,
    usage::Account,
};

/// A scan of one scope's rows in one view. It finds the difference between their summaries and those in the account.
#[derive(Debug)]
pub struct SummaryScan {
    /// The scope, or its twin.
    pub scope: ScopeId,
    pub(crate) rest: Summaries,
    ranges: Vec<KeyRange>,
}

impl SummaryScan {
    pub(crate) fn new(scope: ScopeId, stored: &Summaries) -> Self {
        let mut rest = Summaries::default();
        // The counts of members are always complete, because earlier levels have members only in the ranges of the home space.
        stored.iter().for_each(|(space, summary)| rest.add(space, -summary.without_members()));
        Self { scope, rest, ranges: row::of_keys(scope).into() }
    }

    /// Reads about `bytes_max` more, from the reader that has begun the scan. After the last row it returns the command that completes the summaries.
    pub fn step(&mut self, reader: &Reader<impl View>, bytes_max: usize) -> Result<Option<Cleanup>, Fault> {
        let mut bytes = 0;
        while let Some(range) = self.ranges.pop() {
            for row in reader.view().scan(range.clone()) {
                let (key, value) = row?;
                if bytes >= bytes_max {
                    self.ranges.push(KeyRange { start: key, ..range });
                    return Ok(None);
                }
                layout::summaries::of_row(&key, &value, StateHash::of_row(&key, &value), |_, space, part| {
                    self.rest.add(space, part)
                });
                bytes += key.len() + value.len();
            }
        }
        Ok(Some(Cleanup::CompleteSummaries { scope: self.scope, rest: self.rest.clone().into() }))
    }
}

impl<V: View> Reader<V> {
    /// Begins the scan of the first scope from `first` on whose summaries are incomplete.
    pub fn incomplete_summaries(&self, first: ScopeId) -> Result<Option<SummaryScan>, Fault> {
        for row in self.view().scan(KeyRange { start: row::ACCOUNT.key(first).into(), ..row::ACCOUNT.all() }) {
            let (key, row) = row?;
            let account: Account = layout::decode(&row)?;
            if !account.is_summarized {
                return Ok(Some(SummaryScan::new(ScopeId(layout::row_id(&key)?), &account.summaries)));
            }
        }
        Ok(None)
    }
}
