//! The deadlines of a hash's fields. A hash that has none has nothing of this.
//!
//! 1. The hash gets rows with its first deadline. Each deadline has a row of its own, so a value never looks like one.
//! 2. The deadlines are also the scores of a [tree](super::ranks). One descent counts the fields that are due, or finds the first.
//! 3. The head has a [summary](Deadlines). The deadline index lists the key under its first deadline, and the key ends with its last field.
//! 4. Readers skip the fields that are due. Their removal frees the quota, but changes nothing that a reader sees, and so keeps the
//!    key's revision (`apply/expire.rs`).

use serde::{Deserialize, Serialize};

use super::{
    members::{Collection, DEADLINES, MemberRows, PREFIX_BYTES, ReadRows},
    ranks::{Reorder, Tree},
};
use crate::{
    member::{Gap, Member, Score},
    outcome::Fault,
};

/// The summary of a hash's deadlines, in the state's time. The order of the fields is the format of its head.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Deadlines {
    /// The number of fields that have one.
    pub(crate) count: u64,
    /// The earliest. Until it is [settled](Deadlines::settle), it may be too early.
    pub(crate) first_ms: u64,
    /// The latest, or the time of the last edit if that is later. So no key expires between two writes of one log entry.
    pub(crate) last_ms: u64,
}

impl Deadlines {
    /// Gives a field a deadline, or none. The caller must pass `reorders` on to the tree.
    pub(super) fn change(
        &mut self,
        (rows, reorders): (&mut impl MemberRows, &mut Vec<Reorder>),
        hash: Collection,
        name: &[u8],
        new: Option<u64>,
    ) -> Result<(), Fault> {
        let old = if self.count == 0 { None } else { deadline(rows, hash, name)? };
        if old == new {
            return Ok(());
        }
        let [before, after] = [old, new].map(|at_ms| at_ms.map(u64::to_be_bytes));
        rows.change(&hash.deadline_key(name), before.as_ref().map(|it| &it[..]), after.as_ref().map(|it| &it[..]));
        for (at_ms, is_present) in [(old, false), (new, true)] {
            reorders.extend(at_ms.map(|at_ms| Reorder { score: Score(at_ms), name: name.to_vec(), is_present }));
        }
        if let Some(at_ms) = new.filter(|at_ms| self.count == 0 || *at_ms < self.first_ms) {
            self.first_ms = at_ms;
        }
        self.count = self.count + u64::from(new.is_some()) - u64::from(old.is_some());
        Ok(())
    }

    /// Reads the first and the last deadline from the tree, after an edit at `now_ms`.
    pub(crate) fn settle(&mut self, rows: &impl ReadRows, hash: Collection, now_ms: u64) -> Result<(), Fault> {
        let end = |is_last| in_order(rows, hash, is_last)?.next().ok_or(Fault::Unbalanced { scope: hash.scope })?;
        (self.first_ms, self.last_ms) = (end(false)?.score().0, end(true)?.score().0.max(now_ms));
        Ok(())
    }
}

/// The deadline of one field.
pub(crate) fn deadline(rows: &impl ReadRows, hash: Collection, name: &[u8]) -> Result<Option<u64>, Fault> {
    Ok(rows.get(&hash.deadline_key(name))?.map(|row| Score::of_value(&row).0))
}

/// The fields that have a deadline, with that as their score.
pub(crate) fn in_order(
    rows: &impl ReadRows,
    hash: Collection,
    is_reverse: bool,
) -> Result<impl Iterator<Item = Result<Member<'static>, Fault>>, Fault> {
    let start = if is_reverse { Gap::After(Score(u64::MAX), None) } else { Gap::Rank(0) };
    Ok(Tree::open(rows, hash)?.map(|tree| tree.members(rows, start, is_reverse)).transpose()?.into_iter().flatten())
}

/// The field whose deadline a row of a hash holds, if it is such a row.
pub(crate) fn name_in(row_key: &[u8]) -> Option<&[u8]> {
    row_key.get(PREFIX_BYTES..)?.strip_prefix(&DEADLINES)?.get(size_of::<u64>()..)
}
