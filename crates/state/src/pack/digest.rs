//! Hashes a stretch of a scope's keys and members, alike on the source and on the target.
//!
//! The hash leaves out what differs between exact copies: the scope, the ids of collections, the gaps of lists, and the deadlines, of which
//! it covers only whether a key has one, and how many fields do.

use storage::{KeyRange, Read};
use xxhash_rust::xxh3::xxh3_128;

use super::OVERHEAD_BYTES;
use crate::{
    hash::StateHash,
    ids::{ScopeId, Store},
    layout::{
        self, Head,
        members::{Collection, PREFIX_BYTES},
    },
    moves::Place,
    outcome::Fault,
};

/// Hashes about `bytes_max` from `from` on. Returns the place after them too, or `None` at the end.
pub(crate) fn digest(
    read: &impl Read,
    scope: ScopeId,
    from: &Place,
    bytes_max: usize,
) -> Result<(StateHash, Option<Place>), Fault> {
    let (mut hash, mut bytes) = (StateHash::default(), 0);
    for row in layout::Horizon::of(read, scope)?.scan(read, keys_from(scope, &from.key)) {
        let (row_key, row) = row?;
        let (key, stored) = (layout::client_key(&row_key)?, layout::decode_value(&row)?);
        if bytes >= bytes_max {
            return Ok((hash, Some(Place { key: key.to_vec(), member: Vec::new() })));
        }
        let header = (key, stored.revision, stored.expires_at_ms.is_some(), stored.is_collection);
        let header = xxh3_128(&postcard::to_stdvec(&header).expect("bytes always serialize")).to_le_bytes();
        bytes += OVERHEAD_BYTES + key.len() + if stored.is_collection { 0 } else { stored.size_bytes(&[]) as usize };
        if !stored.is_collection {
            stored.with_value(read, scope, |value| hash.insert(&header, value))?;
            continue;
        }
        let mut head = Head::decode(stored.value)?;
        let id = head.id.as_mut().map(std::mem::take);
        (head.deadlines.first_ms, head.deadlines.last_ms) = (0, 0);
        let gaps = std::mem::take(&mut head.gaps);
        let without_id = head.clone().encode();
        hash.insert(&header, &without_id);
        bytes += without_id.len();
        let Some(id) = id else { continue };
        let collection = Collection { scope, id, kind: head.summary.kind };
        let start = if key == from.key { &from.member[..] } else { &[] };
        for (number, row) in read.scan(collection.named_from(&gaps.spread_name(start))).enumerate() {
            let (row_key, value) = row?;
            let member = &*gaps.dense_name(&row_key[PREFIX_BYTES..]);
            if number > 0 && bytes >= bytes_max {
                return Ok((hash, Some(Place { key: key.to_vec(), member: member.to_vec() })));
            }
            hash.insert(&[&header, member].concat(), &value);
            bytes += OVERHEAD_BYTES + member.len() + value.len();
        }
    }
    Ok((hash, None))
}

/// The rows of a scope's keys in the Value Store, from `key` on.
pub(super) fn keys_from(scope: ScopeId, key: &[u8]) -> KeyRange {
    let start = layout::value_key(Store::Values, scope, key)[..].into();
    KeyRange { start, ..KeyRange::prefix(&layout::values(Store::Values).key(scope)) }
}
