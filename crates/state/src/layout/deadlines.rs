//! The index of the times at which keys expire.
//!
//! From [`Feature::Volume`](crate::feature::Feature::Volume) on, each numbered space of the Value Store has an index of
//! [its own](super::summaries). All other keys are listed in that of the home space. Readers merge a scope's indexes.

use itertools::Itertools;
use storage::{Bytes, KeyRange, Read};

use super::{ExpiryCursor, SCOPE_PREFIX_BYTES, damaged, load, row, row_id};
use crate::{
    ids::{ScopeId, Store},
    outcome::Fault,
    space::Space,
    summary::Summaries,
    usage::Account,
};

/// The time at which a client's key expires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Deadline<'a> {
    pub(crate) scope: ScopeId,
    /// The space whose index lists the key.
    pub(crate) space: Space,
    /// In the state machine's time. See [`Applied::time_unix_ms`](crate::applied::Applied::time_unix_ms).
    pub(crate) at_ms: u64,
    pub(crate) key: &'a [u8],
}

/// The beginning of the keys of one index.
pub(super) fn prefix(scope: ScopeId, space: Space) -> smallvec::SmallVec<[u8; SCOPE_PREFIX_BYTES + 1]> {
    let kind = if space == Space::HOME { row::DEADLINE } else { row::SPACE_DEADLINE };
    let mut prefix = smallvec::SmallVec::from_slice(&kind.key(scope));
    prefix.extend(space.number());
    prefix
}

/// The key of a row in the deadline index.
pub(crate) fn deadline_key(deadline: Deadline<'_>) -> Vec<u8> {
    let Deadline { scope, space, at_ms, key } = deadline;
    [&prefix(scope, space)[..], &at_ms.to_be_bytes(), key].concat()
}

/// Parses the key of a row in the deadline index.
pub(crate) fn deadline_of(row_key: &[u8]) -> Result<Deadline<'_>, Fault> {
    let scope = ScopeId(row_id(row_key)?);
    let (at_ms, key) =
        position(row_key).split_first_chunk().ok_or_else(|| damaged("a deadline's key", "it is too short"))?;
    let space =
        if row::SPACE_DEADLINE.has(row_key) { Space::try_from(row_key[SCOPE_PREFIX_BYTES]) } else { Ok(Space::HOME) };
    let space = space.map_err(|error| damaged("a deadline's key", error))?;
    Ok(Deadline { scope, space, at_ms: u64::from_be_bytes(*at_ms), key })
}

/// The time and the client's key, by which the rows of all indexes are ordered.
pub(super) fn position(row_key: &[u8]) -> &[u8] {
    row_key.get(SCOPE_PREFIX_BYTES + usize::from(row::SPACE_DEADLINE.has(row_key))..).unwrap_or_default()
}

/// The stored summaries of a scope. They name the spaces that have an index.
pub(crate) fn stored_summaries(read: &impl Read, store: Store, scope: ScopeId) -> Result<Summaries, Fault> {
    let account = if store == Store::Values { load::<Account>(read, &row::ACCOUNT.key(scope))? } else { None };
    Ok(account.map(|account| account.summaries).unwrap_or_default())
}

/// Returns the row keys of a scope's deadlines from its [`ExpiryCursor`] on, earliest first.
pub(crate) fn deadlines_left<R: Read>(
    read: &R,
    scope: ScopeId,
    summaries: Summaries,
) -> Result<impl Iterator<Item = storage::Result<Bytes>>, Fault> {
    let ExpiryCursor { begin } = load(read, &row::EXPIRY_CURSOR.key(scope))?.unwrap_or_default();
    let spaces = summaries.iter().filter(|(space, summary)| *space == Space::HOME || summary.deadlines > 0);
    let indexes = Vec::from_iter(spaces.map(|(space, _)| {
        let prefix = prefix(scope, space);
        let range = KeyRange { start: [&prefix[..], &begin].concat().into(), ..KeyRange::prefix(&prefix) };
        read.scan(range).map_ok(|(row_key, _)| row_key)
    }));
    // An error sorts first.
    let is_earlier = |one: &storage::Result<Bytes>, other: &storage::Result<Bytes>| {
        one.as_deref().ok().map(position) < other.as_deref().ok().map(position)
    };
    Ok(indexes.into_iter().kmerge_by(is_earlier))
}
