//! Iterates over the rows in a key range.

use std::slice;

use super::{Change, Node, Tree, leaf::Leaf};
use crate::keys::{Bytes, KeyRange};

/// An iterator over rows in ascending key order. The first row costs a lookup, and each later one a step.
pub(crate) struct Range<'a> {
    /// For each branch on the path to the current leaf, the children not yet visited.
    path: Vec<slice::Iter<'a, Node>>,
    tree: &'a Tree,
    leaf: Leaf,
    /// The rows of `leaf` not yet visited are `slot..stop`.
    slot: usize,
    stop: usize,
    end: Option<Bytes>,
    has_values: bool,
}

impl<'a> Range<'a> {
    pub(super) fn new(tree: &'a Tree, range: &KeyRange) -> Self {
        let mut path = Vec::new();
        let mut node = &tree.root;
        loop {
            match node {
                Node::Branch(branch) => {
                    let (before, behind) = branch.children().split_at(branch.slot(&range.start) + 1);
                    node = before.last().expect("a key belongs to one of the children");
                    path.push(behind.iter());
                }
                Node::Leaf(leaf) => {
                    let (leaf, end) = (leaf.rows(tree.as_of(), tree.bounds), range.end.clone());
                    let (Ok(slot) | Err(slot)) = leaf.cells().search(&range.start);
                    let mut rows = Self { path, tree, leaf, slot, stop: 0, end, has_values: true };
                    rows.enter(slot);
                    return rows;
                }
            }
        }
    }

    /// The same rows with empty values, which cost no copy.
    pub(crate) fn without_values(self) -> Self {
        Self { has_values: false, ..self }
    }

    /// Skips up to `rows` rows, at the cost of one step for each leaf.
    pub(crate) fn skip_rows(&mut self, mut rows: u64) {
        loop {
            let here = rows.min(self.stop.saturating_sub(self.slot) as u64);
            self.slot += here as usize;
            rows -= here;
            if rows == 0 || self.stop < self.leaf.len() || self.advance().is_none() {
                return;
            }
        }
    }

    fn enter(&mut self, slot: usize) {
        let cells = self.leaf.cells();
        let end = self.end.as_deref().map_or(Err(cells.len()), |end| cells.search(end));
        let (Ok(stop) | Err(stop)) = end;
        (self.slot, self.stop) = (slot, stop);
    }

    /// Moves to the next leaf, or returns `None` after the last one.
    fn advance(&mut self) -> Option<()> {
        let mut node = loop {
            match self.path.last_mut()?.next() {
                Some(node) => break node,
                None => drop(self.path.pop()),
            }
        };
        loop {
            match node {
                Node::Branch(branch) => {
                    let mut children = branch.children().iter();
                    node = children.next()?;
                    self.path.push(children);
                }
                Node::Leaf(leaf) => {
                    self.leaf = leaf.rows(self.tree.as_of(), self.tree.bounds);
                    self.enter(0);
                    return Some(());
                }
            }
        }
    }
}

impl Range<'_> {
    /// The next row's key, without its value.
    pub(crate) fn next_key(&mut self) -> Option<Bytes> {
        let slot = self.step()?;
        Some(self.key_at(slot))
    }

    /// The next row, without a copy of its value or of a long key. `buffer` holds any other key.
    pub(crate) fn next_borrowed<'s>(&'s mut self, buffer: &'s mut Vec<u8>) -> Option<(&'s [u8], Option<&'s [u8]>)> {
        let (slot, cells) = (self.step()?, self.leaf.cells());
        // A long key is alone in its leaf.
        if cells.suffix(slot).is_empty() {
            return Some((cells.prefix(), self.leaf.value(slot)));
        }
        cells.prefix().clone_into(buffer);
        buffer.extend_from_slice(cells.suffix(slot));
        Some((buffer, self.leaf.value(slot)))
    }

    /// Moves to the next row, and returns its slot in `leaf`.
    fn step(&mut self) -> Option<usize> {
        while self.slot >= self.stop {
            if self.stop < self.leaf.len() {
                return None; // the range ends in this leaf
            }
            self.advance()?;
        }
        let slot = self.slot;
        self.slot += 1;
        Some(slot)
    }

    fn key_at(&self, slot: usize) -> Bytes {
        let cells = self.leaf.cells();
        Bytes::join(cells.prefix(), cells.suffix(slot))
    }
}

impl Iterator for Range<'_> {
    type Item = (Bytes, Change);

    fn next(&mut self) -> Option<(Bytes, Change)> {
        let slot = self.step()?;
        let change = match self.has_values {
            true => self.leaf.change(self.leaf.cells(), slot),
            false => self.leaf.value(slot).map(|_| Bytes::default()),
        };
        Some((self.key_at(slot), change))
    }
}
