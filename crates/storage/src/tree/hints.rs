//! A hash table of the places where keys were last found. A key that is read again, or read and then overwritten, needs no second search.
//!
//! A hint may be stale, or belong to another key. Its user checks the key of the row that it leads to.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use xxhash_rust::xxh3::xxh3_64;

use super::{branch::Branch, latch::Latched, node::Node};

/// Several times the keys of a large atomic command, which are all read before the first is written.
const HINTS_MIN: usize = 4_096;
/// The table takes up to 2 MiB, and has a hint for each so many bytes of the tree.
const HINTS_MAX: usize = 1 << 18;
const TREE_BYTES_PER_HINT: usize = 96;
/// A hint has the slot of the row, the slots in up to seven branches, and then bits of the key's hash.
const ROW_BITS: u32 = 11;
const BRANCH_BITS: u32 = 5;
const PATH_MASK: u64 = (1 << (ROW_BITS + 7 * BRANCH_BITS)) - 1;
/// No leaf has so many rows.
const NO_ROW: u64 = (1 << ROW_BITS) - 1;

pub(super) struct Hints(Box<[AtomicU64]>);

/// The entry for one key.
pub(super) struct Hint<'a> {
    entry: &'a AtomicU64,
    tag: u64,
}

/// Where a key's row may be.
pub(super) struct Place<'a> {
    pub(super) parent: &'a Branch,
    pub(super) leaf: &'a Latched,
    pub(super) slot: usize,
}

impl Hints {
    pub(super) fn new(tree_bytes: usize) -> Self {
        let count = (tree_bytes / TREE_BYTES_PER_HINT).clamp(HINTS_MIN, HINTS_MAX).next_power_of_two();
        Self((0..count).map(|_| AtomicU64::new(0)).collect())
    }

    /// Whether a tree of this size needs no larger table.
    pub(super) fn suffice_for(&self, tree_bytes: usize) -> bool {
        self.0.len() >= (tree_bytes / TREE_BYTES_PER_HINT).min(HINTS_MAX)
    }

    pub(super) fn of(&self, key: &[u8]) -> Hint<'_> {
        let hash = xxh3_64(key);
        Hint { entry: &self.0[hash as usize & (self.0.len() - 1)], tag: hash & !PATH_MASK }
    }
}

impl Hint<'_> {
    /// Calls `read` with the hinted place, and unless that has the key, with the place that a search finds.
    #[inline]
    pub(super) fn find<T>(&self, root: &Branch, key: &[u8], mut read: impl FnMut(Place<'_>) -> Option<T>) -> Option<T> {
        self.follow(root).and_then(&mut read).or_else(|| read(self.search(root, key)))
    }

    /// The place that the last search has found.
    pub(super) fn follow<'a>(&self, mut parent: &'a Branch) -> Option<Place<'a>> {
        let hint = Some(self.entry.load(Relaxed)).filter(|hint| hint & !PATH_MASK == self.tag)?;
        let mut path = hint >> ROW_BITS;
        loop {
            match parent.children().get(path as usize % (1 << BRANCH_BITS))? {
                Node::Branch(branch) => (parent, path) = (branch, path >> BRANCH_BITS),
                Node::Leaf(leaf) => return Some(Place { parent, leaf, slot: (hint & NO_ROW) as usize }),
            }
        }
    }

    /// Searches from the root, and remembers the place.
    pub(super) fn search<'a>(&self, mut parent: &'a Branch, key: &[u8]) -> Place<'a> {
        let (mut path, mut bits) = (0, ROW_BITS);
        loop {
            let slot = parent.slot(key);
            (path, bits) = (path | (slot as u64).unbounded_shl(bits), bits + BRANCH_BITS);
            match &parent.children()[slot] {
                Node::Branch(branch) => parent = branch,
                Node::Leaf(leaf) => {
                    let slot = leaf.newest().leaf.cells().search(key).unwrap_or(NO_ROW as usize);
                    self.entry.store(self.tag | (path & PATH_MASK) | slot as u64, Relaxed);
                    return Place { parent, leaf, slot };
                }
            }
        }
    }
}
