//! The operations of lists. Elements have consecutive positions apart from a few [gaps](super::gaps), so any index is found at once.
//! An insertion in the middle moves the elements on its shorter side, and so does a removal that leaves no gap.

use std::{ops::Range, sync::Arc};

use state::collection::{Member, MemberValue, Order, position};

use crate::{
    collection::{Collection, Walk, index_range},
    error::{Abort, Done},
    portion::{Portion, Trimmed},
};

/// One end of a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    Left,
    Right,
}

impl End {
    pub(crate) fn push_event(self) -> &'static str {
        if self == Self::Left { "lpush" } else { "rpush" }
    }

    pub(crate) fn pop_event(self) -> &'static str {
        if self == Self::Left { "lpop" } else { "rpop" }
    }
}

impl Collection<'_> {
    pub(super) fn position_of(&self, index: u64) -> i64 {
        self.members.gaps().spread(self.members.first().wrapping_add_unsigned(index))
    }

    pub(super) fn shift_first(&mut self, by: i64) {
        let first = self.members.first().wrapping_add(by);
        Arc::make_mut(&mut self.members).set_first(&mut self.edit, first);
    }

    /// The element at an index from the left.
    pub(crate) fn element(&self, index: u64) -> Result<Option<MemberValue<'_>>, Abort> {
        if index >= self.len() {
            return Ok(None);
        }
        self.get(&position(self.position_of(index)))
    }

    /// Replaces the element at an index that exists.
    pub(crate) fn set_element(&mut self, index: u64, element: &[u8]) -> Done {
        self.set(&position(self.position_of(index)), element).map(drop)
    }

    /// The elements at these indexes, from left to right.
    pub(crate) fn elements(&self, indexes: Range<u64>) -> Walk<'_> {
        let count = usize::try_from(indexes.end - indexes.start).unwrap_or(usize::MAX);
        Box::new(self.scan(Order::Position(self.position_of(indexes.start))).take(count))
    }

    /// The indexes of the elements that equal `wanted`, among the first `examined_max` from one end.
    pub(crate) fn find<'s>(
        &'s self,
        wanted: &'s [u8],
        from: End,
        examined_max: u64,
    ) -> Box<dyn Iterator<Item = Result<u64, Abort>> + 's> {
        let count = self.len().min(examined_max);
        let keep = |index, is_equal: Result<bool, Abort>| is_equal.map(|it| it.then_some(index)).transpose();
        match from {
            End::Left => {
                let is_equal = move |member: Member<'_>| *member.value == *wanted;
                Box::new((0..).zip(self.elements(0..count)).filter_map(move |(at, it)| keep(at, it.map(is_equal))))
            }
            End::Right => {
                let is_equal = move |at| Ok(self.element(at)?.as_deref() == Some(wanted));
                Box::new((self.len() - count..self.len()).rev().filter_map(move |at| keep(at, is_equal(at))))
            }
        }
    }

    pub(crate) fn push(&mut self, end: End, element: &[u8]) -> Done {
        if end == End::Left {
            self.shift_first(-1);
        }
        self.set_element(if end == End::Left { 0 } else { self.len() }, element)
    }

    pub(crate) fn pop(&mut self, end: End) -> Result<Option<Vec<u8>>, Abort> {
        let element = self.element(if end == End::Left { 0 } else { self.len().saturating_sub(1) })?.map(Vec::from);
        self.discard(end, element.is_some().into())?;
        Ok(element)
    }

    /// Removes `count` elements at one end.
    fn discard(&mut self, end: End, count: u64) -> Done {
        for _ in 0..count {
            self.remove(&position(self.position_of(if end == End::Left { 0 } else { self.len() - 1 })))?;
            if end == End::Left {
                self.shift_first(1);
            }
            self.drop_outer_gap();
        }
        Ok(())
    }

    /// Keeps only the elements at these indexes. It removes the others or writes a new list, whichever changes fewer.
    pub(crate) fn trim(&mut self, kept: Range<u64>) -> Done {
        let (length, kept_count) = (self.len(), kept.end - kept.start);
        self.work.expect_changes(kept_count.min(length - kept_count))?;
        if kept_count >= length - kept_count {
            self.discard(End::Right, length - kept.end)?;
            return self.discard(End::Left, kept.start);
        }
        let old = self.copy();
        self.clear();
        old.elements(kept).try_for_each(|member| self.push(End::Right, &member?.value))
    }

    /// Removes a portion of the elements outside two indexes, which count as before the first portion.
    pub(crate) fn trim_portion(&mut self, indexes: [i64; 2], portion: &mut Portion) -> Done {
        let Trimmed { all, right } = portion.trimmed;
        let kept = index_range(indexes[0], indexes[1], self.len() + all);
        let due = [
            (End::Left, kept.start.saturating_sub(all - right)),
            (End::Right, (self.len() + all - kept.end).saturating_sub(right)),
        ];
        for (end, due) in due {
            let count = (0..due.min(self.len())).take_while(|_| portion.take(size_of::<i64>())).count() as u64;
            portion.trimmed.right += if end == End::Right { count } else { 0 };
            self.discard(end, count)?;
        }
        Ok(())
    }

    /// Inserts an element, which then has this index.
    pub(crate) fn insert(&mut self, index: u64, element: &[u8]) -> Done {
        let (old, length) = (self.copy(), self.len());
        self.work.expect_changes(index.min(length - index) + 1)?;
        // Once the first position has moved, the elements on the left keep their indexes.
        let (moved, offset) = if index < length - index { (0..index, 0) } else { (index..length, 1) };
        if offset == 0 {
            self.shift_first(-1);
        }
        for (at, member) in (moved.start + offset..).zip(old.elements(moved)) {
            self.set_element(at, &member?.value)?;
        }
        self.set_element(index, element)
    }

    /// Removes the elements at these ascending indexes.
    pub(crate) fn remove_at(&mut self, indexes: &[u64]) -> Done {
        let (Some(&first), Some(&last)) = (indexes.first(), indexes.last()) else { return Ok(()) };
        let (old, length, count) = (self.copy(), self.len(), indexes.len() as u64);
        let (end, moved, mut to) = if last + 1 < length - first {
            (End::Left, 0..last + 1, count)
        } else {
            (End::Right, first..length, first)
        };
        if self.gaps_are_cheaper(count, moved.end - moved.start) {
            drop(old);
            return indexes.iter().rev().try_for_each(|index| self.cut(*index));
        }
        self.work.expect_changes(moved.end - moved.start)?;
        for (at, member) in (moved.start..).zip(old.elements(moved)) {
            let member = member?;
            if indexes.binary_search(&at).is_err() {
                self.set_element(to, &member.value)?;
                to += 1;
            }
        }
        self.discard(end, count)
    }
}
