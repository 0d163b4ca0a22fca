//! An index summary: a compact copy of an index block that a lookup can search in few CPU cache lines.
//!
//! In a large store a lookup mostly waits for memory. Finding a block in the block cache and searching it takes a dozen
//! dependent memory reads, while a summary takes two. Each summary is stored inside its parent's summary, and holds
//! only the [`Head`] of each key. When heads cannot tell two keys apart, the lookup searches the index block itself.

use std::{array, sync::OnceLock};

use super::{Address, Child};
use crate::disk::lsm::{block::Block, cache::CacheReservation};

/// A summary's children are searched in this many groups, about the square root of a block's fan-out.
const GROUPS: usize = 12;

/// Holds the summary of an index block once a lookup has built it.
pub(super) type SummaryCell = OnceLock<Summary>;

pub(super) struct Summary {
    prefix: Box<[u8]>,
    /// The first head of each group except the first group.
    groups: [Head; GROUPS - 1],
    children: Box<[(Head, Address)]>,
    /// The summaries of the children. Empty if the children are data blocks.
    below: Box<[SummaryCell]>,
}

impl Summary {
    /// Summarizes an index block with `height` levels below it. Returns `None` if no cache memory can be reserved, or
    /// if the block has an invalid child entry.
    pub(super) fn of(block: &Block, height: u32, reservation: &CacheReservation) -> Option<Self> {
        let count = block.count();
        let cells = if height > 1 { count } else { 0 };
        if !reservation
            .grow(block.prefix().len() + count * size_of::<(Head, Address)>() + cells * size_of::<SummaryCell>())
        {
            return None;
        }
        let mut children = Vec::with_capacity(count);
        for (suffix, payload) in (0..count).map(|at| block.row(at)) {
            children.push((Head::of(suffix), Child::from_payload(payload)?.address));
        }
        Some(Self {
            prefix: block.prefix().into(),
            groups: array::from_fn(|group| children[(group + 1) * count / GROUPS].0),
            children: children.into(),
            below: (0..cells).map(|_| SummaryCell::new()).collect(),
        })
    }

    /// Returns the index that [`Block::last_up_to`] would return, and that child's address. Returns `None` if the heads
    /// are not enough to decide.
    pub(super) fn last_up_to(&self, key: &[u8]) -> Option<(usize, Address)> {
        let count = self.children.len();
        let Some(suffix) = key.strip_prefix(&*self.prefix) else {
            let at = if *key < *self.prefix { 0 } else { count - 1 };
            return Some((at, self.children[at].1));
        };
        let head = Head::of(suffix);
        // Unlike a binary search, counting lets the CPU load all cache lines in parallel.
        let group = self.groups.iter().filter(|first| **first <= head).count();
        let (start, end) = (group * count / GROUPS, (group + 1) * count / GROUPS);
        let up_to = start + self.children[start..end].iter().filter(|(first, _)| *first <= head).count();
        let at = up_to.saturating_sub(1);
        let (first, address) = self.children[at];
        (first != head || head.is_whole()).then_some((at, address))
    }

    /// Returns the cell for the summary of child `at`, or `None` if that child is a data block.
    pub(super) fn below(&self, at: usize) -> Option<&SummaryCell> {
        self.below.get(at)
    }
}

impl std::fmt::Debug for Summary {
    /// Omits the keys, because tenants' data must not reach a log.
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Summary").field("children", &self.children.len()).finish_non_exhaustive()
    }
}

/// An abbreviated key: the first seven bytes after the common prefix, padded with zeros, then their count, or 8 if
/// there are more. Keys with different heads sort in the order of their heads.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Head(u64);

impl Head {
    fn of(suffix: &[u8]) -> Self {
        let (mut bytes, length) = ([0; 8], suffix.len().min(8));
        bytes[..length].copy_from_slice(&suffix[..length]);
        bytes[7] = length as u8;
        Self(u64::from_be_bytes(bytes))
    }

    /// Whether the head holds all of the key after the common prefix, so that no other key has the same head.
    fn is_whole(self) -> bool {
        self.0.to_be_bytes()[7] < 8
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use proptest::{
        collection::{btree_set, vec},
        prelude::*,
    };

    use super::*;
    use crate::disk::lsm::{
        block::{BlockBuilder, Payload},
        cache::BlockCache,
    };

    /// Generates key suffixes so similar that many share a head, or differ only in trailing zeros.
    fn suffixes() -> impl Strategy<Value = Vec<u8>> {
        vec(prop_oneof![4 => Just(0), 1 => Just(255)], 0..12)
    }

    proptest! {
        #[test]
        fn a_summary_finds_what_its_block_finds_and_always_for_short_keys(
            prefix in vec(any::<u8>(), 0..4),
            firsts in prop_oneof![btree_set(suffixes(), 1..14), btree_set(suffixes(), 14..120)],
            others in vec(suffixes(), 50),
        ) {
            let address = |at: usize| Address { offset: at as u64, bytes: 1, checksum: 2 };
            let mut builder = BlockBuilder::default();
            for (at, first) in firsts.iter().enumerate() {
                let child = Child { address: address(at), rows: 1 };
                builder.push(&[&prefix[..], first].concat(), Payload::Inline(&child.to_bytes()));
            }
            let bytes = builder.finish(|pieces| pieces.concat());
            let block: Block = Block::parse(bytes.into()).unwrap();
            let summary = Summary::of(&block, 1, &CacheReservation::new(Arc::new(BlockCache::new(1 << 20)))).unwrap();
            for key in firsts.iter().chain(&others).flat_map(|key| [key.clone(), [&prefix[..], key].concat()]) {
                let at = block.last_up_to(&key);
                match summary.last_up_to(&key) {
                    Some(found) => prop_assert_eq!(found, (at, address(at))),
                    None => prop_assert!(key.len() >= block.prefix().len() + 8),
                }
            }
        }
    }
}
