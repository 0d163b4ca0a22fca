//! A node of the tree: a leaf or a branch. A node that other trees share is copied before it is changed.

use std::sync::Arc;

use super::{
    Bounds, Cut,
    branch::Branch,
    latch::{AsOf, Latched},
    leaf::Leaf,
};

/// A leaf or a branch. Clones share the data.
#[derive(Clone, Debug)]
pub(super) enum Node {
    Leaf(Latched),
    Branch(Arc<Branch>),
}

/// A node that a split created to the right of the original node.
pub(super) struct Sibling {
    /// Greater than all keys of the node to the left, and at most the smallest key of `node`.
    pub(super) separator: Vec<u8>,
    pub(super) node: Node,
}

/// The result of an insert.
pub(super) struct Inserted {
    /// The length of the previous value, which is 0 for a tombstone, or `None` if there was no row.
    pub(super) former_bytes: Option<usize>,
    /// Nodes that split off, which the parent must insert. Usually empty.
    pub(super) siblings: Vec<Sibling>,
}

/// Whether a node is the first or the last of its level.
#[derive(Clone, Copy)]
pub(super) struct Edges {
    pub(super) first: bool,
    pub(super) last: bool,
}

impl Edges {
    /// Returns the edges of the child at `slot`, out of `count` children.
    fn under(self, slot: usize, count: usize) -> Self {
        Self { first: self.first && slot == 0, last: self.last && slot + 1 == count }
    }

    /// Chooses where to split a node that grew at this position. Ascending inserts only touch the last node, so
    /// splitting at its end leaves full nodes behind. The same holds for descending inserts and the first node.
    fn cut(self) -> Cut {
        match self {
            Self { last: true, .. } => Cut::BeforeLast,
            Self { first: true, .. } => Cut::AfterFirst,
            _ => Cut::Middle,
        }
    }
}

// Each change updates `tally`, which is the memory of the whole tree.
impl Node {
    pub(super) fn insert(
        &mut self,
        key: &[u8],
        change: Option<&[u8]>,
        edges: Edges,
        log_base: u64,
        bounds: &Bounds,
        tally: &mut usize,
    ) -> Inserted {
        match self {
            Self::Leaf(leaf) => insert_into_leaf(leaf.get_mut(), key, change, edges, bounds, tally),
            Self::Branch(branch) => {
                let branch = Arc::make_mut(branch);
                let slot = branch.slot(key);
                branch.log_base = log_base;
                let edges = edges.under(slot, branch.children().len());
                let inserted = branch.child_mut(slot).insert(key, change, edges, log_base, bounds, tally);
                if inserted.siblings.is_empty() {
                    return inserted;
                }
                branch.adopt(slot, inserted.siblings);
                Inserted { siblings: split_branch(branch, edges.cut(), bounds), ..inserted }
            }
        }
    }

    /// Removes `key`, which must exist.
    pub(super) fn remove(&mut self, key: &[u8], bounds: &Bounds, tally: &mut usize) {
        match self {
            Self::Leaf(leaf) => {
                let leaf = leaf.get_mut();
                let slot = leaf.cells().search(key).expect("the caller has found it");
                recount(leaf, tally, |leaf| *leaf = leaf.without(slot..slot + 1));
            }
            Self::Branch(branch) => {
                let branch = Arc::make_mut(branch);
                let slot = branch.slot(key);
                debug_assert!(branch.cleared.is_empty(), "a neighbour would take over keys that were never looked at");
                branch.child_mut(slot).remove(key, bounds, tally);
                branch.mend(slot, bounds, tally);
                branch.shorten(slot);
            }
        }
    }

    /// Replaces the leaf of `key` with a copy of it as an older clone has it.
    pub(super) fn restore(&mut self, key: &[u8], as_of: AsOf<'_>, bounds: &Bounds) {
        match self {
            Self::Leaf(leaf) => *leaf = Latched::new(leaf.rows(as_of, bounds)),
            Self::Branch(branch) => {
                let slot = branch.slot(key);
                Arc::make_mut(branch).child_mut(slot).restore(key, as_of, bounds);
            }
        }
    }

    /// Frees the node leaf by leaf, and calls `pause` after each.
    pub(super) fn free(self, pause: &mut impl FnMut()) {
        match self {
            Self::Leaf(leaf) => {
                drop(leaf);
                pause();
            }
            Self::Branch(branch) => {
                let children = Arc::into_inner(branch).map(Branch::into_children).unwrap_or_default();
                children.into_iter().for_each(|child| child.free(pause));
            }
        }
    }

    /// The leftmost leaf, which has the smallest keys.
    fn first_leaf(&self) -> &Latched {
        match self {
            Self::Leaf(leaf) => leaf,
            Self::Branch(branch) => branch.children().first().expect("an empty branch is dropped").first_leaf(),
        }
    }

    /// The rightmost leaf, which has the greatest keys.
    fn last_leaf(&self) -> &Latched {
        match self {
            Self::Leaf(leaf) => leaf,
            Self::Branch(branch) => branch.children().last().expect("an empty branch is dropped").last_leaf(),
        }
    }

    /// The shortest separator between this node and `right`, the next one.
    pub(super) fn separator(&self, right: &Self) -> Vec<u8> {
        separator(&self.last_leaf().newest().leaf, &right.first_leaf().newest().leaf)
    }

    pub(super) fn is_empty(&self) -> bool {
        match self {
            Self::Leaf(leaf) => leaf.newest().leaf.len() == 0,
            Self::Branch(branch) => branch.children().is_empty(),
        }
    }

    /// Whether the node is less than half full, and so a candidate for joining with a neighbour.
    pub(super) fn is_small(&self, bounds: &Bounds) -> bool {
        match self {
            Self::Leaf(leaf) => {
                let leaf = &leaf.newest().leaf;
                leaf.bytes() < bounds.leaf_bytes / 2 && leaf.len() < bounds.leaf_rows / 2
            }
            Self::Branch(branch) => branch.children().len() < bounds.branch_children / 2,
        }
    }

    /// Joins this node with its `right` neighbour, with `separator` between them. Returns `None` if the result would be
    /// more than three quarters full, because it might soon be split again.
    pub(super) fn join(
        &self,
        separator: impl FnOnce() -> Vec<u8>,
        right: &Self,
        bounds: &Bounds,
        tally: &mut usize,
    ) -> Option<Self> {
        match (self, right) {
            (Self::Leaf(left), Self::Leaf(right)) => {
                let (left, right) = (&left.newest().leaf, &right.newest().leaf);
                let bytes_max = bounds.leaf_bytes * 3 / 4;
                // The joined keys may have a shorter common prefix, so the result can be larger than the sum.
                let fits = left.len() + right.len() <= bounds.leaf_rows * 3 / 4
                    && left.bytes() + right.bytes() <= bytes_max
                    && left.joined_bytes(right) <= bytes_max;
                let joined = fits.then(|| left.join(right))?;
                *tally = *tally + joined.memory_bytes() - left.memory_bytes() - right.memory_bytes();
                Some(Self::Leaf(Latched::new(joined)))
            }
            (Self::Branch(left), Self::Branch(right)) => {
                let fits = left.children().len() + right.children().len() <= bounds.branch_children * 3 / 4
                    && !left.is_surely_over_with(right, bounds);
                let joined = fits.then(|| left.join(&separator(), right))?;
                (!joined.is_over(bounds)).then(|| Self::Branch(Arc::new(joined)))
            }
            (Self::Leaf(_), Self::Branch(_)) | (Self::Branch(_), Self::Leaf(_)) => {
                unreachable!("all children of a branch have the same depth")
            }
        }
    }
}

/// Changes a leaf, and the memory of its tree by as much.
#[inline]
pub(super) fn recount(leaf: &mut Leaf, tally: &mut usize, change: impl FnOnce(&mut Leaf)) {
    let before = leaf.memory_bytes();
    change(leaf);
    *tally = *tally + leaf.memory_bytes() - before;
}

fn insert_into_leaf(
    leaf: &mut Leaf,
    key: &[u8],
    change: Option<&[u8]>,
    edges: Edges,
    bounds: &Bounds,
    tally: &mut usize,
) -> Inserted {
    let at = leaf.cells().search(key);
    // A key that fills a leaf alone may have megabytes. Joining it with other rows only to split them would copy it twice.
    if let Err(slot) = at
        && key.len().max(leaf.bytes()) > bounds.leaf_bytes
    {
        let parts = leaf.around(slot, key, change, bounds);
        return Inserted { former_bytes: None, siblings: replace_leaf(leaf, &parts, tally) };
    }
    let former_bytes = at.ok().map(|slot| leaf.value_bytes(slot));
    recount(leaf, tally, |leaf| leaf.put(at, key, change, bounds));
    let (Ok(slot) | Err(slot)) = at;
    Inserted { former_bytes, siblings: split_leaf(leaf, edges.under(slot, leaf.len()).cut(), bounds, tally) }
}

/// Splits `leaf` if it is too large. It keeps the first part, and the other parts are returned.
pub(super) fn split_leaf(leaf: &mut Leaf, cut: Cut, bounds: &Bounds, tally: &mut usize) -> Vec<Sibling> {
    if !leaf.is_over(bounds) {
        return Vec::new();
    }
    replace_leaf(leaf, &leaf.clone().split(cut, bounds), tally)
}

/// Replaces `leaf` with the first of `parts`, and returns the others.
fn replace_leaf(leaf: &mut Leaf, parts: &[Leaf], tally: &mut usize) -> Vec<Sibling> {
    *tally = *tally + parts.iter().map(Leaf::memory_bytes).sum::<usize>() - leaf.memory_bytes();
    let sibling = |[left, right]: &[Leaf; 2]| Sibling {
        separator: separator(left, right),
        node: Node::Leaf(Latched::new(right.clone())),
    };
    let siblings = parts.array_windows().map(sibling).collect();
    *leaf = parts[0].clone();
    siblings
}

/// Returns the shortest key that separates the keys of `left` from those of `right`.
fn separator(left: &Leaf, right: &Leaf) -> Vec<u8> {
    let shared = left.cells().shared_bytes(left.len() - 1, right.cells(), 0);
    right.cells().begin(0, shared + 1).concat()
}

pub(super) fn split_branch(branch: &mut Branch, cut: Cut, bounds: &Bounds) -> Vec<Sibling> {
    if !branch.is_over(bounds) {
        return Vec::new();
    }
    let (first, behind) = std::mem::take(branch).split(cut, bounds);
    *branch = first;
    let sibling = |(separator, branch)| Sibling { separator, node: Node::Branch(Arc::new(branch)) };
    behind.into_iter().map(sibling).collect()
}

/// Splits a new root if it exceeds `bounds`. Returns the first part and its siblings.
pub(super) fn split_root(mut root: Branch, bounds: &Bounds) -> (Node, Vec<Sibling>) {
    let siblings = split_branch(&mut root, Cut::Middle, bounds);
    (Node::Branch(Arc::new(root)), siblings)
}
