//! Gives a sorted set with order rows its tree, and then removes those rows. The set can be read and changed between the steps.

use storage::KeyRange;

use super::{Reorder, node::Stage, read::Tree, update::update};
use crate::{
    layout::{
        Deletion,
        members::{Collection, MemberRows, PREFIX_BYTES},
    },
    member::{Order, Score},
    outcome::Fault,
};

/// Makes one step. `page` reads the first keys of a range, at least one if it has any. Returns whether no step is left.
pub(crate) fn upgrade_step<R: MemberRows>(
    rows: &mut R,
    set: Collection,
    page: impl FnOnce(&R, KeyRange) -> Result<Vec<storage::Bytes>, Fault>,
) -> Result<bool, Fault> {
    let tree = Tree::open(rows, set)?.unwrap_or_else(|| Tree::empty(set, Stage::Building));
    let (mut changes, mut stage) = (Vec::new(), Stage::Ready);
    match tree.stage() {
        Stage::Building => {
            let next = tree.last(rows)?.map(|last| (last.score(), [&last.name, &[0][..]].concat()));
            let (score, name) = next.unwrap_or((Score(0), Vec::new()));
            for key in page(rows, set.range(Order::Ascending(score, &name)))? {
                let member = set.member(&key, &[])?;
                changes.push(Reorder { score: member.score(), name: member.name.into_owned(), is_present: true });
            }
            if !changes.is_empty() {
                stage = Stage::Building;
            } else if tree.row.is_some() {
                stage = Stage::Sweeping(Vec::new());
            }
        }
        Stage::Sweeping(cursor) => {
            let keys = page(rows, set.order_rows_from(cursor))?;
            keys.iter().for_each(|key| rows.change(key, Some(&[]), None));
            if let Some(last) = keys.last() {
                stage =
                    Stage::Sweeping(last[PREFIX_BYTES..].iter().take(Deletion::CURSOR_BYTES_MAX).copied().collect());
            }
        }
        Stage::Ready => {}
    }
    let is_done = stage == Stage::Ready;
    update(rows, &tree, &changes, stage).map(|()| is_done)
}
