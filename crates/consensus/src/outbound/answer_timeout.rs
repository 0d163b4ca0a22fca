//! The timeout for the responses on a stream of entries.
//!
//! A peer that is paused or cut off must be detected quickly. A peer that is still receiving must not
//! time out, because the data would be resent and time out again. The sender cannot tell the two apart, so the timeout
//! grows with the bytes in flight.

use std::{collections::VecDeque, time::Duration};

use parking_lot::Mutex;
use tokio::time::Instant;

/// The base timeout for a response, to which the transfer time of the bytes in flight is added.
pub(crate) const SILENCE_MAX: Duration = Duration::from_secs(1);
/// The lowest bandwidth that the timeout allows for.
const BYTES_PER_S_MIN: u64 = 1_000_000;

/// The frames of a stream that are still in flight.
#[derive(Debug)]
pub(crate) struct Unanswered(Mutex<State>);

#[derive(Debug)]
struct State {
    /// The size of each frame, oldest first.
    frames: VecDeque<u64>,
    bytes: u64,
    /// The later of the oldest frame's sending and the last response.
    since: Instant,
}

impl Unanswered {
    /// Starts with no frames in flight.
    pub(crate) fn new(now: Instant) -> Self {
        Self(Mutex::new(State { frames: VecDeque::new(), bytes: 0, since: now }))
    }

    /// Records that a frame of `bytes` was sent.
    pub(crate) fn sent(&self, now: Instant, bytes: usize) {
        let mut state = self.0.lock();
        if state.frames.is_empty() {
            state.since = now;
        }
        let bytes = bytes as u64;
        state.bytes += bytes;
        state.frames.push_back(bytes);
    }

    /// Records the response to the oldest frame.
    pub(crate) fn answered(&self, now: Instant) {
        let mut state = self.0.lock();
        // A response without a request is ignored here, and refused by the reader of the stream.
        let bytes = state.frames.pop_front().unwrap_or(0);
        state.bytes -= bytes;
        state.since = now;
    }

    /// Returns the deadline for the next response, or `None` if no frame is in flight.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        let state = self.0.lock();
        let flowing = Duration::from_millis(state.bytes.saturating_mul(1_000) / BYTES_PER_S_MIN);
        (!state.frames.is_empty()).then(|| state.since + SILENCE_MAX + flowing)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: usize = 1_000_000;

    #[test]
    fn patience_grows_with_the_bytes_under_way_and_begins_anew_with_each_answer() {
        let begin = Instant::now();
        let after = |ms| begin + Duration::from_millis(ms);
        let unanswered = Unanswered::new(begin);
        assert_eq!(unanswered.deadline(), None);

        unanswered.sent(after(500), 100);
        assert_eq!(unanswered.deadline(), Some(after(1_500)), "a second after the sending, not the last answer");
        unanswered.sent(after(600), 10 * MB);
        unanswered.sent(after(700), 5 * MB);
        assert_eq!(unanswered.deadline(), Some(after(500 + 1_000 + 15_000)));

        unanswered.answered(after(900));
        assert_eq!(unanswered.deadline(), Some(after(900 + 1_000 + 15_000)));
        unanswered.answered(after(4_000));
        assert_eq!(unanswered.deadline(), Some(after(4_000 + 1_000 + 5_000)), "what arrived does not count");
        unanswered.answered(after(5_000));
        assert_eq!(unanswered.deadline(), None);
        unanswered.answered(after(6_000));
        unanswered.sent(after(9_000), 100);
        assert_eq!(unanswered.deadline(), Some(after(10_000)));
    }
}
