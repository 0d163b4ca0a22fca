//! Removes an element from the middle of a large list, and leaves a [gap](Gaps) in its place.
//!
//! The head holds the gaps, so there may be only a few. If there is one too many, the shortest run of elements between two gaps or ends
//! moves over its neighbouring gap. A removal thus moves at most a small part of the list, and mostly nothing.

use std::{mem, sync::Arc};

use state::collection::{Gaps, position};

use crate::{collection::Collection, error::Done};

const GAPS_MAX: usize = 32;
/// Moving so few elements is not worth a gap.
const MOVED_MIN: u64 = 64;

impl Collection<'_> {
    /// Whether it is cheaper to [cut](Collection::cut) `count` elements, even at worst, than to move so many.
    pub(super) fn gaps_are_cheaper(&self, count: u64, moved: u64) -> bool {
        let closed = (self.members.gaps().all().len() as u64 + count).saturating_sub(GAPS_MAX as u64);
        !self.members.is_inline() && moved > MOVED_MIN + 2 * closed * (self.len() / GAPS_MAX as u64)
    }

    /// Removes the element at an index.
    pub(super) fn cut(&mut self, index: u64) -> Done {
        let (at, mut gaps) = (self.position_of(index), self.members.gaps().clone());
        self.remove(&position(at))?;
        gaps.add(at, 1);
        self.set_gaps(gaps);
        self.drop_outer_gap();
        if self.members.gaps().all().len() > GAPS_MAX { self.move_shortest_run() } else { Ok(()) }
    }

    /// Drops a gap that no longer has an element on both sides.
    #[inline]
    pub(super) fn drop_outer_gap(&mut self) {
        let (gaps, first) = (self.members.gaps(), self.members.first());
        let (Some(&left), Some(&right)) = (gaps.all().first(), gaps.all().last()) else { return };
        let index = match () {
            () if left.start == first => 0,
            () if gaps.dense(right.start) == first.wrapping_add_unsigned(self.len()) => gaps.all().len() - 1,
            () => return,
        };
        let mut gaps = gaps.clone();
        if gaps.remove(index).start == first {
            self.shift_first(left.length);
        }
        self.set_gaps(gaps);
    }

    fn move_shortest_run(&mut self) -> Done {
        let (old, mut gaps, first) = (self.copy(), self.members.gaps().clone(), self.members.first());
        let ends = gaps.all().iter().map(|gap| gaps.dense(gap.start).abs_diff(first)).chain([self.len()]);
        let runs = ends.scan(0, |start, end| Some(mem::replace(start, end)..end));
        let Some((number, run)) = runs.enumerate().min_by_key(|(_, run)| run.end - run.start) else { return Ok(()) };
        self.work.expect_changes(2 * (run.end - run.start))?;
        run.clone().try_for_each(|index| self.remove(&position(old.position_of(index))).map(drop))?;
        // The first run moves to the right, and any other to the left.
        let gap = gaps.remove(number.saturating_sub(1));
        if number == 0 {
            self.shift_first(gap.length);
        } else if run.end < old.len() {
            gaps.add(gap.start.wrapping_add_unsigned(run.end - run.start), gap.length);
        }
        self.set_gaps(gaps);
        run.clone().zip(old.elements(run)).try_for_each(|(index, member)| self.set_element(index, &member?.value))
    }

    fn set_gaps(&mut self, gaps: Gaps) {
        Arc::make_mut(&mut self.members).set_gaps(&mut self.edit, gaps);
    }
}
