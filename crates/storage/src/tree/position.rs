//! Maps keys to approximate positions between 0 and 1 and back, so that a range can be sampled without reading it.
//!
//! The children of a node share its span of positions equally. So rows in sparse nodes are found more often than others.

use super::{Node, Tree};
use crate::keys::Bytes;

impl Tree {
    /// The approximate part of the rows that lies before `key`.
    pub(crate) fn position_of(&self, key: &[u8]) -> f64 {
        let (mut node, mut position, mut span) = (&self.root, 0.0, 1.0);
        loop {
            match node {
                Node::Branch(branch) => {
                    let slot = branch.slot(key);
                    span /= branch.children().len() as f64;
                    (node, position) = (&branch.children()[slot], position + span * slot as f64);
                }
                Node::Leaf(leaf) => {
                    let newest = leaf.newest();
                    let (Ok(slot) | Err(slot)) = newest.leaf.cells().search(key);
                    return position + span * slot as f64 / newest.leaf.len().max(1) as f64;
                }
            }
        }
    }

    /// The key at a position, unless the tree is empty. A newer clone may have added it.
    pub(crate) fn key_at(&self, mut position: f64) -> Option<Bytes> {
        let mut pick = |count: usize| {
            let slot = ((position * count as f64) as usize).min(count.checked_sub(1)?);
            position = position * count as f64 - slot as f64;
            Some(slot)
        };
        let mut node = &self.root;
        loop {
            match node {
                Node::Branch(branch) => node = &branch.children()[pick(branch.children().len())?],
                Node::Leaf(leaf) => {
                    let newest = leaf.newest();
                    let cells = newest.leaf.cells();
                    return Some(Bytes::join(cells.prefix(), cells.suffix(pick(cells.len())?)));
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn positions_within_a_small_range_find_its_keys_about_evenly() {
        let mut tree = Tree::default();
        for number in 0..100_000_u32 {
            tree.insert(&(number * 7_919 % 100_000).to_be_bytes(), Some(&[0; 100]));
        }
        let [start, end] = [49_000_u32, 51_000].map(|number| tree.position_of(&number.to_be_bytes()));
        let mut tenths = [0; 10];
        for step in 0..1_000 {
            let key = tree.key_at(start + (end - start) * (f64::from(step) + 0.5) / 1_000.0).unwrap();
            tenths[(u32::from_be_bytes((*key).try_into().unwrap()) as usize - 49_000) / 200] += 1;
        }
        assert!(tenths.iter().all(|count| (25..400).contains(count)), "{tenths:?}");
        assert!(Tree::default().key_at(0.5).is_none());
    }
}
