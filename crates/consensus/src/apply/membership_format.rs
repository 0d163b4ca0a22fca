//! Encodes openraft's membership for storage in the state.
//!
//! The `state` crate knows nothing of openraft, and stores the membership as opaque bytes.

use std::io;

use state::applied::{self, Applied};

use crate::{
    encoding,
    types::{LogId, Membership, StoredMembership, log_id},
};

/// Encodes a membership as the bytes that the state stores.
pub(crate) fn encode_membership(membership: &Membership) -> Vec<u8> {
    postcard::to_stdvec(&encoding::Membership(membership.clone()))
        .expect("a membership is plain data: encoding cannot fail")
}

/// Returns the last applied entry and the membership in openraft's types.
pub(crate) fn decode_applied(applied: &Applied) -> io::Result<(Option<LogId>, StoredMembership)> {
    let membership = match &applied.membership {
        None => StoredMembership::default(),
        Some(applied::Membership { position, bytes }) => {
            let encoding::Membership(membership) = postcard::from_bytes(bytes).map_err(|error| {
                io::Error::new(io::ErrorKind::InvalidData, format!("the stored membership cannot be decoded: {error}"))
            })?;
            StoredMembership::new(Some(log_id(*position)), membership)
        }
    };
    Ok((applied.position.map(log_id), membership))
}
