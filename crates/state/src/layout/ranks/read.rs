//! Finds ranks and members in a tree, and checks it.

use std::iter;

use storage::Bytes;

use super::{
    node::{Item, Node, ROOT, Root, Stage, Tail, broken},
    tails::partition,
};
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
        self.descend(rows, Gap::Rank(u64::MAX), |before, _| last = before.last().cloned().map(Item::into_owned))?;
        last.map(|item| self.member(rows, item.score, &item.name, item.tail)).transpose()
    }

    fn member(&self, rows: &impl ReadRows, score: Score, head: &[u8], tail: Tail) -> Result<Member<'static>, Fault> {
        Ok(Member { name: self.whole(rows, head, tail)?.into_owned().into(), value: score.value().to_vec().into() })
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
            while let Some((id, score, name_at, tail)) = ahead.items.pop() {
                if id == ROOT {
                    return self.member(&rows, score, ahead.names.drain(name_at..).as_slice(), tail).map(Some);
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
            let passed = self.passed(rows, &items, gap, rank)?.max(is_branch.into());
            rank += items[..passed].iter().map(|item| item.count).sum::<u64>();
            visit(&items[..passed - usize::from(is_branch)], &items[passed..]);
            if !is_branch {
                return Ok(rank);
            }
            let Item { id, count, .. } = items[passed - 1];
            drop(items);
            (row, rank) = (Some(self.load(rows, id)?), rank - count);
        }
    }

    /// How many of a node's items begin before a gap. `rank` members come before the node.
    fn passed(&self, rows: &impl ReadRows, items: &[Item<'_>], gap: Gap<'_>, mut rank: u64) -> Result<usize, Fault> {
        match gap {
            Gap::Rank(wanted) => {
                let starts = items.iter().map(|item| {
                    rank += item.count;
                    rank - item.count
                });
                Ok(starts.take_while(|start| *start < wanted).count())
            }
            Gap::Before(score, name) => partition(items, |item| Ok(self.compare(rows, item, (score, name))?.is_lt())),
            Gap::After(score, Some(name)) => {
                partition(items, |item| Ok(self.compare(rows, item, (score, name))?.is_le()))
            }
            Gap::After(score, None) => Ok(items.partition_point(|item| item.score <= score)),
        }
    }

    /// Checks the order and the counts of all nodes, and each member's score. Returns the numbers of rows and members.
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
        let names = node.items.iter().map(|item| self.whole(rows, &item.name, item.tail));
        let names = names.collect::<Result<Vec<_>, Fault>>()?;
        for (at, (item, name)) in node.items.iter().zip(&names).enumerate() {
            let key = if node.is_branch && at == 0 { start } else { (item.score, &**name) };
            let next = node.items.get(at + 1).map(|next| (next.score, &*names[at + 1])).or(end);
            nodes += item.tail.ids().count();
            let is_right = if node.is_branch {
                let (below, count) = self.check_node(rows, &self.load(rows, item.id)?, key, next)?;
                nodes += below;
                count == item.count && count > 0
            } else if self.set.kind == crate::member::Kind::Hash {
                rows.get(&self.set.deadline_key(name))?.is_some_and(|at_ms| *at_ms == item.score.value())
            } else {
                rows.get(&self.set.key(name))?.is_some_and(|score| *score == item.score.value())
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
    /// The id and the score of each, where a member's name begins in `names`, and its tail.
    items: Vec<(u64, Score, usize, Tail)>,
    names: Vec<u8>,
}

impl Ahead {
    fn push(&mut self, items: &[Item<'_>]) {
        for at in 0..items.len() {
            let item = &items[if self.is_reverse { at } else { items.len() - 1 - at }];
            self.items.push((item.id, item.score, self.names.len(), item.tail));
            if item.id == ROOT {
                self.names.extend_from_slice(&item.name);
            }
        }
    }
}
