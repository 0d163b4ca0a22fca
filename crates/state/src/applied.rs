//! The applied row: the state machine's log position and metadata, which every transaction writes.

use std::sync::Arc;

use serde::{Deserialize, Serialize, Serializer};

use crate::{
    feature::{FIRST_LEVEL, Feature},
    hash::StateHash,
    history::Point,
    ids::{Position, Store},
};

/// A state machine's log position and metadata. It is stored in the engine and committed together with the data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Applied {
    /// The store that this state belongs to, so that one store's files are not opened as the other's.
    pub store: Store,
    /// The last applied entry, or `None` in a new state.
    pub position: Option<Position>,
    /// The last membership that was applied.
    pub membership: Option<Membership>,
    /// The feature level, which limits the commands in the log. The `values` group's level applies to both groups.
    /// From level 6 on, each generation of the Cache is told the level, because it changes how writes are applied.
    pub feature_level: u32,
    /// The latest timestamp of an applied batch in milliseconds, or 0 before the first. This is the group's elapsed
    /// time, not the time of day. It starts at the Unix time of the group's first leader.
    pub time_unix_ms: u64,
    /// The hash of all rows except this one.
    pub state_hash: StateHash,
    /// Sums over all scopes.
    pub totals: Totals,
}

/// The group's membership, as the consensus layer encodes it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Membership {
    /// The entry that set it.
    pub position: Position,
    /// Its encoding, opaque here.
    #[serde(serialize_with = "at_once")]
    pub bytes: Arc<[u8]>,
}

/// Serializes the bytes in one call instead of one by one, because every transaction writes them. The encoding is the
/// same.
fn at_once<S: Serializer>(bytes: &Arc<[u8]>, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_bytes(bytes)
}

/// Sums over all scopes of one store. They are updated with every change, so reading them costs one row.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Totals {
    /// The sum of the sizes of the stored keys and values, in bytes. Expired keys count until they are removed. In the
    /// Cache, so do flushed keys and the members of removed collections.
    pub bytes: u64,
    /// The number of stored keys, including expired ones that are not removed yet.
    pub keys: u64,
    /// The number of entity keys (0 in the Cache).
    pub entities: u64,
}

impl Applied {
    /// Whether the state's level has the feature.
    #[inline]
    pub fn has(&self, feature: Feature) -> bool {
        feature.is_in(self.feature_level)
    }

    /// The index and the time of the state.
    pub fn point(&self) -> Point {
        Point { index: self.position.map_or(0, |position| position.index), time_ms: self.time_unix_ms }
    }

    /// The state of an empty engine.
    pub(crate) fn new(store: Store) -> Self {
        Self {
            store,
            position: None,
            membership: None,
            feature_level: FIRST_LEVEL,
            time_unix_ms: 0,
            state_hash: StateHash::default(),
            totals: Totals::default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Earlier releases stored the membership in this encoding.
    #[test]
    fn a_membership_is_written_as_its_bytes_one_by_one() {
        let position = Position { term: 3, index: 500 };
        for bytes in [vec![], vec![7], (0..=255).collect()] {
            let one_by_one = postcard::to_stdvec(&(position, &bytes)).unwrap();
            let membership = Membership { position, bytes: bytes.into() };
            assert_eq!(postcard::to_stdvec(&membership).unwrap(), one_by_one);
            assert_eq!(postcard::from_bytes::<Membership>(&one_by_one).unwrap(), membership);
        }
    }
}
