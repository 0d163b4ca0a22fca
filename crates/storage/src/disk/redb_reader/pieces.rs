//! Reassembles long values, which earlier versions split into pieces. The row holds the number of pieces and the
//! value's tail, and a separate table holds the pieces.

use std::{iter, sync::Arc};

use super::row::{self, Cut};
use crate::engine::Bytes;

/// Returns the keys of the pieces of the value at `key`, in order. The suffix has a fixed length, so the pieces of
/// different values never collide.
pub(super) fn keys(key: &[u8]) -> impl Iterator<Item = Vec<u8>> {
    (0_u32..).map(move |number| [key, &number.to_be_bytes()].concat())
}

/// Reassembles the value of `key` from `pieces`. Returns `None` if its length or checksum differs from `cut`.
pub(super) fn join<'p>(key: &[u8], cut: &Cut<'_>, pieces: impl Iterator<Item = &'p [u8]> + Clone) -> Option<Bytes> {
    let value_bytes = cut.tail.len() + pieces.clone().map(<[u8]>::len).sum::<usize>();
    // Check the length before allocating it.
    if value_bytes as u64 != cut.value_bytes {
        return None;
    }
    let mut value: Bytes = iter::repeat_n(0, value_bytes).collect();
    let mut rest = Arc::get_mut(&mut value)?;
    for piece in pieces {
        let place;
        (place, rest) = rest.split_at_mut(piece.len());
        place.copy_from_slice(piece);
    }
    rest.copy_from_slice(cut.tail);
    (row::checksum(key, &value) == cut.checksum).then_some(value)
}
