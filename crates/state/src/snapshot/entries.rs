//! Extracts one tenant's keys from a snapshot.

use std::io;

use super::{Error, import::Import, invalid};
use crate::{
    ids::{ApiKeyId, Keyspace, ScopeId},
    layout::{self, EntityRow},
};

/// A key and its value in a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Entry<'a> {
    /// The key.
    pub key: &'a [u8],
    /// Its value.
    pub value: &'a [u8],
    /// The key's deadline, in the store's time.
    pub expires_at_ms: Option<u64>,
}

/// Selects API keys by calling `is_wanted` with their id and name, and returns the ids of all matches. If exactly one
/// matches, calls `visit` with each of its entries in the Value Store, including expired ones. Otherwise it stops at
/// the first value, and does not verify the rest of the snapshot.
///
/// # Errors
/// Those of [`super::check`], possibly after some entries were visited, and those of `visit`.
pub fn visit_entries<E: From<Error>>(
    pieces: impl Iterator<Item = io::Result<Vec<u8>>>,
    is_wanted: impl Fn(ApiKeyId, &str) -> bool,
    mut visit: impl FnMut(Entry<'_>) -> Result<(), E>,
) -> Result<Vec<ApiKeyId>, E> {
    let (applied, import) = Import::open(pieces)?;
    if applied.keyspace != Keyspace::Values {
        return Err(invalid("it is the other store's").into());
    }
    let mut wanted: Vec<(ApiKeyId, ScopeId)> = Vec::new();
    if is_wanted(ApiKeyId::ROOT, "root") {
        wanted.push((ApiKeyId::ROOT, ScopeId::ROOT));
    }
    // The rows of API keys sort before all values, so the selection is complete at the first value.
    for row in import {
        let (key, row) = row?;
        if key.starts_with(&layout::ENTITY_PREFIX) {
            let id = ApiKeyId(layout::row_id(&key).map_err(Error::from)?);
            let entity: EntityRow = layout::decode(&row).map_err(Error::from)?;
            if is_wanted(id, &entity.name) {
                wanted.push((id, entity.scope));
            }
        } else if key.starts_with(&layout::values_prefix(Keyspace::Values)) {
            let [(_, scope)] = wanted[..] else { break };
            if key.starts_with(&layout::scope_prefix(Keyspace::Values, scope)) {
                let stored = layout::decode_value(&row).map_err(Error::from)?;
                let (value, expires_at_ms) = (stored.value, stored.expires_at_ms);
                visit(Entry { key: layout::client_key(&key).map_err(Error::from)?, value, expires_at_ms })?;
            }
        }
    }
    Ok(wanted.into_iter().map(|(id, _)| id).collect())
}
