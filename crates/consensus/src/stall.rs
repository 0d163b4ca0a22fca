//! Moves deadlines while a long entry is replicated and applied, so that one tenant's large write delays other writes without failing them.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::{deadline::Delay, transport::contact::Contact};

/// An entry counts as a stall once it has taken this long.
const STALL_MIN: Duration = Duration::from_millis(50);

/// A member that has not heard of a quorum for this long has an outage, and no entry is on its way to it.
const QUORUM_AGE_MAX: Duration = Duration::from_millis(500);

/// The last time that a member has kept writes waiting.
#[derive(Clone, Default)]
pub(crate) struct Stall(Arc<Mutex<State>>);

#[derive(Clone, Copy, Default)]
struct State {
    applying_since: Option<Instant>,
    /// Since when the next entry is known to be [long](crate::long_entry).
    expected_since: Option<Instant>,
    ended_at: Option<Instant>,
}

impl State {
    /// The end of the last stall, which is now if it goes on.
    fn end(&self, since: Option<Instant>) -> Option<Instant> {
        let now = Instant::now();
        since.filter(|since| now >= *since + STALL_MIN).map_or(self.ended_at, |_| Some(now))
    }
}

impl Stall {
    /// The member begins to apply entries.
    pub(crate) fn begin(&self) {
        let mut state = self.0.lock();
        state.applying_since = state.expected_since.take().or(Some(Instant::now()));
    }

    pub(crate) fn end(&self, expects_long_entry: bool) {
        let mut state = self.0.lock();
        *state = State {
            applying_since: None,
            expected_since: expects_long_entry.then(Instant::now),
            ended_at: state.end(state.applying_since),
        };
    }

    /// The deadline as the stall has moved it so far.
    pub(crate) fn extend(&self, deadline: Instant, contact: &Contact) -> Instant {
        self.extend_if(deadline, || contact.quorum_age().is_some_and(|age| age < QUORUM_AGE_MAX))
    }

    /// The same, for a caller who knows whether the leader works.
    pub(crate) fn extend_if(&self, deadline: Instant, has_leader: impl Fn() -> bool) -> Instant {
        let state = *self.0.lock();
        let since = state.applying_since.or(state.expected_since.filter(|_| has_leader()));
        state.end(since).map_or(deadline, |end| Delay::Stall(end).apply(deadline))
    }

    /// How long ago the last stall has ended. That is zero while it goes on.
    pub(crate) fn age(&self) -> Option<Duration> {
        let state = *self.0.lock();
        state.end(state.applying_since.or(state.expected_since)).map(|end| end.elapsed())
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use timing::{REQUEST_TIME_MAX, STALL_DELAY_MAX};
    use tokio::time::sleep;

    use super::*;
    use crate::deadline::within;

    #[tokio::test(start_paused = true)]
    async fn a_deadline_moves_past_a_stall_but_not_for_ever() {
        let (stall, second) = (Stall::default(), Duration::from_secs(1));
        let waited = async || {
            let began = Instant::now();
            within(began + second, |deadline| stall.extend_if(deadline, || true), pending::<()>()).await;
            began.elapsed()
        };
        assert_eq!(waited().await, second);
        stall.begin();
        assert_eq!(waited().await, second + STALL_DELAY_MAX);
        let end = async {
            sleep(3 * second).await;
            stall.end(false);
        };
        assert_eq!(tokio::join!(waited(), end).0, 3 * second + REQUEST_TIME_MAX);
        assert_eq!(waited().await, second);
    }
}
