//! Bounds how often an event is logged.

use std::{
    hash::{BuildHasher, Hash},
    mem,
    time::Duration,
};

use parking_lot::Mutex;

/// How often the same event is logged within a minute.
const REPEATS_MAX: u8 = 3;

/// Counts the events of the running minute.
#[derive(Debug, Default)]
pub(crate) struct Throttle(Mutex<Minute>);

#[derive(Debug, Default)]
struct Minute {
    number: u64,
    /// The hash of each event, and how often it was logged.
    counts: Vec<(u64, u8)>,
    /// The events that were not logged since the last one that was.
    omitted: u64,
}

impl Throttle {
    /// Admits up to `events_max` different events in a minute. If this one is admitted, returns how many were omitted before it.
    pub(crate) fn admit(&self, event: impl Hash, events_max: usize, now: Duration) -> Option<u64> {
        let event = rustc_hash::FxBuildHasher.hash_one(event);
        let Minute { number, counts, omitted } = &mut *self.0.lock();
        if mem::replace(number, now.as_secs() / 60) != *number {
            counts.clear();
        }
        match counts.iter().position(|(known, _)| *known == event) {
            Some(at) if counts[at].1 < REPEATS_MAX => counts[at].1 += 1,
            None if counts.len() < events_max => counts.push((event, 1)),
            Some(_) | None => {
                *omitted += 1;
                return None;
            }
        }
        Some(mem::take(omitted))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_hides_no_other_event_and_is_counted_in_the_next_line() {
        let throttle = Throttle::default();
        let admit = |events: &str, second| {
            Vec::from_iter(events.chars().map(|event| throttle.admit(event, 2, Duration::from_secs(second))))
        };
        assert_eq!(admit("aaaaab", 0), [Some(0), Some(0), Some(0), None, None, Some(2)]);
        assert_eq!(admit("ac", 59), [None, None]);
        assert_eq!(admit("ca", 60), [Some(2), Some(0)]);
    }
}
