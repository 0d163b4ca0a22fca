//! The encoding of rows. Only this module builds and parses their keys and values.
//!
//! [`row`] lists the kinds of rows. Ids, scopes and hashes are raw bytes of fixed length, so that no key of one tenant can look like
//! another's. A client's key is in its [stored form](crate::space).

pub(crate) use self::{
    body::Body,
    deadlines::{Deadline, deadline_key, deadline_of, deadlines_left, stored_summaries},
    flushed::{Flushed, FlushedSpaces, Horizon},
    head::Head,
    keys::*,
    records::*,
    spaces::SpaceUsage,
    value::*,
};
use crate::outcome::Fault;

pub(crate) mod body;
mod deadlines;
pub(crate) mod fields;
mod flushed;
mod head;
mod keys;
pub(crate) mod limits;
pub(crate) mod members;
pub(crate) mod pending;
pub(crate) mod ranks;
mod records;
pub(crate) mod row;
pub(crate) mod scripts;
pub(crate) mod spaces;
pub(crate) mod summaries;
pub(crate) mod twins;
mod value;

/// A tag and an id.
pub(crate) type IdKey = [u8; SCOPE_PREFIX_BYTES];

const SCOPE_PREFIX_BYTES: usize = 17;

/// Extracts the hash of a secret that follows the tag of a row key.
pub(crate) fn row_hash(row_key: &[u8]) -> Result<crate::ids::ApiKeyHash, Fault> {
    Ok(crate::ids::ApiKeyHash(*row_key.last_chunk().ok_or_else(|| damaged("a secret's row", "its key is too short"))?))
}

/// Extracts the 16-byte id that follows the tag of a row key.
pub(crate) fn row_id(row_key: &[u8]) -> Result<uuid::Uuid, Fault> {
    let id = row_key.get(1..SCOPE_PREFIX_BYTES).ok_or_else(|| damaged("a row's key", "it is too short"))?;
    uuid::Uuid::from_slice(id).map_err(|error| damaged("a row's key", error))
}

/// Builds the fault for a row that cannot be decoded.
pub(crate) fn damaged(what: &'static str, detail: impl ToString) -> Fault {
    Fault::Decode { what, detail: detail.to_string() }
}

#[cfg(test)]
mod tests;
