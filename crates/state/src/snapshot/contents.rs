//! Summarizes a snapshot of the Value Store, in figures that a restore does not change.

use std::{collections::BTreeSet, io};

use super::{
    Error,
    import::{Import, without_flushed},
    invalid,
};
use crate::{
    applied::Totals,
    hash::StateHash,
    ids::{Keyspace, ScopeId},
    layout::{self, Head, members},
};

/// A summary of a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Contents {
    /// Keys, bytes and API keys.
    pub totals: Totals,
    /// The number of keys that have a deadline.
    pub expiring_keys: u64,
    /// The hash of the keys without a deadline, with their scopes, values and members.
    pub data_hash: StateHash,
}

/// Reads and checks a whole snapshot of the Value Store.
///
/// # Errors
/// As [`super::check`].
pub fn contents(pieces: impl Iterator<Item = io::Result<Vec<u8>>>) -> Result<Contents, Error> {
    let (applied, import) = Import::open(pieces)?;
    if applied.keyspace != Keyspace::Values {
        return Err(invalid("it is the other store's"));
    }
    let mut contents = Contents { totals: applied.totals, expiring_keys: 0, data_hash: StateHash::default() };
    // The large collections without a deadline. Their heads come before all members.
    let mut lasting = BTreeSet::new();
    for row in without_flushed(import) {
        let (key, row) = row?;
        if key.starts_with(&layout::values_prefix(Keyspace::Values)) {
            let stored = layout::decode_value(&row)?;
            match stored.expires_at_ms {
                Some(_) => contents.expiring_keys += 1,
                None => {
                    contents.data_hash.insert(&key, stored.value);
                    if stored.is_collection {
                        let scope = ScopeId(layout::row_id(&key)?);
                        lasting.extend(Head::split(stored.value)?.0.id.map(|id| (scope, id)));
                    }
                }
            }
        } else if key.starts_with(&members::MEMBER_PREFIX) && lasting.contains(&members::owner(&key)?) {
            contents.data_hash.insert(&key, &row);
        }
    }
    Ok(contents)
}
