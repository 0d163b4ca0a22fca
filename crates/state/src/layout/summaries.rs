//! Sums up the rows of each [space](crate::space), so that a flush can delete them as ranges without reading them.
//!
//! From [`Feature::Volume`](crate::feature::Feature::Volume) on, the Value Store keeps all rows of a space together:
//!
//! | rows | ordered by |
//! | --- | --- |
//! | values | the stored key, which begins with the space |
//! | deadlines | the number of the space, and then the time |
//! | members, bodies | the id, which [begins with the space](Space::id) |
//!
//! Rows of earlier levels other than values lie in the ranges of the home space, and a key that moves to another space leaves its members or
//! its body behind. Such a key *links* two spaces. The reaper removes the flushed keys of a space that has links.

use storage::{Bytes, KeyRange};

use super::{IdKey, SCOPE_PREFIX_BYTES, decode_value, is_plain, row, spaces::own_parts, value_key};
use crate::{
    hash::StateHash,
    ids::{ScopeId, Store},
    space::Space,
    summary::SpaceSummary,
};

/// Visits what a row with this hash adds to the summaries of its scope, if it is one of [`row::OF_KEYS`].
#[inline]
pub(crate) fn of_row(key: &[u8], value: &[u8], hash: StateHash, mut add: impl FnMut(ScopeId, Space, SpaceSummary)) {
    let Some(scope) = row::scope_of_keys(key) else { return };
    let space = space_of(key);
    add(scope, space, SpaceSummary { deadlines: row::SPACE_DEADLINE.has(key).into(), ..SpaceSummary::of_hash(hash) });
    if row::VALUE.has(key)
        && !(space == Space::HOME && is_plain(value))
        && let Ok(stored) = decode_value(value)
    {
        let index = stored.deadline(scope, &[]).map(|deadline| deadline.space);
        let others = [Some(stored.space.unwrap_or_default()), index, stored.content_id().map(Space::of_id)];
        for other in others.into_iter().flatten().filter(|other| *other != space) {
            [space, other]
                .into_iter()
                .for_each(|end| add(scope, end, SpaceSummary { links: 1, ..SpaceSummary::default() }));
        }
    }
}

/// The space in whose ranges a row of [`row::OF_KEYS`] lies.
#[inline]
fn space_of(row_key: &[u8]) -> Space {
    let rest = &row_key[SCOPE_PREFIX_BYTES..];
    if row::VALUE.has(row_key) {
        Space::of_range(rest)
    } else if row::DEADLINE.has(row_key) {
        Space::HOME
    } else if row::SPACE_DEADLINE.has(row_key) {
        rest.first().and_then(|number| Space::try_from(*number).ok()).unwrap_or_default()
    } else {
        rest.first_chunk().map_or(Space::HOME, |id| Space::of_id(u64::from_be_bytes(*id)))
    }
}

/// The ranges of all rows of a space.
pub(crate) fn ranges(scope: ScopeId, space: Space) -> impl Iterator<Item = KeyRange> {
    let values = KeyRange::prefix(&value_key(Store::Values, scope, &space.stored(b"")));
    let by_id = [row::MEMBER.key(scope), row::UNREAPED.key(scope), row::BODY.key(scope)].map(|prefix: IdKey| {
        let bound = |id: u64| Bytes::from([&prefix[..], &id.to_be_bytes()].concat());
        KeyRange { start: bound(space.ids().start), end: Some(bound(space.ids().end)) }
    });
    let deadlines = KeyRange::prefix(&super::deadlines::prefix(scope, space));
    own_parts(values, (Store::Values, scope), space)
        .into_iter()
        .chain(by_id)
        .chain([deadlines])
        .filter(|range| !range.is_empty())
}
