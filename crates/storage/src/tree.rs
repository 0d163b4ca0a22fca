//! A copy-on-write B+tree: the in-memory ordered map that both engines use.
//!
//! 1. A lookup descends from the root. In each *branch*, a search among the *separators* selects the next child. A key
//!    that was found before is found again by its hash ([`hints`]).
//! 2. A *leaf* stores the keys and values of about twenty rows in one buffer, its *page* ([`cells`]). So a lookup
//!    touches few cache lines, and a row costs little more memory than its bytes.
//! 3. A clone shares the root. A change copies the shared nodes on its path and modifies unshared ones in place, so
//!    clones never see it. Copying a leaf copies one buffer, without a reference count for each row.
//!    A short value is put [in place](overwrite), which copies nothing. Clones read the former row from an [undo] log.
//! 4. A leaf that exceeds its bound is *split*, and its parent gains a separator and the new leaf. That may split the
//!    parent, and so on up to a new root.
//! 5. A leaf that has shrunk is *joined* with a neighbour once both fit into one, and an empty leaf is dropped. A root
//!    with one child is replaced by that child.
//! 6. Sorted batches of keys are removed or marked [leaf by leaf](batch).
//! 7. A range iterator keeps the path to its leaf, and moves from leaf to leaf.
//! 8. A tree that shadows lower layers can mark leaves and branches that contain no live row ([`cleared`]), so that
//!    scans skip them.
//!
//! All leaves are at the same depth, and only the root may be an empty leaf. The node sizes ([`Bounds`]) bound the cost
//! of a change, whatever the order of insertions and removals.

mod batch;
mod branch;
mod cells;
mod cleared;
mod hints;
mod latch;
mod leaf;
mod node;
mod overwrite;
mod page;
mod part;
mod position;
mod range;
mod spares;
#[cfg(test)]
mod tests;
mod undo;

use std::{fmt, sync::Arc};

pub(crate) use self::{batch::Mark, part::Part, range::Range};
use self::{
    branch::Branch,
    latch::Latched,
    node::{Edges, Node, Sibling},
    overwrite::Overwrites,
};
use crate::keys::{Bytes, KeyRange};

/// The content of a row: a value, or `None` for a tombstone.
pub(crate) type Change = Option<Bytes>;

/// The maximum sizes of a tree's nodes.
#[derive(Clone, Copy, Debug)]
struct Bounds {
    /// The maximum size of a leaf's keys and values. A leaf with one row may exceed it.
    leaf_bytes: usize,
    /// The most rows of a leaf.
    leaf_rows: usize,
    /// The longest value that a leaf stores inline. Longer values are shared between copies of the leaf.
    inline_bytes: usize,
    /// The buffer of a leaf that has grown is a multiple of this size.
    page_step: usize,
    /// The most children of a branch.
    branch_children: usize,
    /// The maximum size of a branch's separators. A branch with few children may exceed it.
    branch_bytes: usize,
    /// The sizes of the smallest and the largest undo log.
    undo_bytes: [usize; 2],
}

impl Bounds {
    /// Chosen with `examples/tree.rs`, for a million rows of 147 bytes. Each row takes 143 bytes, because prefixes are
    /// stored once. Leaves of 2048 or 1024 bytes raise that to 149 or 159 bytes, and make a scan a fifth slower or
    /// twice as slow. Larger leaves gain little. With 32 or 64 children, a lookup is a tenth faster, but an insert
    /// is a tenth or a third slower, because copying a branch increments every child's reference count.
    ///
    /// The bound on rows keeps a transaction's copies small if rows are short. The allocator retains that memory once for
    /// each thread that has written.
    const STANDARD: Self = Self {
        leaf_bytes: 4096,
        leaf_rows: 64,
        inline_bytes: 512,
        page_step: 1,
        branch_children: 16,
        branch_bytes: 4096,
        undo_bytes: [128 << 10, 4 << 20],
    };

    /// Most writes to a memtable are inserts, and it is short-lived. So its leaves get slack.
    const GROWING: Self = Self { page_step: spares::STEP_BYTES, ..Self::STANDARD };
}

/// The position at which an oversized node is split.
#[derive(Clone, Copy)]
enum Cut {
    Middle,
    AfterFirst,
    BeforeLast,
}

/// An ordered map from byte strings to values or tombstones. Cloning it copies only a reference.
#[derive(Clone)]
pub(crate) struct Tree {
    root: Node,
    bounds: &'static Bounds,
    /// The last change in place that this clone shows.
    version: u64,
    overwrites: Option<Arc<Overwrites>>,
    /// The sum over its leaves.
    memory_bytes: usize,
}

impl Tree {
    fn with_bounds(bounds: &'static Bounds) -> Self {
        Self { root: Node::Leaf(Latched::default()), bounds, version: 0, overwrites: None, memory_bytes: 0 }
    }

    /// An empty tree that spends memory to make inserts cheap. [`Tree::memory_bytes`] does not count that.
    pub(crate) fn growing() -> Self {
        Self::with_bounds(&Bounds::GROWING)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.root.is_empty()
    }

    /// The memory of its rows and nodes, whether or not clones share them.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }

    /// Returns the value or tombstone at `key`, or `None` if the tree has no row for it.
    pub(crate) fn get(&self, key: &[u8]) -> Option<Change> {
        self.find(key, |leaf, slot| leaf.get(self.as_of(), (slot, key)))
    }

    /// Shows the value at `key` to `visit`. Returns whether the tree has a value or a tombstone there.
    pub(crate) fn visit(&self, key: &[u8], visit: &mut dyn FnMut(&[u8])) -> bool {
        self.find(key, |leaf, slot| leaf.visit(self.as_of(), (slot, key), visit).then_some(())).is_some()
    }

    fn contains(&self, key: &[u8]) -> bool {
        self.leaf(key).newest().leaf.cells().search(key).is_ok()
    }

    fn leaf(&self, key: &[u8]) -> &Latched {
        let mut node = &self.root;
        loop {
            match node {
                Node::Branch(branch) => node = &branch.children()[branch.slot(key)],
                Node::Leaf(leaf) => return leaf,
            }
        }
    }

    /// Stores a value or tombstone at `key`. Returns the length of the previous value, which is 0 for a tombstone, or
    /// `None` if there was no row.
    pub(crate) fn insert(&mut self, key: &[u8], change: Option<&[u8]>) -> Option<usize> {
        self.catch_up();
        let edges = Edges { first: true, last: true };
        let log_base = self.overwrites.as_ref().map_or(0, |overwrites| overwrites.log.base);
        let inserted = self.root.insert(key, change, edges, log_base, self.bounds, &mut self.memory_bytes);
        self.grow(inserted.siblings);
        inserted.former_bytes
    }

    /// Adds root levels above the old root and the `siblings` that split off from it.
    fn grow(&mut self, mut siblings: Vec<Sibling>) {
        while !siblings.is_empty() {
            let root = Branch::new(self.root.clone(), siblings);
            (self.root, siblings) = node::split_root(root, self.bounds);
        }
    }

    /// Removes the row of `key`, without leaving a tombstone.
    pub(crate) fn remove(&mut self, key: &[u8]) {
        self.catch_up();
        if !self.contains(key) {
            return; // avoids copying the nodes on the path
        }
        self.root.remove(key, self.bounds, &mut self.memory_bytes);
        self.lower();
    }

    /// Removes root levels that are empty or have only one child.
    fn lower(&mut self) {
        if self.root.is_empty() {
            *self = Self::with_bounds(self.bounds);
        }
        while let Node::Branch(branch) = &self.root
            && let [child] = branch.children()
        {
            self.root = child.clone();
        }
    }

    /// Frees the tree leaf by leaf, and calls `pause` after each. Freeing a million rows at once would block other
    /// threads in the allocator. Nodes that a clone still shares are not freed.
    pub(crate) fn free(self, pause: &mut impl FnMut()) {
        self.root.free(pause);
    }

    /// All rows.
    pub(crate) fn iter(&self) -> Range<'_> {
        self.range(&KeyRange::prefix(&[]))
    }

    /// The rows of `range`.
    pub(crate) fn range(&self, range: &KeyRange) -> Range<'_> {
        Range::new(self, range)
    }
}

impl Default for Tree {
    fn default() -> Self {
        Self::with_bounds(&Bounds::STANDARD)
    }
}

impl fmt::Debug for Tree {
    /// Prints only the type's name, because tenants' data must not reach a log.
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Tree").finish_non_exhaustive()
    }
}
