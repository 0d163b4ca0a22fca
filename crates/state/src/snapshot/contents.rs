//! Summarizes a snapshot of the Value Store, in figures that a restore does not change.

use std::io;

use super::{Error, import::Import, invalid};
use crate::{applied::Totals, hash::StateHash, ids::Keyspace, layout};

/// A summary of a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Contents {
    /// Keys, bytes and API keys.
    pub totals: Totals,
    /// The number of keys that have a deadline.
    pub expiring_keys: u64,
    /// The hash of the keys without a deadline, with their scopes and values.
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
    for row in import {
        let (key, row) = row?;
        if key.starts_with(&layout::values_prefix(Keyspace::Values)) {
            let stored = layout::decode_value(&row)?;
            match stored.expires_at_ms {
                Some(_) => contents.expiring_keys += 1,
                None => contents.data_hash.insert(&key, stored.value),
            }
        }
    }
    Ok(contents)
}
