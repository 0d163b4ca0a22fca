//! The order of a large sorted set: a B+tree whose nodes are rows, and whose branches count the members below each child.
//!
//! 1. A leaf packs some dozens of members ([`node`]). So the order takes a fraction of a row for each member, and can be read in
//!    both directions. Long names have rows of their own ([`tails`]).
//! 2. One descent finds the rank of a member, or the member at a rank ([`read`]).
//! 3. An edit collects its [`Reorder`]s, and makes them all in one descent ([`update`]).
//! 4. Below feature level 7 a sorted set has two *order rows* for each member instead. It gets its tree in bounded steps
//!    ([`upgrade`]).
//!
//! The shape of the tree is part of the state's hash. Changing any rule or constant here requires a new feature level.

use self::{node::Stage, update::update};
pub(crate) use self::{read::Tree, upgrade::upgrade_step};
use super::members::{Collection, MemberRows};
use crate::{
    member::{Kind, Score},
    outcome::Fault,
};

mod node;
mod read;
mod tails;
mod update;
mod upgrade;

/// A member that enters the order or leaves it. Either is a no-op if it has happened already.
pub(crate) struct Reorder {
    pub(crate) score: Score,
    pub(crate) name: Vec<u8>,
    pub(crate) is_present: bool,
}

impl Reorder {
    fn key(&self) -> (Score, &[u8]) {
        (self.score, &self.name)
    }
}

/// Makes changes of a sorted set's order, of which the last for each member counts. If the set has no tree, `plants` says
/// whether it gets one. That requires a set without order rows. The [deadlines](super::fields) of a hash always get one.
pub(crate) fn reorder(
    rows: &mut impl MemberRows,
    set: Collection,
    mut changes: Vec<Reorder>,
    plants: bool,
) -> Result<(), Fault> {
    changes.reverse();
    changes.sort_by(|one, other| one.key().cmp(&other.key()));
    changes.dedup_by(|one, other| one.key() == other.key());
    let plants = plants || set.kind == Kind::Hash;
    let Some(tree) = Tree::open(rows, set)?.or_else(|| plants.then(|| Tree::empty(set, Stage::Ready))) else {
        return change_order_rows(rows, set, changes.iter());
    };
    match tree.stage() {
        Stage::Building => {
            change_order_rows(rows, set, changes.iter())?;
            let last = tree.last(rows)?;
            changes.retain(|change| last.as_ref().is_some_and(|last| change.key() <= (last.score(), &last.name)));
        }
        Stage::Sweeping(_) => change_order_rows(rows, set, changes.iter().filter(|change| !change.is_present))?,
        Stage::Ready => {}
    }
    update(rows, &tree, &changes, tree.stage().clone())
}

fn change_order_rows<'a>(
    rows: &mut impl MemberRows,
    set: Collection,
    changes: impl Iterator<Item = &'a Reorder>,
) -> Result<(), Fault> {
    for change in changes {
        for key in set.order_keys(&change.name, &change.score.value()) {
            let old = rows.get(&key)?;
            if old.is_some() != change.is_present {
                rows.change(&key, old.as_deref(), change.is_present.then_some(&[]));
            }
        }
    }
    Ok(())
}
