//! Tells whether the machine is *crowded*: a thread that serves tenants is often ready to run, and has no processor.
//!
//! Overlapping two batches then gains nothing, so the executor prefers fewer and larger ones.

use std::{cell::Cell, time::Duration};

use tokio::time::Instant;

use crate::pass;

/// The shortest time between two readings.
const WINDOW: Duration = Duration::from_millis(20);
/// A thread is crowded if it has waited for this part of the time. Waking on an idle processor takes about a hundredth.
const WAITING_DIVISOR: u32 = 25;
/// Larger batches shorten the waits for a processor. So a thread counts as crowded for this long after its last long wait.
const HOLD: Duration = Duration::from_secs(1);

thread_local! {
    static LAST: Cell<Option<Reading>> = const { Cell::new(None) };
}

#[derive(Clone, Copy)]
struct Reading {
    at: Instant,
    /// How long the thread had waited for a processor by then.
    waited: Duration,
    crowded_until: Instant,
}

impl Reading {
    fn after(last: Option<Self>, at: Instant, waited: Duration) -> Self {
        let crowded_until = match last {
            Some(last) if waited.saturating_sub(last.waited) * WAITING_DIVISOR >= at - last.at => at + HOLD,
            Some(last) => last.crowded_until,
            None => at,
        };
        Self { at, waited, crowded_until }
    }
}

/// Whether the current thread has lately waited for a processor. It is false on a thread that has no [passes](crate::begin_pass), as in
/// the simulator.
pub fn is_crowded() -> bool {
    let (now, last) = (crate::now(), LAST.get());
    if pass::has_passes() && last.is_none_or(|last| now >= last.at + WINDOW) {
        LAST.set(Some(Reading::after(last, now, platform::thread_waiting_time().unwrap_or_default())));
    }
    LAST.get().is_some_and(|last| now < last.crowded_until)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_thread_is_crowded_for_a_while_after_it_has_waited_much() {
        let (began, ms) = (Instant::now(), Duration::from_millis);
        let mut last = None;
        let readings = [(0, 500), (100, 501), (200, 511), (300, 511), (1_300, 512)].map(|(at_ms, waited_ms)| {
            let reading = *last.insert(Reading::after(last, began + ms(at_ms), ms(waited_ms)));
            reading.at < reading.crowded_until
        });
        assert_eq!(readings, [false, false, true, true, false]);
    }
}
