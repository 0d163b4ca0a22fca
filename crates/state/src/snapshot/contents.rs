//! Summarizes a snapshot of the Value Store, in figures that a restore does not change.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
};

use super::{
    Error,
    import::{Import, with_whole_bodies, without_flushed},
    invalid,
};
use crate::{
    applied::Totals,
    hash::StateHash,
    ids::{ScopeId, Store},
    layout::{self, Body, Head, members, row},
    usage::Account,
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
    if applied.store != Store::Values {
        return Err(invalid("it is the other store's"));
    }
    let mut contents = Contents { totals: applied.totals, expiring_keys: 0, data_hash: StateHash::default() };
    // The large collections without a deadline. Their heads come before all members.
    let mut lasting = BTreeMap::new();
    // The row keys of the long values without a deadline, by the keys of their bodies.
    let mut long = BTreeMap::new();
    // The spares of restores, whose keys are nobody's. Accounts come before all keys.
    let mut spares = BTreeSet::new();
    for row in with_whole_bodies(without_flushed(import)) {
        let (key, row) = row?;
        if row::ACCOUNT.has(&key) {
            if let Account { usage, limits: None, closed: true, .. } = layout::decode(&row)? {
                spares.insert(layout::row_id(&key)?);
                contents.totals.keys = contents.totals.keys.saturating_sub(usage.keys);
                contents.totals.bytes = contents.totals.bytes.saturating_sub(usage.bytes);
            }
        } else if layout::values(Store::Values).has(&key) && !spares.contains(&layout::row_id(&key)?) {
            let stored = layout::decode_value(&row)?;
            match stored.indexed_at_ms() {
                Some(_) => contents.expiring_keys += 1,
                None if let Some(body) = stored.body() => {
                    long.insert(Body::key(ScopeId(layout::row_id(&key)?), body.id), key.clone());
                }
                None => {
                    contents.data_hash.insert(&key, stored.value);
                    if stored.is_collection {
                        let scope = ScopeId(layout::row_id(&key)?);
                        let (Head { id, summary, .. }, _) = Head::split(stored.value)?;
                        lasting
                            .extend(id.map(|id| ((scope, id), members::Collection { scope, id, kind: summary.kind })));
                    }
                }
            }
        } else if let Some(owner) = long.remove(&*key) {
            contents.data_hash.insert(&owner, &row);
        } else if row::MEMBER.has(&key)
            && let Some(collection) = lasting.get(&members::owner(&key)?)
            && let Some(name) = collection.name(&key)?
        {
            // A sorted set has the same hash before and after it gets its tree.
            collection.order_keys(name, &row).for_each(|key| contents.data_hash.insert(&key, &[]));
            contents.data_hash.insert(&key, &row);
        }
    }
    Ok(contents)
}
