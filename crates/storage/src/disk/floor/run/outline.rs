//! An outline: what a look-up needs of a block that leads to others, in few lines of the processor's cache.
//!
//! In a large store a look-up mostly waits for memory. To find a block in the cache and search it takes a dozen reads, each of
//! which needs the one before. An outline takes two. It lies in the outline above it, and has only the [`Head`] of each key. Where
//! heads cannot tell keys apart, the look-up searches the block itself.

use std::{array, sync::OnceLock};

use super::{Address, Child};
use crate::disk::floor::{block::Block, cache::Loan};

/// The children are searched in so many groups: about the square root of how many a block has.
const GROUPS: usize = 12;

/// Where the outline of a block is, once a look-up has made it.
pub(super) type Place = OnceLock<Outline>;

pub(super) struct Outline {
    prefix: Box<[u8]>,
    /// The first head of each group but the first.
    groups: [Head; GROUPS - 1],
    children: Box<[(Head, Address)]>,
    /// One for each child. Empty when the children are blocks of rows.
    below: Box<[Place]>,
}

impl Outline {
    /// Of a block with `height` levels below it. None when the cache lends no memory for it, or the block leads nowhere.
    pub(super) fn of(block: &Block, height: u32, loan: &Loan) -> Option<Self> {
        let count = block.count();
        let places = if height > 1 { count } else { 0 };
        if !loan.grow(block.prefix().len() + count * size_of::<(Head, Address)>() + places * size_of::<Place>()) {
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
            below: (0..places).map(|_| Place::new()).collect(),
        })
    }

    /// The row that [`Block::last_up_to`] finds, and where it leads. None when only the whole keys can tell.
    pub(super) fn last_up_to(&self, key: &[u8]) -> Option<(usize, Address)> {
        let count = self.children.len();
        let Some(suffix) = key.strip_prefix(&*self.prefix) else {
            let at = if *key < *self.prefix { 0 } else { count - 1 };
            return Some((at, self.children[at].1));
        };
        let head = Head::of(suffix);
        // Counting, unlike a binary search, lets the processor fetch all lines at once.
        let group = self.groups.iter().filter(|first| **first <= head).count();
        let (start, end) = (group * count / GROUPS, (group + 1) * count / GROUPS);
        let up_to = start + self.children[start..end].iter().filter(|(first, _)| *first <= head).count();
        let at = up_to.saturating_sub(1);
        let (first, address) = self.children[at];
        (first != head || head.is_whole()).then_some((at, address))
    }

    /// None when that child is a block of rows.
    pub(super) fn below(&self, at: usize) -> Option<&Place> {
        self.below.get(at)
    }
}

impl std::fmt::Debug for Outline {
    /// Shows no keys.
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Outline").field("children", &self.children.len()).finish_non_exhaustive()
    }
}

/// The first seven bytes after a key's prefix, filled up with zeros, and then how many bytes there are: 8 for more than seven.
/// Keys with different heads are in the order of their heads.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Head(u64);

impl Head {
    fn of(suffix: &[u8]) -> Self {
        let (mut bytes, length) = ([0; 8], suffix.len().min(8));
        bytes[..length].copy_from_slice(&suffix[..length]);
        bytes[7] = length as u8;
        Self(u64::from_be_bytes(bytes))
    }

    /// Whether no other key has this head.
    fn is_whole(self) -> bool {
        self.0.to_be_bytes()[7] < 8
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::sync::Arc;

    use proptest::{
        collection::{btree_set, vec},
        prelude::*,
    };

    use super::*;
    use crate::disk::floor::{
        block::{BlockBuilder, Payload},
        cache::BlockCache,
    };

    /// So alike that many have the same head, or differ only in zeros at their end.
    fn suffixes() -> impl Strategy<Value = Vec<u8>> {
        vec(prop_oneof![4 => Just(0), 1 => Just(255)], 0..12)
    }

    proptest! {
        #[test]
        fn an_outline_finds_what_its_block_finds_and_always_for_short_keys(
            prefix in vec(any::<u8>(), 0..4),
            firsts in prop_oneof![btree_set(suffixes(), 1..14), btree_set(suffixes(), 14..120)],
            others in vec(suffixes(), 50),
        ) {
            let address = |at: usize| Address { offset: at as u64, bytes: 1, checksum: 2 };
            let (mut builder, mut bytes) = (BlockBuilder::default(), Vec::new());
            for (at, first) in firsts.iter().enumerate() {
                let child = Child { address: address(at), rows: 1 };
                builder.push(&[&prefix[..], first].concat(), Payload::Inline(&child.to_bytes()));
            }
            builder.finish(&mut bytes);
            let block: Block = Block::parse(bytes.into()).unwrap();
            let outline = Outline::of(&block, 1, &Loan::new(Arc::new(BlockCache::new(1 << 20)))).unwrap();
            for key in firsts.iter().chain(&others).flat_map(|key| [key.clone(), [&prefix[..], key].concat()]) {
                let at = block.last_up_to(&key);
                match outline.last_up_to(&key) {
                    Some(found) => prop_assert_eq!(found, (at, address(at))),
                    None => prop_assert!(key.len() >= block.prefix().len() + 8),
                }
            }
        }
    }
}
