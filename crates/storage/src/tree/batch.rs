//! Removes or marks a sorted batch of keys. Each affected leaf is rewritten once for adjacent keys, instead of once for
//! each key. Most rows of a wide range can be dropped without rewriting any leaf.

use std::{ops::Range, sync::Arc};

use super::{
    Bounds, Cut, Tree,
    branch::Branch,
    cells::Cells,
    leaf::Leaf,
    node::{self, Node, Sibling},
};

/// Fewer adjacent keys than this are inserted one by one, because splicing them in repacks the whole leaf.
const SPLICED_KEYS_MIN: usize = 4;

/// The content of a row that has no value bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Mark {
    /// A tombstone.
    Removed,
    /// The empty value.
    Empty,
}

impl Mark {
    pub(super) fn change(self) -> Option<&'static [u8]> {
        match self {
            Self::Removed => None,
            Self::Empty => Some(&[]),
        }
    }
}

/// The number and size of the rows that a batch has overwritten or dropped.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Former {
    pub(crate) rows: u64,
    /// The total size of their keys and values.
    pub(crate) bytes: u64,
}

impl Tree {
    /// Removes the rows of the ascending `keys`, without leaving tombstones.
    pub(crate) fn remove_sorted<K: AsRef<[u8]>>(&mut self, keys: &[K]) {
        self.catch_up();
        self.root.remove_sorted(keys, self.bounds, &mut self.memory_bytes);
        self.lower();
    }

    /// Sets each of the ascending `keys` to `mark`.
    pub(crate) fn mark_sorted<K: AsRef<[u8]>>(&mut self, keys: &[K], mark: Mark) -> Former {
        self.catch_up();
        let mut former = Former::default();
        let siblings = self.root.mark_sorted(keys, mark, &mut former, self.bounds, &mut self.memory_bytes);
        self.grow(siblings);
        former
    }

    /// Drops the nodes that lie between others of a range, without leaving tombstones. A few leaves at its edges keep their rows, however wide it is.
    pub(crate) fn thin_out(&mut self, start: &[u8], end: &[u8]) -> Former {
        self.catch_up();
        let mut former = Former::default();
        self.root.thin_out((start, end), &mut former, &mut self.memory_bytes);
        former
    }
}

impl Former {
    fn add(&mut self, leaf: &Leaf, slots: Range<usize>) {
        self.rows += slots.len() as u64;
        self.bytes += slots.map(|slot| leaf.cells().key_bytes(slot) + leaf.value_bytes(slot)).sum::<usize>() as u64;
    }
}

impl Node {
    /// The child before the dropped ones takes over their keys. So the path to its last leaf is copied, and no older clone shares that leaf.
    fn thin_out(&mut self, range: (&[u8], &[u8]), former: &mut Former, tally: &mut usize) {
        let Self::Branch(branch) = self else { return };
        let branch = Arc::make_mut(branch);
        let (first, last) = (branch.slot(range.0), branch.slot(range.1));
        if last > first {
            branch.child_mut(last).thin_out(range, former, tally);
            branch.children()[first + 1..last].iter().for_each(|child| child.count_dropped(former, tally));
            branch.drop_between(first, last);
        }
        branch.child_mut(first).thin_out(range, former, tally);
    }

    fn count_dropped(&self, former: &mut Former, tally: &mut usize) {
        match self {
            Self::Leaf(leaf) => {
                let leaf = &leaf.newest().leaf;
                former.add(leaf, 0..leaf.len());
                *tally -= leaf.memory_bytes();
            }
            Self::Branch(branch) => branch.children().iter().for_each(|child| child.count_dropped(former, tally)),
        }
    }

    fn remove_sorted<K: AsRef<[u8]>>(&mut self, mut keys: &[K], bounds: &Bounds, tally: &mut usize) {
        match self {
            Self::Leaf(leaf) => {
                let leaf = leaf.get_mut();
                for stretch in stretches(leaf.cells(), keys).into_iter().rev() {
                    node::recount(leaf, tally, |leaf| *leaf = leaf.without(stretch.slots));
                }
            }
            Self::Branch(branch) => {
                let branch = Arc::make_mut(branch);
                debug_assert!(branch.cleared.is_empty(), "a neighbour would take over keys that were never looked at");
                while !branch.children().is_empty()
                    && let Some((slot, others, own)) = last_child(branch, keys)
                {
                    branch.child_mut(slot).remove_sorted(own, bounds, tally);
                    branch.mend(slot, bounds, tally);
                    branch.shorten(slot);
                    keys = others;
                }
            }
        }
    }

    /// Sets each of `keys` to `mark`. Returns the nodes that split off, which the parent must insert.
    fn mark_sorted<K: AsRef<[u8]>>(
        &mut self,
        mut keys: &[K],
        mark: Mark,
        former: &mut Former,
        bounds: &Bounds,
        tally: &mut usize,
    ) -> Vec<Sibling> {
        match self {
            Self::Leaf(leaf) => {
                let leaf = leaf.get_mut();
                for stretch in stretches(leaf.cells(), keys).into_iter().rev() {
                    former.add(leaf, stretch.slots.clone());
                    let keys = &keys[stretch.keys];
                    if keys.len() >= SPLICED_KEYS_MIN {
                        node::recount(leaf, tally, |leaf| *leaf = leaf.mark(stretch.slots, keys, mark, bounds));
                        continue;
                    }
                    for key in keys.iter().map(AsRef::as_ref) {
                        node::recount(leaf, tally, |leaf| {
                            leaf.put(leaf.cells().search(key), key, mark.change(), bounds)
                        });
                    }
                }
                node::split_leaf(leaf, Cut::Middle, bounds, tally)
            }
            Self::Branch(branch) => {
                let branch = Arc::make_mut(branch);
                while let Some((slot, others, own)) = last_child(branch, keys) {
                    let siblings = branch.child_mut(slot).mark_sorted(own, mark, former, bounds, tally);
                    branch.adopt(slot, siblings);
                    keys = others;
                }
                node::split_branch(branch, Cut::Middle, bounds)
            }
        }
    }
}

/// Returns the slot of the child that the last of `keys` belongs to, the keys of earlier children, and that child's
/// keys.
fn last_child<'a, K: AsRef<[u8]>>(branch: &Branch, keys: &'a [K]) -> Option<(usize, &'a [K], &'a [K])> {
    let slot = branch.slot(keys.last()?.as_ref());
    let separators = branch.separators.cells();
    let is_earlier = |key: &K| slot > 0 && separators.is_before(key.as_ref(), slot - 1);
    let (others, own) = keys.split_at(keys.partition_point(is_earlier));
    Some((slot, others, own))
}

/// Consecutive keys of a batch with no other row of the leaf between them, and the slots of those that the leaf has.
struct Stretch {
    slots: Range<usize>,
    keys: Range<usize>,
}

fn stretches<K: AsRef<[u8]>>(cells: Cells<'_>, keys: &[K]) -> Vec<Stretch> {
    let mut stretches: Vec<Stretch> = Vec::new();
    for (number, key) in keys.iter().enumerate() {
        let slots = cells.search(key.as_ref()).map_or_else(|slot| slot..slot, |slot| slot..slot + 1);
        match stretches.last_mut() {
            Some(last) if last.slots.end == slots.start => {
                (last.slots.end, last.keys.end) = (slots.end, number + 1);
            }
            _ => stretches.push(Stretch { slots, keys: number..number + 1 }),
        }
    }
    stretches
}
