//! Changes a tree. A node that has grown too large is halved, and one that has become small joins its neighbour.

use std::cmp::Ordering;

use super::{
    Reorder,
    node::{self, Item, Node, ROOT, Root, Stage},
    read::Tree,
    tails::partition,
};
use crate::{layout::members::MemberRows, member::Score, outcome::Fault};

/// The most items of a node. Each change rewrites one node of each level, so small nodes are faster.
const ITEMS_MAX: usize = 40;
/// The most bytes of a node's names without their tails, unless it is a leaf of one member or a branch of three children.
const NAME_BYTES_MAX: usize = 1_024;

/// Makes sorted and distinct changes, and gives the tree this stage. A tree without members has no row.
pub(super) fn update(rows: &mut impl MemberRows, tree: &Tree, changes: &[Reorder], stage: Stage) -> Result<(), Fault> {
    let mut editor = Editor { rows, tree, last_id: tree.root.last_id };
    let Node { mut is_branch, mut items } = editor.change(Node::decode(tree.top())?, changes)?;
    while is_too_large(is_branch, &items) {
        (items, is_branch) = (editor.store(is_branch, &items, None)?, true);
    }
    while is_branch && let [Item { id, .. }] = items[..] {
        let row = tree.load(editor.rows, id)?;
        let only = Node::decode(&row)?;
        (is_branch, items) = (only.is_branch, only.items.into_iter().map(Item::into_owned).collect());
        editor.write(id, Some(&row), None);
    }
    let root = postcard::to_stdvec(&Root { last_id: editor.last_id, stage }).expect("numbers always serialize");
    let new = (!items.is_empty()).then(|| node::encode(is_branch, &items, root));
    editor.write(ROOT, tree.row.as_deref(), new.as_deref());
    Ok(())
}

struct Editor<'a, R> {
    rows: &'a mut R,
    tree: &'a Tree,
    last_id: u64,
}

impl<R: MemberRows> Editor<'_, R> {
    /// Makes the changes in and below a node, which the caller stores.
    fn change<'n>(&mut self, mut node: Node<'n>, mut changes: &'n [Reorder]) -> Result<Node<'n>, Fault> {
        if !node.is_branch {
            changes.iter().try_for_each(|change| self.change_leaf(&mut node.items, change))?;
            return Ok(node);
        }
        let (children, mut small) = (&mut node.items, Vec::new());
        while let Some(first) = changes.first() {
            let at = partition(&children[1..], |child| Ok(self.compare(child, first)?.is_le()))?;
            let (own, later) = match children.get(at + 1) {
                Some(next) => changes.split_at(partition(changes, |change| Ok(self.compare(next, change)?.is_gt()))?),
                None => (changes, &[][..]),
            };
            let (id, row) = (children[at].id, self.tree.load(self.rows, children[at].id)?);
            let before = Node::decode(&row)?;
            let (items_before, after) = (before.items.len(), self.change(before, own)?);
            small.extend((after.items.len() < items_before && is_small(&after.items)).then_some(id));
            let parts = self.store(after.is_branch, &after.items, Some((id, &row)))?;
            self.replace(children, at, parts)?;
            changes = later;
        }
        for id in small {
            if let Some(at) = children.iter().position(|child| child.id == id).filter(|_| children.len() > 1) {
                self.join(children, at.saturating_sub(1))?;
            }
        }
        Ok(node)
    }

    fn compare(&self, item: &Item<'_>, change: &Reorder) -> Result<Ordering, Fault> {
        self.tree.compare(self.rows, item, change.key())
    }

    fn change_leaf<'n>(&mut self, members: &mut Vec<Item<'n>>, change: &'n Reorder) -> Result<(), Fault> {
        let at = partition(members, |member| Ok(self.compare(member, change)?.is_lt()))?;
        let exists = at < members.len() && self.compare(&members[at], change)?.is_eq();
        match (exists, change.is_present) {
            (false, true) => members.insert(at, self.tree.item(self.rows, &mut self.last_id, change.key())),
            (true, false) => self.tree.remove_tail(self.rows, members.remove(at).tail)?,
            (true, true) | (false, false) => {}
        }
        Ok(())
    }

    /// Replaces a child by the nodes that have its items now.
    fn replace<'n>(&mut self, children: &mut Vec<Item<'n>>, at: usize, mut parts: Vec<Item<'n>>) -> Result<(), Fault> {
        match parts.first_mut() {
            Some(first) => first.place_at(children[at].clone()),
            // The next child begins where the first one did.
            None if at == 0 && children.len() > 1 => {
                self.tree.remove_tail(self.rows, children[1].tail)?;
                children[1].place_at(Item::member(Score(0), &[]));
            }
            None => self.tree.remove_tail(self.rows, children[at].tail)?,
        }
        children.splice(at..=at, parts);
        Ok(())
    }

    /// Moves the items of the next child into the one at `at`, which may then be halved.
    fn join(&mut self, children: &mut Vec<Item<'_>>, at: usize) -> Result<(), Fault> {
        let (id, next) = (children[at].id, children.remove(at + 1));
        let (row, next_row) = (self.tree.load(self.rows, id)?, self.tree.load(self.rows, next.id)?);
        let (mut node, mut moved) = (Node::decode(&row)?, Node::decode(&next_row)?.items);
        self.write(next.id, Some(&next_row), None);
        match moved.first_mut().filter(|_| node.is_branch) {
            Some(first) => first.place_at(next),
            None => self.tree.remove_tail(self.rows, next.tail)?,
        }
        node.items.append(&mut moved);
        let parts = self.store(node.is_branch, &node.items, Some((id, &row)))?;
        self.replace(children, at, parts)
    }

    /// Stores items in as many nodes as they need, and returns those as children. The first replaces the `old` node.
    fn store(
        &mut self,
        is_branch: bool,
        items: &[Item<'_>],
        old: Option<(u64, &[u8])>,
    ) -> Result<Vec<Item<'static>>, Fault> {
        if is_too_large(is_branch, items) {
            let (left, right) = items.split_at(items.len() / 2);
            let (mut children, mut rest) = (self.store(is_branch, left, old)?, self.store(is_branch, right, None)?);
            let start = if is_branch { right[0].clone() } else { self.separator(&left[left.len() - 1], &right[0])? };
            rest[0].place_at(start.into_owned());
            children.append(&mut rest);
            return Ok(children);
        }
        self.last_id += u64::from(old.is_none());
        let (id, new) = (old.map_or(self.last_id, |(id, _)| id), node::encode(is_branch, items, Vec::new()));
        self.write(id, old.map(|(_, row)| row), (!items.is_empty()).then_some(&new));
        let child = Item { id, count: items.iter().map(|item| item.count).sum(), ..Item::member(Score(0), &[]) };
        Ok(if items.is_empty() { Vec::new() } else { vec![child] })
    }

    /// The item with the score of `right` and the shortest name that sorts after `left` and not after `right`.
    fn separator(&mut self, left: &Item<'_>, right: &Item<'_>) -> Result<Item<'static>, Fault> {
        if left.score != right.score {
            return Ok(Item::member(right.score, &[]));
        }
        let before = self.tree.whole(self.rows, &left.name, left.tail)?;
        let name = self.tree.whole(self.rows, &right.name, right.tail)?;
        let common = before.iter().zip(&*name).take_while(|(one, other)| one == other).count();
        let key = (right.score, &name[..name.len().min(common + 1)]);
        Ok(self.tree.item(self.rows, &mut self.last_id, key).into_owned())
    }

    fn write(&mut self, id: u64, old: Option<&[u8]>, new: Option<&[u8]>) {
        if old != new {
            self.rows.change(&self.tree.set.node_key(id), old, new);
        }
    }
}

fn is_too_large(is_branch: bool, items: &[Item<'_>]) -> bool {
    items.len() > ITEMS_MAX || (items.len() > if is_branch { 3 } else { 1 } && name_bytes(items) > NAME_BYTES_MAX)
}

fn is_small(items: &[Item<'_>]) -> bool {
    items.len() < ITEMS_MAX / 4 && name_bytes(items) < NAME_BYTES_MAX / 4
}

fn name_bytes(items: &[Item<'_>]) -> usize {
    items.iter().map(|item| item.name.len()).sum()
}
