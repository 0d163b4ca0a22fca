//! Finds ranks and members in a tree, and checks it.

use std::iter;

use storage::Bytes;

use super::node::{Item, Node, ROOT, Root, Stage, broken};
use crate::{
    layout::members::{Collection, ReadRows},
    member::{Gap, Member, Score},
    outcome::Fault,
};

/// The tree of one sorted set, as its root shows it.
pub(crate) struct Tree {
    pub(super) set: Collection,
    pub(super) root: Root,
    /// The root's row, unless the tree is empty, and where the node begins in it.
    pub(super) row: Option<Bytes>,
    node_at: usize,
}

impl Gap<'_> {
    /// Whether the gap follows the beginning of an item, before which there are `rank` members.
    fn follows(self, item: &Item<'_>, rank: u64) -> bool {
        match self {
            Self::Rank(wanted) => rank < wanted,
            Self::Before(score, name) => item.key() < (score, name),
            Self::After(score, name) => item.key() <= (score, name.unwrap_or(&item.name)),
        }
    }
}

impl Tree {
    pub(crate) fn open(rows: &impl ReadRows, set: Collection) -> Result<Option<Self>, Fault> {
        let Some(row) = rows.get(&set.node_key(ROOT))? else { return Ok(None) };
        let (root, node) = postcard::take_from_bytes(&row).map_err(|_| broken("its root is cut off"))?;
        Ok(Some(Self { set, root, node_at: row.len() - node.len(), row: Some(row) }))
    }

    pub(super) fn empty(set: Collection, stage: Stage) -> Self {
        Self { set, root: Root { last_id: ROOT, stage }, row: None, node_at: 0 }
    }

    pub(super) fn stage(&self) -> &Stage {
        &self.root.stage
    }

    /// Whether the tree has all members.
    pub(crate) fn is_complete(&self) -> bool {
        self.root.stage != Stage::Building
    }

    pub(super) fn top(&self) -> &[u8] {
        &self.row.as_deref().unwrap_or_default()[self.node_at..]
    }

    pub(super) fn load(&self, rows: &impl ReadRows, id: u64) -> Result<Bytes, Fault> {
        rows.get(&self.set.node_key(id))?.ok_or_else(|| broken("a node is missing"))
    }

    /// The number of members before a gap.
    pub(crate) fn rank(&self, rows: &impl ReadRows, gap: Gap<'_>) -> Result<u64, Fault> {
        self.descend(rows, gap, |_, _| ())
    }

    pub(super) fn last(&self, rows: &impl ReadRows) -> Result<Option<Member<'static>>, Fault> {
        let mut last = None;
        self.descend(rows, Gap::Rank(u64::MAX), |before, _| last = before.last().cloned().map(member))?;
        Ok(last)
    }

    /// The members after a gap, or those before it in reverse.
    pub(crate) fn members<R: ReadRows>(
        self,
        rows: R,
        gap: Gap<'_>,
        is_reverse: bool,
    ) -> Result<impl Iterator<Item = Result<Member<'static>, Fault>> + use<R>, Fault> {
        let mut ahead = Ahead { is_reverse, items: Vec::new(), names: Vec::new() };
        self.descend(&rows, gap, |before, after| ahead.push(if is_reverse { before } else { after }))?;
        let mut next = move || {
            while let Some((id, score, name_at)) = ahead.items.pop() {
                if id == ROOT {
                    let name = ahead.names.drain(name_at..).as_slice().to_vec().into();
                    return Ok(Some(Member { name, value: score.value().to_vec().into() }));
                }
                ahead.push(&Node::decode(&self.load(&rows, id)?)?.items);
            }
            Ok(None)
        };
        Ok(iter::from_fn(move || next().transpose()))
    }

    /// Shows `visit` the items before and after the way to a gap, in each node from the root down. Returns the gap's rank.
    fn descend(
        &self,
        rows: &impl ReadRows,
        gap: Gap<'_>,
        mut visit: impl FnMut(&[Item<'_>], &[Item<'_>]),
    ) -> Result<u64, Fault> {
        let (mut row, mut rank) = (None::<Bytes>, 0);
        loop {
            let Node { is_branch, items } = Node::decode(row.as_deref().unwrap_or(self.top()))?;
            let mut passed = 0;
            while items.get(passed).is_some_and(|item| (is_branch && passed == 0) || gap.follows(item, rank)) {
                (rank, passed) = (rank + items[passed].count, passed + 1);
            }
            visit(&items[..passed - usize::from(is_branch)], &items[passed..]);
            if !is_branch {
                return Ok(rank);
            }
            let Item { id, count, .. } = items[passed - 1];
            drop(items);
            (row, rank) = (Some(self.load(rows, id)?), rank - count);
        }
    }

    /// Checks the order and the counts of all nodes, and each member's score. Returns the numbers of nodes and members.
    pub(crate) fn check(&self, rows: &impl ReadRows) -> Result<(usize, u64), Fault> {
        self.check_node(rows, self.top(), (Score(0), &[]), None)
    }

    fn check_node(
        &self,
        rows: &impl ReadRows,
        bytes: &[u8],
        start: (Score, &[u8]),
        end: Option<(Score, &[u8])>,
    ) -> Result<(usize, u64), Fault> {
        let (node, mut nodes) = (Node::decode(bytes)?, 1);
        for (at, item) in node.items.iter().enumerate() {
            let key = if node.is_branch && at == 0 { start } else { item.key() };
            let next = node.items.get(at + 1).map(Item::key).or(end);
            let is_right = if node.is_branch {
                let (below, count) = self.check_node(rows, &self.load(rows, item.id)?, key, next)?;
                nodes += below;
                count == item.count && count > 0
            } else {
                rows.get(&self.set.key(&item.name))?.is_some_and(|score| *score == item.score.value())
            };
            if !is_right || key < start || next.is_some_and(|next| next <= key) {
                return Err(broken("it differs from the members"));
            }
        }
        Ok((nodes, node.count()))
    }
}

/// The children and members that a scan has yet to visit, the next one last.
struct Ahead {
    is_reverse: bool,
    /// The id and the score of each, and where a member's name begins in `names`.
    items: Vec<(u64, Score, usize)>,
    names: Vec<u8>,
}

impl Ahead {
    fn push(&mut self, items: &[Item<'_>]) {
        for at in 0..items.len() {
            let item = &items[if self.is_reverse { at } else { items.len() - 1 - at }];
            self.items.push((item.id, item.score, self.names.len()));
            if item.id == ROOT {
                self.names.extend_from_slice(&item.name);
            }
        }
    }
}

fn member(item: Item<'_>) -> Member<'static> {
    Member { name: item.name.into_owned().into(), value: item.score.value().to_vec().into() }
}
