//! A branch of the tree: child nodes, with a separator key between each pair.

use std::{iter, mem, ops::Range};

use super::{
    Bounds, Cut,
    cleared::Cleared,
    node::{Node, Sibling},
    page::Page,
};

/// A branch with at most this many children may exceed [`Bounds::branch_bytes`]. Splitting it would make the tree deep.
const CHILDREN_MIN: usize = 8;

/// After a removal, [`Branch::shorten`] tries to shorten separators longer than this.
const SEPARATOR_BYTES: usize = 256;

/// One or more child nodes, all of the same height.
#[derive(Clone, Debug, Default)]
pub(super) struct Branch {
    /// The separator at `slot` is greater than all keys of the child at `slot`, and at most the smallest key of the
    /// next child.
    pub(super) separators: Page,
    children: Box<[Node]>,
    pub(super) cleared: Cleared,
    /// Names the [undo log](super::undo) under which its leaves may be changed in place. No clone with an earlier log shares the branch.
    pub(super) log_base: u64,
}

impl Branch {
    /// Creates a branch over `first` and the `siblings` that split off from it.
    pub(super) fn new(first: Node, siblings: Vec<Sibling>) -> Self {
        let mut branch = Self { children: [first].into(), ..Self::default() };
        branch.adopt(0, siblings);
        branch
    }

    pub(super) fn children(&self) -> &[Node] {
        &self.children
    }

    pub(super) fn into_children(self) -> Box<[Node]> {
        self.children
    }

    pub(super) fn child_mut(&mut self, slot: usize) -> &mut Node {
        self.cleared.forget(slot);
        &mut self.children[slot]
    }

    /// Returns the index of the child that `key` belongs to.
    pub(super) fn slot(&self, key: &[u8]) -> usize {
        self.separators.cells().search(key).map_or_else(|slot| slot, |slot| slot + 1)
    }

    /// Inserts the `siblings` that split off from the child at `slot`.
    pub(super) fn adopt(&mut self, slot: usize, siblings: Vec<Sibling>) {
        if siblings.is_empty() {
            return;
        }
        for (at, sibling) in (slot..).zip(&siblings) {
            self.separators.insert(at, &sibling.separator, None, 1);
        }
        self.cleared.insert_unmarked(slot + 1, siblings.len());
        self.splice(slot + 1..slot + 1, siblings.into_iter().map(|sibling| sibling.node));
    }

    /// Replaces the children at `slots` with `nodes`.
    fn splice(&mut self, slots: Range<usize>, nodes: impl ExactSizeIterator<Item = Node>) {
        let mut children = Vec::from(mem::take(&mut self.children));
        children.reserve_exact(nodes.len());
        children.splice(slots, nodes);
        self.children = children.into();
    }

    /// Drops the children between two slots. The first one takes over their keys.
    pub(super) fn drop_between(&mut self, first: usize, last: usize) {
        if first + 1 < last {
            self.splice(first + 1..last, iter::empty());
            (self.separators, self.cleared) = (self.separators.remove(first..last - 1), Cleared::default());
        }
    }

    /// Rebalances after the child at `slot` has lost a row. An empty child is dropped. A small one is joined with a
    /// neighbour if both fit into one node with space to spare.
    pub(super) fn mend(&mut self, slot: usize, bounds: &Bounds, tally: &mut usize) {
        if self.children[slot].is_empty() {
            self.splice(slot..slot + 1, iter::empty());
            if !self.children.is_empty() {
                self.separators = without(&self.separators, slot.saturating_sub(1));
            }
        } else if self.children[slot].is_small(bounds) && !self.join_at(slot, bounds, tally) && slot > 0 {
            self.join_at(slot - 1, bounds, tally);
        }
    }

    /// Shortens the long separators next to the child at `slot` after a removal. Otherwise a separator could keep the
    /// removed key in memory indefinitely, without counting against any quota.
    pub(super) fn shorten(&mut self, slot: usize) {
        for at in [slot.checked_sub(1), Some(slot)].into_iter().flatten() {
            let cells = self.separators.cells();
            if at >= cells.len() || cells.key_bytes(at) <= SEPARATOR_BYTES {
                continue;
            }
            let shortest = self.children[at].separator(&self.children[at + 1]);
            if shortest.len() < cells.key_bytes(at) {
                let mut separators = without(&self.separators, at);
                separators.insert(at, &shortest, None, 1);
                // The new separator may shorten the common prefix, which would make the page larger.
                if separators.bytes() < self.separators.bytes() {
                    self.separators = separators;
                }
            }
        }
    }

    /// Joins the child at `left` with the next child. Returns false if there is no next child or the result would be
    /// too large.
    fn join_at(&mut self, left: usize, bounds: &Bounds, tally: &mut usize) -> bool {
        let Some([node, next]) = self.children.get(left..left + 2) else { return false };
        let Some(joined) = node.join(|| self.separators.cells().key(left), next, bounds, tally) else { return false };
        self.separators = without(&self.separators, left);
        self.splice(left..left + 2, iter::once(joined));
        true
    }

    /// Concatenates this branch and its `right` neighbour, with `separator` between them.
    pub(super) fn join(&self, separator: &[u8], right: &Self) -> Self {
        let mut separators = self.separators.clone();
        separators.insert(self.children.len() - 1, separator, None, 1);
        Self {
            separators: separators.join(&right.separators),
            children: [&*self.children, &*right.children].concat().into(),
            cleared: Cleared::default(),
            log_base: self.log_base,
        }
    }

    /// Whether the joined branch would certainly be too large. This avoids copying separators, which can be megabytes
    /// long.
    pub(super) fn is_surely_over_with(&self, right: &Self, bounds: &Bounds) -> bool {
        let separators_bytes = self.separators.bytes().max(right.separators.bytes());
        self.children.len() + right.children.len() > CHILDREN_MIN && separators_bytes > bounds.branch_bytes
    }

    /// Whether the branch exceeds its bounds and must be split.
    pub(super) fn is_over(&self, bounds: &Bounds) -> bool {
        let children = self.children.len();
        children > bounds.branch_children || (children > CHILDREN_MIN && self.separators.bytes() > bounds.branch_bytes)
    }

    /// Splits the branch until all parts are within `bounds`. Returns the first part, and the others with their
    /// separators.
    pub(super) fn split(self, cut: Cut, bounds: &Bounds) -> (Self, Vec<(Vec<u8>, Self)>) {
        if !self.is_over(bounds) {
            return (self, Vec::new());
        }
        let children = self.children.len();
        let at = match cut {
            Cut::AfterFirst => 1,
            Cut::BeforeLast => children - 1,
            Cut::Middle => children / 2,
        };
        let separator = self.separators.cells().key(at - 1);
        let (left, mut between) = self.part(0..at).split(Cut::Middle, bounds);
        let (right, behind) = self.part(at..children).split(Cut::Middle, bounds);
        between.extend(iter::once((separator, right)).chain(behind));
        (left, between)
    }

    fn part(&self, children: Range<usize>) -> Self {
        let separators = children.start..children.end - 1;
        Self {
            separators: if separators.is_empty() { Page::default() } else { self.separators.part(separators, 1) },
            cleared: self.cleared.part(children.clone()),
            children: self.children[children].into(),
            log_base: self.log_base,
        }
    }
}

fn without(separators: &Page, slot: usize) -> Page {
    separators.remove(slot..slot + 1)
}
