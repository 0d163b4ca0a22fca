//! How far the state machine has come: the one row that every transaction writes.

use serde::{Deserialize, Serialize, Serializer};

use crate::{
    hash::StateHash,
    ids::{Keyspace, Position},
};

/// The feature level of a new state: what the first release knows.
pub const FEATURE_LEVEL_FIRST: u32 = 1;
/// Expiry, transactions, and the conditions and writes that came with them.
pub const FEATURE_LEVEL_EXPIRY: u32 = 2;
/// Writes that are done once however often they are sent, and scopes of the Cache that make room.
pub const FEATURE_LEVEL_ONCE: u32 = 3;
/// What the commands of Redis need: writes on their own in one command, sums below zero, and conditions on an expiry.
pub const FEATURE_LEVEL_REDIS: u32 = 4;
/// Rights, rotated keys, operators, notes of backups, and writes that depend on which keys there are.
pub const FEATURE_LEVEL_ACCESS: u32 = 5;
/// Deletes of many keys in one step, eviction by age, and changes of an API key's expiry.
pub const FEATURE_LEVEL_BULK: u32 = 6;
/// What this release knows.
pub const FEATURE_LEVEL: u32 = FEATURE_LEVEL_BULK;

/// How far a state machine has come, kept in the engine beside the data and changed with it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Applied {
    /// Which store this is: an engine's files are not taken for the other one's.
    pub keyspace: Keyspace,
    /// The last entry that was applied; none in a new state.
    pub position: Option<Position>,
    /// The last membership that was applied.
    pub membership: Option<Membership>,
    /// Which commands the log may hold, in the `values` group, which decides it for both.
    pub feature_level: u32,
    /// The latest stamp of a batch, in milliseconds; 0 before the first. It is elapsed time: it starts at the Unix time of
    /// the group's first leader, and is not the time of day.
    pub time_unix_ms: u64,
    /// The hash of all rows but this one.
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
    pub bytes: storage::Bytes,
}

/// All bytes in one step, where serde takes them one by one: every transaction writes them. What is written is the same.
fn at_once<S: Serializer>(bytes: &storage::Bytes, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_bytes(bytes)
}

/// Sums over all scopes of one keyspace, kept as the rows change, so that reading them costs one row.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Totals {
    /// The sum of the sizes of the live keys and values, in bytes.
    pub bytes: u64,
    /// The number of live keys.
    pub keys: u64,
    /// The number of entity keys (`values` keyspace; 0 in `cache`).
    pub entities: u64,
}

impl Applied {
    /// The state of an empty engine.
    pub(crate) fn new(keyspace: Keyspace) -> Self {
        Self {
            keyspace,
            position: None,
            membership: None,
            feature_level: FEATURE_LEVEL_FIRST,
            time_unix_ms: 0,
            state_hash: StateHash::default(),
            totals: Totals::default(),
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    /// States of before have it so.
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
