//! A member's reading of the group's time, and how a new leader chooses its starting time from a quorum's readings.

use serde::{Deserialize, Serialize};

use super::DRIFT_DIVISOR;

/// A reading is stale if another one was measured more than this much closer to the last timestamp.
const STALE_MS: u64 = 60_000;

/// A lower bound on the time of one term's leader. The order of the fields is part of the peer protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Reading {
    pub(crate) term: u64,
    /// The group's time now.
    pub(crate) time_ms: u64,
    /// The group's time when the member last heard it from the leader.
    pub(crate) measured_ms: u64,
    pub(crate) source: Source,
}

/// The member's clock that has advanced the time since it was measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Source {
    BootClock,
    /// The wall clock, used after a reboot. It may have been stepped meanwhile.
    WallClock,
}

/// The timestamp of the last applied entry, or 0 in a group that has never stamped one.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Stamp {
    pub(crate) term: u64,
    pub(crate) time_ms: u64,
}

/// Chooses the reading that a new leader starts from.
///
/// Without a reliable boot-clock reading, any wall clock may be ahead. The smallest of all readings is then the safest,
/// however old it is: one member with a correct clock keeps keys from expiring early. That reading may be behind the
/// last timestamp, which the leader takes as a floor.
///
/// No choice lies before a time that a member has heard from a leader, because that time may be settled (`group/settled_time.rs`).
pub(crate) fn best(readings: &[Reading], last: Stamp) -> Option<Reading> {
    let best = by_boot_clock(readings, last)
        .or_else(|| readings.iter().map(|it| it.without_drift(last)).min_by_key(|it| it.time_ms))?;
    // The record of an earlier release has no term, and no measurement.
    let heard = current(readings, last).filter(|it| it.term > 0).map(|it| it.measured_ms.min(it.time_ms));
    Some(Reading { time_ms: heard.fold(best.time_ms, u64::max), ..best })
}

/// The readings from the last timestamp's term on, or else those of the newest term.
fn current(readings: &[Reading], last: Stamp) -> impl Iterator<Item = &Reading> {
    let term = readings.iter().map(|reading| reading.term).max().unwrap_or(0).min(last.term);
    readings.iter().filter(move |reading| reading.term >= term)
}

/// Whether the readings are good enough to start from. If not, the leader should wait for the remaining voters.
pub(crate) fn suffice(readings: &[Reading], last: Stamp) -> bool {
    last.time_ms == 0 || by_boot_clock(readings, last).is_some_and(|it| it.term >= last.term)
}

/// Returns the most accurate reliable reading of a boot clock, which is the greatest.
///
/// A reading from the last timestamp's term or later is a lower bound on the time by which all stored keys expire. A
/// reading from an older term may be ahead of that time, and is used only if no member has a newer one. Stale readings
/// are ignored (`STALE_MS`).
fn by_boot_clock(readings: &[Reading], last: Stamp) -> Option<Reading> {
    let current = || current(readings, last);
    let unchecked_max_ms = current().map(|it| it.unchecked_ms(last)).min()?.saturating_add(STALE_MS);
    let reliable = current().filter(|it| it.source == Source::BootClock && it.unchecked_ms(last) <= unchecked_max_ms);
    reliable.map(|it| it.without_drift(last)).max_by_key(|it| it.time_ms)
}

impl Reading {
    /// The time from the measurement to the last timestamp, in which the member's clock was not compared with the
    /// leader's.
    fn unchecked_ms(self, last: Stamp) -> u64 {
        last.time_ms.saturating_sub(self.measured_ms)
    }

    /// Subtracts what the member's clock may have gained while it was unchecked.
    fn without_drift(self, last: Stamp) -> Self {
        let gain_ms = self.unchecked_ms(last).div_ceil(DRIFT_DIVISOR.cast_unsigned());
        Self { time_ms: self.time_ms.saturating_sub(gain_ms), ..self }
    }
}

#[cfg(test)]
mod tests {
    use super::{Source::*, *};

    const LAST: Stamp = Stamp { term: 5, time_ms: 1_000_000 };

    fn reading(term: u64, time_ms: u64, source: Source) -> Reading {
        Reading { term, time_ms, measured_ms: LAST.time_ms, source }
    }

    fn start(readings: &[Reading]) -> (Option<u64>, bool) {
        (best(readings, LAST).map(|best| best.time_ms), suffice(readings, LAST))
    }

    #[test]
    fn the_latest_boot_clock_wins_over_any_wall_clock() {
        let readings =
            [reading(5, 1_004_000, BootClock), reading(6, 1_003_990, BootClock), reading(6, 9_000_000, WallClock)];
        assert_eq!(start(&readings), (Some(1_004_000), true));
    }

    #[test]
    fn of_wall_clocks_the_earliest_wins() {
        let readings = [reading(5, 9_000_000, WallClock), reading(5, 1_004_000, WallClock)];
        assert_eq!(start(&readings), (Some(1_004_000), false));
    }

    /// The leader of term 5 started late. The keys that it wrote must not expire by the time of term 4.
    #[test]
    fn a_term_before_the_last_stamp_counts_only_as_a_last_resort() {
        let older = [reading(3, 1_900_000, BootClock), reading(4, 1_800_000, BootClock)];
        assert_eq!(start(&[older[0], older[1], reading(5, 1_004_000, WallClock)]), (Some(1_004_000), false));
        assert_eq!(start(&older), (Some(1_800_000), false));
    }

    #[test]
    fn a_member_that_was_cut_off_loses_what_its_clock_may_have_gained() {
        let cut_off = |for_ms| Reading { measured_ms: LAST.time_ms - for_ms, ..reading(5, 1_004_050, BootClock) };
        assert_eq!(start(&[cut_off(50_000)]), (Some(1_003_950), true));
        assert_eq!(start(&[cut_off(50_000), reading(5, 1_004_000, BootClock)]), (Some(1_004_000), true));
        assert_eq!(start(&[cut_off(900_000), reading(5, 1_004_000, BootClock)]), (Some(1_004_000), true));
    }

    #[test]
    fn one_correct_clock_outweighs_a_wall_clock_that_is_ahead() {
        let ahead = reading(5, 4_604_000, WallClock);
        for source in [BootClock, WallClock] {
            let of_older_term = reading(4, 1_004_000, source);
            assert_eq!(start(&[ahead, of_older_term]), (Some(1_004_000), false));
            let stale = Reading { measured_ms: LAST.time_ms - 900_000, ..reading(5, 1_004_000, source) };
            assert_eq!(start(&[ahead, stale]), (Some(1_002_200), false));
        }
    }

    #[test]
    fn a_clock_that_was_set_back_does_not_undo_a_time_that_another_member_has_heard() {
        let heard = Reading { measured_ms: 1_030_000, ..reading(5, 1_034_000, WallClock) };
        assert_eq!(start(&[heard, reading(5, 1_000_000, WallClock)]), (Some(1_030_000), false));
    }

    #[test]
    fn only_a_group_without_a_stamp_needs_no_reading() {
        assert_eq!(start(&[]), (None, false));
        assert!(suffice(&[], Stamp::default()));
    }
}
