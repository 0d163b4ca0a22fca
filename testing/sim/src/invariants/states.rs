//! Members that have applied the same entries have the same state.

use std::collections::BTreeMap;

use server::embed::GroupState;
use state::hash::StateHash;

use super::{Invariant, Violation, holds};
use crate::network::Place;

/// The observed state hashes by generation and index, each with the node that reported it.
#[derive(Debug, Default)]
pub(crate) struct States(BTreeMap<(u64, u64), (StateHash, Place)>);

impl States {
    /// Checks and records a node's state hash.
    pub(crate) fn see(&mut self, place: Place, standing: GroupState) -> Result<(), Violation> {
        let Some((index, hash)) = standing.applied else { return Ok(()) };
        let (known, whose) = *self.0.entry((standing.generation, index)).or_insert((hash, place));
        holds(known == hash, Invariant::EqualStates, || {
            format!(
                "at index {index} of generation {} node {whose} has {known}, node {place} {hash}",
                standing.generation
            )
        })
    }
}
