//! Checks Raft's election safety: at most one node leads in each term.

use std::collections::BTreeMap;

use server::embed::GroupState;

use super::{Invariant, Violation, holds};
use crate::network::Place;

/// The leaders that were seen.
#[derive(Debug, Default)]
pub(crate) struct Leaders(BTreeMap<(u64, u64), Place>);

impl Leaders {
    /// Whether a node leads the newest term of its group.
    pub(crate) fn is_newest(&self, standing: GroupState) -> bool {
        let of_group = (standing.generation, 0)..=(standing.generation, u64::MAX);
        let newest = self.0.range(of_group).next_back().map(|((_, term), _)| *term);
        standing.is_leader && newest == Some(standing.term)
    }

    /// Checks and records a node's Raft state.
    pub(crate) fn see(&mut self, place: Place, standing: GroupState) -> Result<(), Violation> {
        if !standing.is_leader {
            return Ok(());
        }
        let GroupState { term, generation, .. } = standing;
        let leader = *self.0.entry((generation, term)).or_insert(place);
        holds(leader == place, Invariant::OneLeader, || {
            format!("nodes {leader} and {place} both lead term {term} of generation {generation}")
        })
    }
}
