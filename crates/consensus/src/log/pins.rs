//! Keeps the log entries after a snapshot from being purged while the snapshot is sent to another member.
//!
//! Otherwise the member would need another snapshot as soon as it had installed the first, and would never catch up. A
//! pin is not absolute: `checkpoint/purge.rs` bounds the bytes that it keeps, and overrides it on a full disk.
//!
//! The entries that are not archived yet are kept too, up to a bound of their own.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::time::Instant;

/// How long a pin stays after the transfer ends. By then the leader knows the receiver's position, and openraft keeps
/// the log for it.
const LINGER: Duration = Duration::from_secs(10);

/// The pins of all snapshots that are being sent. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct LogPins(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    next: u64,
    unarchived_bytes_max: u64,
    /// For each pin, the snapshot's last index and the pin's expiry. A pin has no expiry while its transfer runs.
    pins: BTreeMap<u64, (u64, Option<Instant>)>,
}

/// The pin of one snapshot transfer. It expires [`LINGER`] after it is dropped.
pub(crate) struct LogPin {
    pins: LogPins,
    number: u64,
}

impl LogPins {
    /// Keeps the entries that follow `index`.
    pub(crate) fn pin(&self, index: u64) -> LogPin {
        let mut state = self.0.lock();
        let number = state.next;
        state.next += 1;
        state.pins.insert(number, (index, None));
        LogPin { pins: self.clone(), number }
    }

    pub(crate) fn keep_unarchived(&self, bytes_max: u64) {
        self.0.lock().unarchived_bytes_max = bytes_max;
    }

    pub(crate) fn unarchived_bytes_max(&self) -> u64 {
        self.0.lock().unarchived_bytes_max
    }

    /// Ends the pins whose transfers have ended.
    #[cfg(any(test, feature = "testing"))]
    pub(crate) fn end_lingering(&self) {
        self.lowest(Instant::now() + LINGER);
    }

    /// Returns the lowest index that is pinned at `now`.
    pub(crate) fn lowest(&self, now: Instant) -> Option<u64> {
        let mut state = self.0.lock();
        state.pins.retain(|_, (_, until)| until.is_none_or(|until| now < until));
        state.pins.values().map(|(index, _)| *index).min()
    }
}

impl Drop for LogPin {
    fn drop(&mut self) {
        if let Some((_, until)) = self.pins.0.lock().pins.get_mut(&self.number) {
            *until = Some(Instant::now() + LINGER);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_counts_for_some_time_after_its_end() {
        let pins = LogPins::default();
        let lowest_in = |time: Duration| pins.lowest(Instant::now() + time);
        let (older, newer) = (pins.pin(5), pins.pin(7));
        drop(older);
        assert_eq!(lowest_in(LINGER / 2), Some(5));
        assert_eq!(lowest_in(LINGER), Some(7));
        drop(newer);
        assert_eq!(lowest_in(2 * LINGER), None);
    }
}
