//! The arguments that write one record, and their sizes at a node.

use insidb_client::Value;

/// The value or the members of one record.
#[derive(Default)]
pub(super) struct Content {
    pub(super) words: Vec<Value>,
    /// For each field of a hash, when it expires.
    pub(super) deadlines: Vec<Option<u64>>,
    /// What they count against the quota.
    pub(super) usage_bytes: usize,
    /// The [`packed_bytes`] of each member.
    pub(super) packed_sizes: Vec<usize>,
}

/// The size of a member as a node packs it: a name and a value, each after its length as a varint.
pub(super) fn packed_bytes(name_bytes: usize, value_bytes: usize) -> usize {
    [name_bytes, value_bytes].into_iter().map(|length| length + length.max(1).ilog2() as usize / 7 + 1).sum()
}
