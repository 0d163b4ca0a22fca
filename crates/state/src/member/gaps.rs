//! The unused positions between the elements of a large list. They let a removal in the middle leave its neighbours where they are.
//!
//! An element's *dense* position is the one that it would have without gaps: the list's first position plus its index.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};

use super::{SIGN, position};

/// Consecutive positions without an element. The order of the fields is the format of the log and of rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ListGap {
    /// The first of them.
    pub start: i64,
    /// Their number.
    pub length: i64,
}

impl ListGap {
    /// The position after the gap.
    pub fn end(self) -> i64 {
        self.start.wrapping_add(self.length)
    }
}

/// The gaps of one list, in ascending order. Each has an element on both sides.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gaps(Vec<ListGap>);

impl Gaps {
    /// The gaps.
    pub fn all(&self) -> &[ListGap] {
        &self.0
    }

    /// The position of the element with this dense position.
    #[inline]
    pub fn spread(&self, dense: i64) -> i64 {
        self.0.iter().fold(dense, |at, gap| if gap.start <= at { at.wrapping_add(gap.length) } else { at })
    }

    /// The dense position of the element at this position.
    pub fn dense(&self, position: i64) -> i64 {
        self.0.iter().filter(|gap| gap.start < position).fold(position, |at, gap| at.wrapping_sub(gap.length))
    }

    /// The name that a member would have without gaps. Any bytes may precede the name.
    pub(crate) fn dense_name<'a>(&self, name: &'a [u8]) -> Cow<'a, [u8]> {
        self.rename(name, Self::dense)
    }

    /// The reverse of [`Gaps::dense_name`].
    pub(crate) fn spread_name<'a>(&self, name: &'a [u8]) -> Cow<'a, [u8]> {
        self.rename(name, Self::spread)
    }

    fn rename<'a>(&self, name: &'a [u8], convert: fn(&Self, i64) -> i64) -> Cow<'a, [u8]> {
        let Some((before, last)) = name.split_last_chunk().filter(|_| !self.0.is_empty()) else { return name.into() };
        [before, &position(convert(self, (u64::from_be_bytes(*last) ^ SIGN).cast_signed()))].concat().into()
    }

    /// Adds unused positions, and joins them with the gaps that they touch.
    pub fn add(&mut self, start: i64, length: i64) {
        self.0.insert(self.0.partition_point(|gap| gap.start < start), ListGap { start, length });
        self.0.dedup_by(|next, gap| {
            let touches = gap.end() == next.start;
            gap.length = gap.length.wrapping_add(if touches { next.length } else { 0 });
            touches
        });
    }

    /// Takes the gap with this index out.
    pub fn remove(&mut self, index: usize) -> ListGap {
        self.0.remove(index)
    }
}
