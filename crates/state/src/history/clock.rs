//! Converts between the group's time and the time of day.

use serde::{Deserialize, Serialize};

/// The most marks. The oldest go first.
const MARKS_MAX: usize = 256;
/// A wall clock that was off by more than this, and has returned to within [`RETURN_MS`], was wrong meanwhile.
const EXCURSION_MS: u64 = 60_000;
const RETURN_MS: u64 = 10_000;

/// The leaders' wall clocks, as marks in the order of the log. Its time of day never runs backwards: after a step back, it stands
/// still until the wall clock has caught up.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Clock {
    /// The wall clock minus the group's time, until the first mark.
    first_offset_ms: i64,
    /// The group's time from which each later offset holds.
    marks: Vec<(u64, i64)>,
}

impl Clock {
    /// A clock that is `offset_ms` ahead of the group's time.
    pub fn new(offset_ms: i64) -> Self {
        Self { first_offset_ms: offset_ms, marks: Vec::new() }
    }

    /// The offset of the newest mark.
    pub fn offset_ms(&self) -> i64 {
        self.marks.last().map_or(self.first_offset_ms, |(_, offset_ms)| *offset_ms)
    }

    /// The time of day at a time of the group.
    pub fn unix_ms(&self, time_ms: u64) -> u64 {
        let begun = self.eras().take_while(|(from_ms, ..)| *from_ms <= time_ms);
        begun.map(|(_, end_ms, offset_ms)| time_ms.min(end_ms).saturating_add_signed(offset_ms)).max().unwrap_or(0)
    }

    /// The last time of the group whose time of day is not after `unix_ms`.
    pub fn time_ms(&self, unix_ms: u64) -> u64 {
        let within = |(from_ms, end_ms, offset_ms): (u64, u64, i64)| {
            let time_ms = unix_ms.saturating_add_signed(offset_ms.saturating_neg());
            (time_ms < end_ms).then_some(time_ms.max(from_ms.saturating_sub(1)))
        };
        self.eras().find_map(within).unwrap_or(u64::MAX)
    }

    /// Adds a mark. One that undoes a large step also drops the marks since that step, or a clock that was a year ahead
    /// for a moment would stop this one for a year.
    pub(crate) fn mark(&mut self, time_ms: u64, offset_ms: i64) {
        let near = self.marks.iter().rposition(|(_, earlier)| earlier.abs_diff(offset_ms) <= EXCURSION_MS);
        let returns_to = near.map_or(self.first_offset_ms, |at| self.marks[at].1);
        if returns_to.abs_diff(offset_ms) <= RETURN_MS {
            self.marks.truncate(near.map_or(0, |at| at + 1));
        }
        if offset_ms != self.offset_ms() {
            self.marks.push((time_ms, offset_ms));
        }
        self.forget(self.marks.len().saturating_sub(MARKS_MAX));
    }

    /// Forgets the offsets that ended before `time_ms`.
    pub(crate) fn trim(&mut self, time_ms: u64) {
        self.forget(self.marks.partition_point(|(from_ms, _)| *from_ms <= time_ms));
    }

    fn forget(&mut self, marks: usize) {
        self.first_offset_ms = self.marks.drain(..marks).next_back().map_or(self.first_offset_ms, |(_, offset)| offset);
    }

    /// The start, the end and the offset of each period between two marks.
    fn eras(&self) -> impl Iterator<Item = (u64, u64, i64)> {
        let starts = [(0, self.first_offset_ms)].into_iter().chain(self.marks.iter().copied());
        let ends = self.marks.iter().map(|(from_ms, _)| *from_ms).chain([u64::MAX]);
        starts.zip(ends).map(|((from_ms, offset_ms), end_ms)| (from_ms, end_ms, offset_ms))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const YEAR_MS: i64 = 365 * 86_400_000;

    #[test]
    fn the_time_of_day_stands_still_after_a_step_back() {
        let mut clock = Clock::new(10_000);
        clock.mark(100, 9_950);
        assert_eq!([99, 100, 150, 151].map(|time_ms| clock.unix_ms(time_ms)), [10_099, 10_100, 10_100, 10_101]);
        assert_eq!([10_099, 10_100].map(|unix_ms| clock.time_ms(unix_ms)), [99, 150]);
    }

    #[test]
    fn a_wrong_clock_that_is_corrected_leaves_no_trace() {
        for wrong_ms in [YEAR_MS, -YEAR_MS] {
            let mut clock = Clock::new(2 * YEAR_MS);
            clock.mark(100, 2 * YEAR_MS + wrong_ms);
            clock.mark(200, 2 * YEAR_MS);
            assert_eq!(clock, Clock::new(2 * YEAR_MS));
        }
    }

    proptest! {
        #[test]
        fn a_time_of_day_names_the_last_time_that_is_not_after_it(
            marks in prop::collection::vec((0..40_u64, 1_000..1_100_i64), 0..6),
            unix_ms in 1_100..1_400_u64,
        ) {
            let (mut clock, mut now_ms) = (Clock::new(1_050), 0);
            for (pause_ms, offset_ms) in marks {
                now_ms += pause_ms;
                clock.mark(now_ms, offset_ms);
            }
            prop_assert!((0..500).map(|time_ms| clock.unix_ms(time_ms)).is_sorted());
            let last = (0..500).rev().find(|time_ms| clock.unix_ms(*time_ms) <= unix_ms);
            prop_assert_eq!(Some(clock.time_ms(unix_ms)), last);
        }
    }
}
