//! Finds the part of a tree that covers a key, for the search for the next live row.

use super::{Node, Tree, leaf::Leaf};
use crate::keys::Bytes;

/// The key range of one leaf, or of several adjacent nodes that are [cleared](super::cleared).
pub(crate) struct Part {
    /// The start of the range, inclusive.
    pub(crate) start: Bytes,
    /// The end of the range, exclusive, or `None` at the end of the tree.
    pub(crate) end: Option<Bytes>,
    /// The leaf, or `None` if the range is cleared.
    leaf: Option<Leaf>,
}

impl Part {
    /// Whether the range is known to have no live key.
    pub(crate) fn is_cleared(&self) -> bool {
        self.leaf.is_none()
    }

    /// Returns the first key from `from` on that has a value in this tree.
    pub(crate) fn first_value(&self, from: &[u8]) -> Option<Bytes> {
        self.leaf.as_ref().and_then(|leaf| leaf.first_value(from)).map(Bytes::from)
    }

    /// Whether this tree hides `key`, by a tombstone or because the range is cleared.
    pub(crate) fn removes(&self, key: &[u8]) -> bool {
        self.leaf.as_ref().is_none_or(|leaf| leaf.removes(key))
    }
}

impl Tree {
    /// Returns the part that covers `key`.
    pub(crate) fn part(&self, key: &[u8]) -> Part {
        let (mut start, mut end) = (Vec::new(), None);
        let mut node = &self.root;
        loop {
            let branch = match node {
                Node::Branch(branch) => branch,
                Node::Leaf(leaf) => {
                    let leaf = Some(leaf.rows(self.as_of(), self.bounds));
                    return Part { start: start.into(), end: end.map(Bytes::from), leaf };
                }
            };
            let slot = branch.slot(key);
            let is_cleared = |slot: &usize| branch.cleared.has(*slot..slot + 1);
            let stop =
                (slot..branch.children().len()).find(|slot| !is_cleared(slot)).unwrap_or(branch.children().len());
            let separators = branch.separators.cells();
            if slot > 0 {
                start = separators.key(slot - 1);
            }
            // If the part reaches the end of this branch, it keeps the end that the parent set.
            let last = stop.max(slot + 1) - 1;
            if last < separators.len() {
                end = Some(separators.key(last));
            }
            if stop > slot {
                return Part { start: start.into(), end: end.map(Bytes::from), leaf: None };
            }
            node = &branch.children()[slot];
        }
    }

    /// Marks the leaf that covers `key` as having no live key, in this tree or below it. No row may be
    /// [removed](Tree::remove) from a tree with such marks, because a marked neighbour would take over a key range that
    /// was never checked.
    pub(crate) fn note_cleared(&self, key: &[u8]) {
        self.root.note_cleared(key);
    }
}

impl Node {
    /// Marks the path to `key`, and returns whether this whole node is now cleared.
    fn note_cleared(&self, key: &[u8]) -> bool {
        let Self::Branch(branch) = self else { return true };
        let slot = branch.slot(key);
        if branch.children()[slot].note_cleared(key) {
            branch.cleared.note(slot);
        }
        branch.cleared.has(0..branch.children().len())
    }
}
